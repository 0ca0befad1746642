//! Descriptions of cluster states, problems and plans, shared by the admin API and the command line.

pub mod plan;
pub mod status;

use std::time::Duration;

use portolan_topology::view::Liveness;

use super::model::{ClusterShown, Extension};

/// Formats an age for tables: `74s`, `12m`, `3h` or `2d`. 740 ms is `0s`.
pub fn age(milliseconds: u64) -> String {
    let seconds = Duration::from_millis(milliseconds).as_secs();
    match seconds {
        0..120 => format!("{seconds}s"),
        120..7_200 => format!("{}m", seconds / 60),
        7_200..172_800 => format!("{}h", seconds / 3_600),
        _ => format!("{}d", seconds / 86_400),
    }
}

/// A cluster's state, as tables and metrics show it.
pub fn state(cluster: &ClusterShown, extension: &Extension) -> &'static str {
    match cluster.state {
        _ if extension.lagging_ms(&cluster.name).is_some() => "lagging",
        Liveness::Fresh => "fresh",
        Liveness::Suspect => "suspect",
        Liveness::Stale => "stale",
        Liveness::Failed => "failed",
        Liveness::Isolated => "isolated",
    }
}

/// Why another cluster is not fresh, and the effect on traffic; `None` if it is fresh.
pub(crate) fn not_fresh(cluster: &ClusterShown, extension: &Extension) -> Option<String> {
    if let Some(lag) = extension.lagging_ms(&cluster.name) {
        let lag = age(lag);
        return Some(format!(
            "heartbeats arrive, but its state has been out of date for {lag}; the last known state is used"
        ));
    }
    let silent = match cluster.heard_ms {
        Some(ago) => format!("no heartbeat for {}", age(ago)),
        None => "no heartbeat since this control plane started".to_owned(),
    };
    Some(match cluster.state {
        Liveness::Fresh => return None,
        Liveness::Suspect => format!("{silent}; its endpoints are still used, and are being probed"),
        Liveness::Stale => format!("{silent}; its endpoints are still used, but its share does not grow"),
        Liveness::Failed => {
            format!("{silent}, and its endpoints are unreachable; it gets no traffic until heartbeats resume")
        }
        Liveness::Isolated => {
            format!("{silent}, nor from most regions; this cluster is probably cut off, so no state expires")
        }
    })
}

/// The explanation of a cluster's state.
pub fn cluster(cluster: &ClusterShown, extension: &Extension, own_topology: &str) -> Vec<String> {
    if cluster.own {
        let synced = if cluster.complete { "has synced" } else { "has not synced yet" };
        return vec![format!("this is the local cluster; its source {synced}")];
    }
    let fresh = || "heartbeats arrive, and its state is in use".to_owned();
    let mut because = vec![not_fresh(cluster, extension).unwrap_or_else(fresh)];
    if !cluster.complete {
        because.push("its state is incomplete: a service that is missing here may exist there".to_owned());
    }
    if cluster.region.is_none() {
        because.push("it is not in the local topology, so it gets no traffic from here".to_owned());
    }
    if let Some(theirs) = cluster.topology.as_ref().filter(|theirs| *theirs != own_topology) {
        because.push(format!("its topology {theirs} differs from the local topology {own_topology}"));
    }
    because
}
