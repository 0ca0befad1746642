//! Finds what an operator must fix. `status`, `check`, the dashboard and `portolan_problems` all show this one list.
//!
//! It is computed from the current state, so a problem ends with its cause. Outages come first. A new kind needs a
//! constant, an entry in [`KINDS`], a source in [`Admin::problems`], and an alert with a runbook section.

pub(super) mod outages;
mod policy;
mod unknown_names;

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use portolan_core::catalog::model::Inputs;
use portolan_core::incidents;
use portolan_core::networks::{OUTBOUND_PORTS, Obstacle, behind_gateways};
use portolan_core::overrides::LocalOverride;
use portolan_federation::clock::Fault;
use tokio::time::Instant;

use super::Admin;
use super::model::{Problem, Severity};
use super::words::age;

/// A kind of problem. Its name is part of the API.
#[derive(Debug, Clone, Copy)]
pub(super) struct Kind {
    pub(super) name: &'static str,
    severity: Severity,
}

pub(super) const NO_ENDPOINTS: Kind = Kind { name: "no_endpoints", severity: Severity::Error };
pub(super) const ERRORS_RISING: Kind = Kind { name: incidents::ERRORS_RISING, severity: Severity::Error };
pub(super) const CERTIFICATE_REJECTED: Kind = Kind { name: "certificate_rejected", severity: Severity::Error };
const CERTIFICATE_UNTRUSTED: Kind = Kind { name: "certificate_untrusted", severity: Severity::Error };
const CA_EXPIRING: Kind = Kind { name: "ca_expiring", severity: Severity::Warning };
const DUPLICATE_CLUSTER: Kind = Kind { name: "duplicate_cluster", severity: Severity::Error };
const CLOCK_WRONG: Kind = Kind { name: "clock_wrong", severity: Severity::Error };
const UNKNOWN_NAME: Kind = Kind { name: "unknown_name", severity: Severity::Error };
const BUDGET_EXCEEDED: Kind = Kind { name: "budget_exceeded", severity: Severity::Error };
const NETWORK_UNREACHABLE: Kind = Kind { name: "network_unreachable", severity: Severity::Error };
const GATEWAY_SILENT: Kind = Kind { name: "gateway_silent", severity: Severity::Warning };
const POLICY_DIVERGED: Kind = Kind { name: "policy_diverged", severity: Severity::Error };
const POLICY_DATA_LOST: Kind = Kind { name: "policy_data_lost", severity: Severity::Error };
const ROLLOUT_REVERTED: Kind = Kind { name: "rollout_reverted", severity: Severity::Error };

/// All kinds. Each has a metric series even while its count is zero.
pub(super) const KINDS: &[Kind] = &[
    NO_ENDPOINTS,
    ERRORS_RISING,
    CERTIFICATE_REJECTED,
    CERTIFICATE_UNTRUSTED,
    CA_EXPIRING,
    DUPLICATE_CLUSTER,
    UNKNOWN_NAME,
    BUDGET_EXCEEDED,
    POLICY_DIVERGED,
    POLICY_DATA_LOST,
    NETWORK_UNREACHABLE,
    GATEWAY_SILENT,
    CLOCK_WRONG,
    ROLLOUT_REVERTED,
];

/// Time enough to replace a CA, and less than the 30 days that cert-manager's default certificate has left at its renewal.
const CA_NOTICE: SignedDuration = SignedDuration::from_hours(28 * 24);
/// How long a refusal remains listed. It is longer than gRPC's longest reconnect backoff.
const REFUSAL_LASTS: Duration = Duration::from_secs(300);

impl Kind {
    fn problem(self, message: String, fix: &str) -> Problem {
        let message = message.replace('\n', " ");
        Problem { kind: self.name.to_owned(), severity: self.severity, message, fix: fix.to_owned() }
    }
}

impl Admin {
    pub(super) fn problems(&self, inputs: &Inputs, overrides: &[LocalOverride]) -> Vec<Problem> {
        let mut problems = self.outages.problems();
        problems.iter_mut().for_each(|outage| policy::suspect(&self.policy, outage));
        problems.extend(policy::reverts(&self.policy));
        problems.extend(policy::find(&self.policy, inputs));
        problems.extend(unreachable_networks(inputs));
        problems.extend(self.catalog.silent_gateways().into_iter().map(|(cluster, address)| {
            GATEWAY_SILENT.problem(
                format!(
                    "the gateway of {cluster} at {address} does not answer probes, so its other addresses get all calls"
                ),
                "check that Envoy and the network to it, or remove the address from the topology; see docs/networks.md",
            )
        }));
        problems.extend(self.duplicate_clusters());
        problems.extend(self.wrong_clock());
        problems.extend(self.certificate_problems(portolan_federation::clock::now()));
        problems.extend(self.exceeded_budgets());
        problems.extend(unknown_names::find(inputs, overrides, self.policy.now()));
        problems.sort_by_key(|problem| problem.severity);
        problems
    }

