//! Runs a job's batches. Its calls are not recorded.

use std::time::Duration;

use portolan_workload::caller::Caller;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use crate::scenario::Job;

/// Calls until it is dropped, which also cancels the calls in progress. A call may take `timeout` beyond its own latency.
pub(super) async fn run(job: Job, caller: Caller, timeout: Duration, zero: Instant) {
    let (mut open, timeout) = (JoinSet::new(), timeout + job.method.latency.unwrap_or_default());
    for start in std::iter::successors(Some(zero + job.at), |start| Some(*start + job.every?)) {
        for call in 0..u32::from(job.calls) {
            sleep_until(start + job.over * call / u32::from(job.calls)).await;
            let caller = caller.clone();
            open.spawn(async move { caller.call_method(job.method, timeout).await.is_ok() });
            while open.try_join_next().is_some() {}
        }
    }
    open.join_all().await;
}
