//! `portolan drain --wait`: follows a Drain's `Drained` condition.

use std::time::Duration;

use anyhow::{Context as _, bail};
use jiff::Timestamp;
use portolan_topology::duration::DurationText;
use serde_json::Value;
use tokio::time::{sleep, timeout};

use super::Drain;
use crate::cli::output;

const POLL: Duration = Duration::from_secs(1);
/// The control plane's default of `--over`.
const RAMP: Duration = Duration::from_secs(300);
/// The default timeout, after the ramp.
const PATIENCE: Duration = Duration::from_secs(600);

/// `written` is the response to the write of `drain`.
pub(super) fn until_drained(drain: &Drain, written: &Value) -> anyhow::Result<()> {
    let name = written["objects"][0]["key"].as_str().and_then(|key| key.strip_prefix("Drain/"));
    let name = name.context("the response names no Drain")?;
    let delay = drain.start_time.and_then(|at| Duration::try_from(at.duration_since(Timestamp::now())).ok());
    let ramp = delay.unwrap_or_default().saturating_add(drain.over.map_or(RAMP, |over| over.0));
    let limit = drain.timeout.unwrap_or(DurationText(ramp.saturating_add(PATIENCE)));
    let mut last = "no status was read".to_owned();
    let waiting = async {
        loop {
            let (done, text) = match drain.write.at.read("/api/v1/policies").await {
                // A replica that lags still has the status of the Drain's previous version.
                Ok(list) if list["revision"].as_u64() < written["revision"].as_u64() => {
                    (false, "the control plane has not applied the drain yet".to_owned())
                }
                Ok(list) => {
                    let mut items = list["items"].as_array().into_iter().flatten();
                    let object = items.find(|it| it["kind"] == "Drain" && it["metadata"]["name"] == name);
                    progress(drain, object.with_context(|| format!("Drain/{name} was deleted"))?)?
                }
                Err(error) => (false, format!("{error:#}")),
            };
            if text != last {
                let _ = output::prompt(&format!("{}\n", output::inline(&text)));
                last = text;
            }
            if done {
                return anyhow::Ok(());
            }
            sleep(POLL).await;
        }
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    match runtime.block_on(async { timeout(limit.0, waiting).await }) {
        Ok(result) => result,
        Err(_) => bail!("{} is not drained after {limit}, and the drain stays in effect: {last}", drain.scope),
    }
}

/// Whether the wait is over, and a line of progress.
fn progress(drain: &Drain, object: &Value) -> anyhow::Result<(bool, String)> {
    let status = &object["status"];
    let condition = status["conditions"].as_array().into_iter().flatten().find(|it| it["type"] == "Drained");
    let field = |key: &str| condition.and_then(|it| it[key].as_str());
    let [is, reason] = ["status", "reason"].map(|key| field(key).unwrap_or_default());
    if matches!(reason, "Restoring" | "Ended") || object["spec"]["percent"] != drain.percent.unwrap_or(100) {
        bail!("the drain has ended, or its percentage was changed");
    }
    let left =
        status["remainingRequestsPerSecond"].as_u64().map(|rate| format!(", {rate} rps left")).unwrap_or_default();
    let why = field("message").map(|message| format!(": {message}")).unwrap_or_default();
    let done = is == "True" || (drain.accept_unknown && is == "Unknown" && reason != "Measuring");
    Ok((done, format!("{}%{left}; Drained: {is} ({reason}){why}", status["percent"])))
}
