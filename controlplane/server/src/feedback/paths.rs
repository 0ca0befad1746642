//! An unhealthy path, as the admin API, the command line and the log describe it.

use std::fmt;

use portolan_core::catalog::served::NameScope;
use portolan_topology::estimate::{Evidence, PathState, PathStatus};
use portolan_topology::names::{Locality, ServiceId};
use portolan_xds::resources::name::ResourceName;
use serde::{Deserialize, Serialize};

/// The health of one path to a service port.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct PathShown {
    /// The service.
    pub service: ServiceId,
    /// The port's number.
    pub port: u16,
    /// Whether the clients call the federated or the cluster-local name.
    pub scope: NameScope,
    /// The path, its state and the evidence.
    #[serde(flatten)]
    pub status: PathStatus,
}

impl PathShown {
    /// The name that the clients call, such as `checkout.shop:8080`.
    pub(crate) fn name(&self) -> ResourceName {
        super::port::PortKey { service: self.service.clone(), port: self.port, scope: self.scope }.name()
    }

    pub(crate) fn state(&self) -> &'static str {
        match self.status.state {
            PathState::Healthy => "healthy",
            PathState::Suspect => "suspect",
            PathState::Unreachable => "unreachable",
            PathState::Recovering => "recovering",
            _ => "degraded",
        }
    }

    /// The state and its evidence, such as `degraded: 31% errors against 0.1% elsewhere`.
    pub(crate) fn verdict(&self) -> String {
        let compared = if self.status.state == PathState::Suspect { "normally" } else { "elsewhere" };
        let evidence = match self.status.evidence {
            _ if self.status.state == PathState::Healthy => return "healthy again".to_owned(),
            Evidence::Errors { ratio, reference } => {
                format!("{} errors against {} {compared}", percent(ratio), percent(reference))
            }
            Evidence::Latency { seconds, reference } => {
                format!("calls take {:.0} ms against {:.0} ms {compared}", 1000.0 * seconds, 1000.0 * reference)
            }
            _ => "connections fail and no call succeeds".to_owned(),
        };
        let past = if self.status.state == PathState::Recovering { "; earlier" } else { "" };
        let pooled = if self.status.zone_wide { ", across the zone's services" } else { "" };
        let dropped = self.status.dropped.map(|it| format!(", so clients drop {} of their calls", percent(it)));
        format!("{}{past}: {evidence}{pooled}{}", self.state(), dropped.unwrap_or_default())
    }
}

impl fmt::Display for PathShown {
    /// `checkout.shop:8080 us-east-1a → us-west-2a/usw2 is degraded: 31% errors against 0.1% elsewhere, for 12 s; share 70% →
    /// 0.5%`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let PathStatus { source, destination, for_ms, share_before, share, enforced, .. } = &self.status;
        let zone =
            |locality: &Locality| locality.zone.as_ref().map_or_else(|| locality.to_string(), ToString::to_string);
        write!(f, "{} {} → {destination} is {}", self.name(), zone(source), self.verdict())?;
        if self.status.state == PathState::Healthy {
            return Ok(());
        }
        match for_ms / 1000 {
            seconds @ ..120 => write!(f, ", for {seconds} s")?,
            seconds => write!(f, ", for {} min", seconds / 60)?,
        }
        if *enforced {
            write!(f, "; share {} → {}", percent(*share_before), percent(*share))
        } else {
            write!(f, "; observed only, share {}", percent(*share))
        }
    }
}

/// A fraction as a percentage, with one decimal where it is not whole.
pub fn percent(fraction: f64) -> String {
    // An empty sum of floats is negative zero.
    let percent = if fraction > 0.0 { 100.0 * fraction } else { 0.0 };
    if (percent - percent.round()).abs() < 0.05 { format!("{percent:.0}%") } else { format!("{percent:.1}%") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::degraded;

    #[test]
    fn a_path_is_described_with_its_evidence() {
        let mut path = degraded(80, "a", "b");
        let described = |path: &PathShown| path.to_string().replace("checkout.shop:80 a → b/use1-a is ", "");
        assert_eq!(described(&path), "degraded: 31% errors against 0.1% elsewhere, for 12 s; share 70% → 0.5%");
        path.status.zone_wide = true;
        assert_eq!(path.verdict(), "degraded: 31% errors against 0.1% elsewhere, across the zone's services");
        (path.status.zone_wide, path.status.dropped) = (false, Some(0.4));
        assert_eq!(path.verdict(), "degraded: 31% errors against 0.1% elsewhere, so clients drop 40% of their calls");
        path.status.dropped = None;
        (path.status.state, path.status.enforced, path.status.share) = (PathState::Suspect, false, 0.7);
        path.status.evidence = Evidence::Latency { seconds: 0.2, reference: 0.01 };
        assert_eq!(
            described(&path),
            "suspect: calls take 200 ms against 10 ms normally, for 12 s; observed only, share 70%"
        );
        (path.status.state, path.status.enforced, path.status.share) = (PathState::Unreachable, true, -0.0);
        (path.status.evidence, path.status.for_ms) = (Evidence::NoConnection, 600_000);
        assert_eq!(described(&path), "unreachable: connections fail and no call succeeds, for 10 min; share 70% → 0%");
        path.status.state = PathState::Healthy;
        assert_eq!(described(&path), "healthy again");
    }
}
