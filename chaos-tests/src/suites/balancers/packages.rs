//! Compares a package with its library's stock policy in a rollout, in CPU time, and beside a failing backend. Both run in
//! the same seconds, because the speed of a machine varies.

use std::path::Path;
use std::time::Duration;

use futures::future::{try_join, try_join_all};
use portolan_workload::backend::Behavior;
use serde::Serialize;
use serde_json::json;
use tokio::time::sleep;

use super::rig::{Rig, SETTLING, WORK, p99_ms};
use super::{Speeds, Strategy};

/// A rollout replaces `BATCH` of `FLEET` backends, `BATCHES` times.
const FLEET: usize = 12;
const BATCH: usize = 3;
const BATCHES: usize = 2;
/// A new backend starts at `COLD_SPEED`, and reaches its full speed after `COLD`, in `STEPS` steps.
const COLD_SPEED: f64 = 0.125;
const COLD: Duration = Duration::from_secs(10);
const STEPS: u32 = 20;
/// The policy's warm-up window.
const WINDOW: Duration = Duration::from_secs(20);
/// The limits for a package: the percentage of failed calls, and its CPU time relative to the stock policy's.
const FAILED_PERCENT: f64 = 1.0;
const CPU: f64 = 1.1;

/// One strategy's results.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Figures {
    pub strategy: &'static str,
    pub rollout_p99_ms: f64,
    pub cpu_microseconds_per_call: f64,
    /// From 2 s after one of six backends began to fail every call at once.
    pub failed_percent: f64,
}

/// The figures of `stock` and of `package`.
pub(super) async fn compare(
    stock: Strategy,
    package: Strategy,
    folder: &Path,
    seed: u64,
) -> anyhow::Result<Vec<Figures>> {
    // Both have the package. Without it, grpc-js would reconnect to every backend at each step of the warm-up.
    let start = async |(strategy, seed): (Strategy, u64)| {
        let mut policy = json!({"warmup": {"window": format!("{}s", WINDOW.as_secs())}});
        if strategy == stock {
            policy["leastRequest"] = json!({"choiceCount": 2});
        }
        Rig::start(package, policy, (Speeds::Equal, FLEET), &folder.join(format!("{strategy:?}")), seed).await
    };
    let mut rigs = try_join_all([(stock, seed), (package, seed.wrapping_add(1))].map(start)).await?;
    rigs.iter_mut().for_each(|rig| rig.seed = seed);
    try_join_all(rigs.into_iter().zip([stock, package]).map(measure)).await
}

async fn measure((mut rig, strategy): (Rig, Strategy)) -> anyhow::Result<Figures> {
    rig.calls(WINDOW).await;
    let calls = rig.calls(COLD * BATCHES as u32 + WINDOW - COLD);
    let (rollout, ()) = try_join(async { Ok(calls.await) }, roll_out(&mut rig)).await?;

    let before = rig.client_cpu()?;
    let calls = rig.calls(WINDOW).await.len() as f64 * (SETTLING + WINDOW).div_duration_f64(WINDOW);
    let cpu = rig.client_cpu()? - before;

    // They work faster, so that five can take all calls.
    let six = BATCH * BATCHES..BATCH * BATCHES + 6;
    rig.set(six.clone(), Behavior { latency: WORK / 2, ..Behavior::default() }).await?;
    rig.publish(six.clone())?;
    rig.calls(SETTLING).await;
    let failing = Behavior { errors: 1.0, code: tonic::Code::Unavailable as i32, ..Behavior::default() };
    rig.set(six.start..six.start + 1, failing).await?;
    let beside = rig.calls(COLD).await;
    let failed = beside.iter().filter(|(_, backend)| backend.is_none()).count();

    rig.check()?;
    let figures = Figures {
        strategy: strategy.name(),
        rollout_p99_ms: p99_ms(&rollout),
        cpu_microseconds_per_call: cpu.as_secs_f64() * 1e6 / calls,
        failed_percent: 100.0 * failed as f64 / beside.len() as f64,
    };
    rig.stop().await;
    Ok(figures)
}

async fn roll_out(rig: &mut Rig) -> anyhow::Result<()> {
    sleep(SETTLING).await;
    for oldest in (1..=BATCHES).map(|batch| batch * BATCH) {
        for step in 0..STEPS {
            let speed = COLD_SPEED + (1.0 - COLD_SPEED) * f64::from(step) / f64::from(STEPS - 1);
            let behavior = Behavior { latency: WORK.div_f64(speed), ..Behavior::default() };
            rig.set(oldest + FLEET - BATCH..oldest + FLEET, behavior).await?;
            rig.publish(oldest..oldest + FLEET)?;
            sleep(COLD / STEPS).await;
        }
    }
    Ok(())
}

/// The targets that `package` misses.
pub(super) fn missed(stock: &Figures, package: &Figures) -> Vec<String> {
    let (name, other) = (package.strategy, stock.strategy);
    let cpu = package.cpu_microseconds_per_call / stock.cpu_microseconds_per_call;
    let misses = [
        (package.rollout_p99_ms > stock.rollout_p99_ms).then(|| format!("in a rollout, {name} is slower than {other}")),
        (cpu > CPU).then(|| format!("{name} takes {cpu:.2} times the CPU of {other}")),
        (package.failed_percent >= FAILED_PERCENT)
            .then(|| format!("beside a failing backend, {name} fails {:.1}% of calls", package.failed_percent)),
    ];
    misses.into_iter().flatten().collect()
}