    pub(super) fn wrong_clock(&self) -> Option<Problem> {
        let compared = |ahead: SignedDuration| {
            let milliseconds = ahead.as_millis().unsigned_abs() as u64;
            format!("{} {}", age(milliseconds + 500), if ahead.is_negative() { "behind" } else { "ahead of" })
        };
        let message = match self.federation.clock().fault()? {
            Fault::Ahead(ahead) => format!("is {} the time that was agreed on, which drains follow", compared(ahead)),
            Fault::Disputed(other, ahead) => {
                format!("is {} that of {other}, and no majority decides", compared(-ahead))
            }
        };
        let fix = "check the NTP client of its node; a wrong clock also makes certificates fail";
        Some(CLOCK_WRONG.problem(format!("the clock of {} {message}", self.node), fix))
    }

    fn duplicate_clusters(&self) -> Vec<Problem> {
        let fleet = self.federation.fleet().borrow().clone();
        let duplicated = fleet.clusters.iter().filter(|(_, status)| status.duplicated);
        let problems = duplicated.map(|(name, _)| {
            DUPLICATE_CLUSTER.problem(
                format!("two control planes publish as cluster {name}, and each keeps replacing the other's state"),
                "stop the one that is not at the topology's controlPlane.address, or give it its own cluster name and \
                 certificate; replicas of one cluster must share --nodes and --publisher-lease",
            )
        });
        problems.collect()
    }

    fn certificate_problems(&self, now: Timestamp) -> Vec<Problem> {
        let node = &self.node;
        let rejected = self.credentials.status().borrow().error.clone().map(|error| {
            CERTIFICATE_REJECTED.problem(
                format!("{node} rejected its certificate files and still uses the previous ones: {error}"),
                "correct the files before the replica restarts; add a new CA to every bundle before it issues certificates",
            )
        });
        let untrusted = self.credentials.verify().err().map(|error| {
            CERTIFICATE_UNTRUSTED.problem(
                format!("{node} presents a certificate that peers with the same CA bundle reject: {error}"),
                "reissue the certificate, or add its CA to the bundle of every cluster and client",
            )
        });
        let expiring = self.credentials.expiring_cas(now + CA_NOTICE).into_iter().map(|ca| {
            let verb = if ca.expires < now { "expired" } else { "expires" };
            CA_EXPIRING.problem(
                format!("the CA `{}` in {} of {node} {verb} at {}", ca.subject, ca.file.display(), ca.expires),
                "renew or replace the CA; see docs/certificates.md",
            )
        });
        rejected.into_iter().chain(untrusted).chain(expiring).collect()
    }

    fn exceeded_budgets(&self) -> impl Iterator<Item = Problem> {
        let client = exceeded_budget(
            self.node.as_str(),
            self.xds.last_over_budget(),
            "make the client use fewer streams and resource names, or raise --xds-client-memory",
        );
        let peer = exceeded_budget(
            self.node.as_str(),
            self.federation.refusals().last_over_budget(),
            "check that cluster's control plane and the network to it; see docs/security.md",
        );
        client.into_iter().chain(peer)
    }
}

fn unreachable_networks(Inputs { networks, topology, cluster, .. }: &Inputs) -> Vec<Problem> {
    let unreachable = behind_gateways(topology, cluster).filter(|to| networks.is_unreachable(cluster, &to.name));
    let problems = unreachable.map(|to| {
        NETWORK_UNREACHABLE.problem(
            format!("{} at {}, so calls cannot fail over there", Obstacle::Unreachable.describe(cluster, &to.name), to.gateways.join(", ")),
            "check that both clusters run their network gateway, its certificates, and that address; see docs/networks.md",
        )
    });
    let mut problems = Vec::from_iter(problems);
    problems.extend((networks.outbound.len() >= OUTBOUND_PORTS.len()).then(|| {
        NETWORK_UNREACHABLE.problem(
            format!(
                "all {} ports of the network gateway are in use, so further services cannot fail over",
                OUTBOUND_PORTS.len()
            ),
            "export fewer services, or limit where they fail over with allowedRegions",
        )
    }));
    problems
}

fn exceeded_budget(node: &str, last: Option<(Instant, String)>, fix: &str) -> Option<Problem> {
    let (at, why) = last.filter(|(at, _)| at.elapsed() < REFUSAL_LASTS)?;
    let ago = age(at.elapsed().as_secs() * 1000);
    Some(BUDGET_EXCEEDED.problem(format!("{node} refused a request {ago} ago: {why}"), fix))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_refusal_is_reported_for_five_minutes() {
        let last = Some((Instant::now(), "too much".to_owned()));
        tokio::time::advance(Duration::from_secs(299)).await;
        assert_eq!(exceeded_budget("a", last.clone(), "").unwrap().message, "a refused a request 4m ago: too much");
        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(exceeded_budget("a", last, ""), None);
    }
}
