//! Compares what control planes reported during a run with what a scenario expects them to report.

use std::collections::BTreeSet;
use std::time::Duration;

use portolan_topology::names::ClusterName;
use serde_json::Value;

use crate::measure::Window;
use crate::scenario::Claim;
use crate::wording::spoken;

/// The output of one `portolan` command, or its error.
#[derive(Debug, Clone)]
pub(crate) struct Reading {
    pub command: &'static [&'static str],
    pub cluster: ClusterName,
    pub asked: Duration,
    pub answered: Duration,
    pub output: Result<Value, String>,
}

/// Whether each of `clusters` answered in `window` and always supported `claim`, and a description of the answers.
pub(super) fn evaluate(
    claim: &Claim,
    clusters: &BTreeSet<ClusterName>,
    window: Window,
    readings: &[Reading],
) -> (bool, String) {
    let mut count = 0;
    for cluster in clusters {
        let own = readings.iter().filter(|it| it.cluster == *cluster && it.command == claim.command());
        let own: Vec<_> = own.filter(|it| window.contains(it.asked) && window.contains(it.answered)).collect();
        if own.is_empty() {
            return (false, format!("no answer from {cluster} in the window"));
        }
        for reading in &own {
            if let Err(instead) = reading.output.clone().and_then(|output| supports(&output, claim)) {
                return (false, format!("{cluster} at {}: {instead}", spoken(reading.asked)));
            }
        }
        count += own.len();
    }
    (true, format!("in all {count} answers"))
}

/// The error is what `output` reports instead.
fn supports(output: &Value, claim: &Claim) -> Result<(), String> {
    let problems = items(&output["problems"]).map(|it| (text(&it["kind"]), text(&it["message"]).to_owned()));
    let of_routes = items(&output["gatewayTroubles"])
        .map(|it| (text(&it["reason"]), format!("{}: {}", text(&it["object"]), text(&it["message"]))));
    let notes = output["serviceNotes"].as_object().into_iter().flatten();
    let notes = notes.flat_map(|(service, own)| items(own).map(move |it| ("note", format!("{service}: {}", text(it)))));
    let problems: Vec<_> = problems.chain(of_routes).chain(notes).collect();
    let listed = || match problems.as_slice() {
        [] => "no problems".to_owned(),
        all => all.iter().map(|(kind, message)| format!("{kind}: {message}")).collect::<Vec<_>>().join("; "),
    };
    match claim {
        Claim::NoProblems => problems.is_empty().then_some(()).ok_or_else(listed),
        Claim::Problem { kind, mentions } => {
            let mentions = mentions.as_deref().unwrap_or_default();
            let found = problems.iter().any(|(own, message)| own == kind && message.contains(mentions));
            found.then_some(()).ok_or_else(listed)
        }
        Claim::Drained { scope, status, reason } => {
            let scope = scope.to_string();
            let is_wanted = |object: &&Value| {
                scope.split_once('=').is_some_and(|(kind, name)| object["spec"]["scope"][kind] == name)
            };
            let drain = items(&output["items"]).find(is_wanted).ok_or("there is no such drain")?;
            let condition = items(&drain["status"]["conditions"]).find(|it| it["type"] == "Drained");
            let condition = condition.ok_or("the drain has no such condition")?;
            let [own_status, own_reason, message] = ["status", "reason", "message"].map(|key| text(&condition[key]));
            let fits = own_status == format!("{status:?}") && reason.as_ref().is_none_or(|it| it == own_reason);
            fits.then_some(()).ok_or_else(|| format!("{own_status} ({own_reason}): {message}"))
        }
    }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
