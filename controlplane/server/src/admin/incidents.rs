//! Summarizes this cluster's incidents for the other clusters.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use portolan_core::incidents::{self, Incident, MAX_INCIDENTS, SOURCE_STALE};
use portolan_federation::clock;
use portolan_topology::estimate::PathState;
use tokio::time::sleep;

use super::Admin;
use super::model::{PathShown, Problem};
use super::problems::outages::is_absent;

const INTERVAL: Duration = Duration::from_secs(2);
/// A shorter silence of the source is a reconnection.
const SILENCE: SignedDuration = SignedDuration::from_secs(10);

const PATH_AVOIDED: &str = "path_avoided";
/// The kind of the last entry of a list that is too long.
const MORE: &str = "more";

pub(super) async fn run(admin: Arc<Admin>) {
    let mut began = BTreeMap::new();
    loop {
        let (now, before) = (clock::now(), std::mem::take(&mut began));
        let found = summarize(admin.stale_source(now), admin.outages.problems(), &admin.feedback.paths.borrow());
        let incidents = found.into_iter().map(|(kind, message)| {
            // A message starts with its subject, and its figures change.
            let key = (kind.clone(), message.split(' ').next().map(str::to_owned));
            let since = *began.entry(key.clone()).or_insert(before.get(&key).copied().unwrap_or(now));
            Incident::new(admin.cluster.clone(), &kind, &message, since)
        });
        incidents::gossip(admin.federation.exchange(), &Vec::from_iter(incidents));
        sleep(INTERVAL).await;
    }
}

impl Admin {
    fn stale_source(&self, now: Timestamp) -> Option<String> {
        let source = self.source_status.borrow().clone();
        let is_silent = source.silent_since.is_some_and(|since| now.duration_since(since) >= SILENCE);
        is_silent.then(|| format!("{} is unreachable, so its endpoints may be outdated", source.source))
    }
}

/// The kind and message of each incident, most severe first.
fn summarize(stale_source: Option<String>, outages: Vec<Problem>, paths: &[PathShown]) -> Vec<(String, String)> {
    let mut avoided: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for PathShown { service, status, .. } in paths {
        if status.enforced && matches!(status.state, PathState::Degraded | PathState::Unreachable) {
            avoided.entry(&status.destination).or_default().insert(service);
        }
    }
    let avoided = avoided.into_iter().filter_map(|(destination, services)| {
        let (first, more) = (services.first()?, services.len() - 1);
        let more = if more > 0 { format!(" and {more} more services") } else { String::new() };
        Some((PATH_AVOIDED.to_owned(), format!("{destination} is unreachable, failing or slow for {first}{more}")))
    });
    let (absent, outages): (Vec<_>, Vec<_>) = outages.into_iter().partition(|it| is_absent(&it.message));
    let [outages, absent] = [outages, absent].map(|all| all.into_iter().map(|it| (it.kind, it.message)));
    // Predictions depend on the first, so it is never cut off.
    let stale_source = stale_source.map(|message| (SOURCE_STALE.to_owned(), message));
    let mut all = Vec::from_iter(stale_source.into_iter().chain(outages).chain(avoided).chain(absent));
    if all.len() > MAX_INCIDENTS {
        all.truncate(MAX_INCIDENTS - 1);
        all.push((MORE.to_owned(), "it has more incidents than it gossips".to_owned()));
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::model::Severity;

    #[test]
    fn missing_names_displace_nothing_and_a_long_list_says_that_it_is_cut() {
        let problem = |kind: &str, message| Problem {
            kind: kind.to_owned(),
            severity: Severity::Error,
            message,
            fix: String::new(),
        };
        let missing = (0..10_000).map(|n| problem("no_endpoints", format!("a{n}.shop does not exist, and clients")));
        let outages = missing.chain([problem("errors_rising", "z.shop fails".to_owned())]).collect();
        let found = summarize(Some("silent".to_owned()), outages, &[]);
        let kinds = Vec::from_iter(found.iter().map(|(kind, _)| kind.as_str()));
        assert_eq!(kinds[..3], [SOURCE_STALE, "errors_rising", "no_endpoints"]);
        assert_eq!((kinds.len(), kinds.last()), (MAX_INCIDENTS, Some(&MORE)));
    }
}
