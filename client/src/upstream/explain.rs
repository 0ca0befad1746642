//! Explains a channel's traffic shares and its last pick.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use tokio::time::Instant;

use super::picked::Picked;
use crate::balancer::{Endpoint, LocalityShare, Pick};
use crate::routing::Cluster;

/// A channel's current traffic shares and the reason for its last pick. `Display` prints a table and a summary line.
#[derive(Debug, Clone, PartialEq)]
pub struct Explanation {
    /// The service.
    pub service: Arc<str>,
    /// The service's clusters, sorted by name. Empty until the target is resolved.
    pub clusters: Vec<ClusterExplanation>,
    /// The last pick, if there was one.
    pub last: Option<LastPick>,
    /// The reason that no cluster is available, if none is.
    pub nothing: Option<String>,
}

/// The traffic shares within one cluster.
#[derive(Debug, Clone, PartialEq)]
pub struct ClusterExplanation {
    /// The cluster's name.
    pub cluster: Arc<str>,
    /// The share of each locality.
    pub localities: Vec<LocalityShare>,
    /// The reason that no endpoint can be picked, if none can.
    pub nothing: Option<String>,
}

impl ClusterExplanation {
    pub(crate) fn of<T>(cluster: &Cluster<T>, now: Instant) -> Self {
        let nothing = cluster.balancer.problem().map(|why| why.to_string());
        Self { cluster: Arc::clone(&cluster.name), localities: cluster.balancer.explain(now), nothing }
    }
}

impl fmt::Display for ClusterExplanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<String> = self.localities.iter().map(|line| line.locality.to_string()).collect();
        let width = names.iter().map(String::len).max().unwrap_or(0).max("LOCALITY".len());
        if !names.is_empty() {
            writeln!(f, "{:>8}  {:<width$}  {:>9}  {:>6}  BECAUSE", "PRIORITY", "LOCALITY", "USABLE", "SHARE")?;
        }
        for (line, name) in self.localities.iter().zip(names) {
            let usable = format!("{}/{}", line.usable, line.healthy);
            let (priority, share, because) = (line.priority, line.share * 100.0, line.because);
            writeln!(f, "{priority:>8}  {name:<width$}  {usable:>9}  {share:>5.1}%  {because}")?;
        }
        match &self.nothing {
            Some(why) => writeln!(f, "no endpoint available: {why}"),
            None => Ok(()),
        }
    }
}

/// The most recent pick.
#[derive(Debug, Clone, PartialEq)]
pub struct LastPick {
    /// The endpoint.
    pub picked: Picked,
    /// The endpoint's load at the time of the pick, including this request.
    pub burden: Burden,
    /// The endpoint that lost the comparison and its load, if there was one.
    pub preferred_to: Option<(SocketAddr, Burden)>,
}

/// An endpoint's load at the time of a pick.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Burden {
    /// Requests in flight from this channel.
    pub in_flight: u32,
    /// Latency relative to the endpoint's fastest peers, or 1 if it is not slow.
    pub slowness: f32,
}

impl Burden {
    fn of<T>(endpoint: &Endpoint<T>) -> Self {
        Self { in_flight: endpoint.in_flight(), slowness: endpoint.slowness() }
    }
}

impl fmt::Display for Burden {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} in flight", self.in_flight)?;
        // Omit a slowness that would print as 1.0.
        if self.slowness >= 1.05 { write!(f, ", {:.1} times slower", self.slowness) } else { Ok(()) }
    }
}

impl LastPick {
    pub(crate) fn new<T>(pick: &Pick<T>, picked: Picked) -> Self {
        let other = pick.preferred_to().map(|other| (other.address(), Burden::of(other)));
        Self { picked, burden: Burden::of(pick.endpoint()), preferred_to: other }
    }
}

impl fmt::Display for LastPick {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { picked: Picked { address, locality, priority, attempts }, burden, preferred_to } = self;
        write!(f, "{address} in {locality}, priority {priority}, attempt {attempts}: {burden}")?;
        match preferred_to {
            Some((other, theirs)) => write!(f, "; preferred to {other} with {theirs}"),
            None => write!(f, "; no other endpoint compared"),
        }
    }
}

impl fmt::Display for Explanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}", self.service)?;
        for cluster in &self.clusters {
            if self.clusters.len() > 1 {
                writeln!(f, "cluster {}", cluster.cluster)?;
            }
            write!(f, "{cluster}")?;
        }
        if let Some(why) = &self.nothing {
            writeln!(f, "no endpoint available: {why}")?;
        }
        match &self.last {
            Some(last) => write!(f, "last pick: {last}"),
            None => write!(f, "no picks yet"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pick_reports_what_was_compared() {
        let address = |port| SocketAddr::from(([10, 0, 0, 1], port));
        let picked = Picked { address: address(1), locality: Default::default(), priority: 0, attempts: 1 };
        let burden = Burden { in_flight: 2, slowness: 1.0 };
        let other = Some((address(2), Burden { in_flight: 1, slowness: 3.12 }));
        let text = LastPick { picked, burden, preferred_to: other }.to_string();
        assert_eq!(
            text,
            "10.0.0.1:1 in //, priority 0, attempt 1: 2 in flight; preferred to 10.0.0.1:2 with 1 in flight, 3.1 times slower"
        );
    }
}
