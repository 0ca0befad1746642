//! Leaves out the silent addresses of other networks' hand-written gateways. All addresses of a cluster are one path, so
//! path health cannot avoid one of them, and not every client ejects outliers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use portolan_federation::net::Net;
use portolan_federation::{ProbeAnswer, first_answer, may_probe};
use portolan_topology::names::ClusterName;
use portolan_topology::topology::Topology;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

use super::gateways::Resolved;
use crate::networks::{Inbound, Networks, behind_gateways};

const INTERVAL: Duration = Duration::from_secs(1);
/// The consecutive probes that must fail to take an address out of use, and succeed to bring it back.
const FAILURES: u32 = 2;
const SUCCESSES: u32 = 5;

/// An address of a cluster's gateways.
pub(super) type Target = (ClusterName, SocketAddr);

#[derive(Debug, Clone, Copy, Default)]
struct Health {
    is_silent: bool,
    /// The consecutive probes that contradict `is_silent`.
    streak: u32,
    /// Whether its process is known to respond, so that accepting is no answer.
    has_responded: bool,
}

impl Health {
    fn record(&mut self, answer: Option<ProbeAnswer>) {
        self.has_responded |= answer == Some(ProbeAnswer::Responded);
        self.streak = if answer.is_none() == self.is_silent { 0 } else { self.streak + 1 };
        if self.streak >= if self.is_silent { SUCCESSES } else { FAILURES } {
            (self.is_silent, self.streak) = (!self.is_silent, 0);
        }
    }
}

/// Whether one address can take the calls of the other. A control plane or client may have a route for only one IP family.
fn are_alternatives(a: &Target, b: &Target) -> bool {
    a != b && a.0 == b.0 && a.1.is_ipv4() == b.1.is_ipv4()
}

/// The addresses that the clients of `own` call directly, and that have an alternative.
fn targets(topology: &Topology, own: &ClusterName, networks: &Networks, resolved: &Resolved) -> Vec<Target> {
    let direct = behind_gateways(topology, own).filter(|to| networks.inbound(&to.name) != Inbound::Managed);
    let all = Vec::from_iter(direct.flat_map(|to| {
        let addresses = to.gateways.iter().filter_map(|name| resolved.get(name)).flatten();
        addresses.filter(|it| may_probe(topology, &to.name, it.ip())).map(|it| (to.name.clone(), *it))
    }));
    all.iter().filter(|one| all.iter().any(|other| are_alternatives(one, other))).cloned().collect()
}

/// The silent addresses with an alternative that answers. If none answers, a firewall may block only the probes.
fn left_out(health: &BTreeMap<Target, Health>) -> BTreeSet<Target> {
    let has_alternative = |one: &Target| health.iter().any(|(other, it)| !it.is_silent && are_alternatives(one, other));
    health.iter().filter(|(target, it)| it.is_silent && has_alternative(target)).map(|it| it.0.clone()).collect()
}

pub(super) struct Prober<F> {
    pub(super) own: ClusterName,
    pub(super) net: Arc<dyn Net>,
    pub(super) topology: watch::Receiver<Arc<Topology>>,
    pub(super) networks: F,
    pub(super) resolved: watch::Receiver<Arc<Resolved>>,
    /// `resolved`, without the addresses in `silent`.
    pub(super) served: watch::Sender<Arc<Resolved>>,
    pub(super) silent: watch::Sender<BTreeSet<Target>>,
}

impl<F: Fn() -> Arc<Networks>> Prober<F> {
    /// Runs until the sender of `resolved` is dropped.
    pub(super) async fn run(mut self) {
        let (mut health, mut due) = (BTreeMap::<Target, Health>::new(), Instant::now());
        loop {
            let (resolved, topology) = (self.resolved.borrow_and_update().clone(), self.topology.borrow().clone());
            let targets = targets(&topology, &self.own, &(self.networks)(), &resolved).into_iter();
            health = targets.map(|target| (target.clone(), health.get(&target).copied().unwrap_or_default())).collect();
            self.publish(&resolved, left_out(&health));
            let probe = |((_, address), health): (&Target, &Health)| {
                first_answer(self.net.clone(), vec![address.to_string()], health.has_responded)
            };
            let probes = join_all(health.iter().map(probe));
            let round = async {
                sleep_until(due).await;
                due = Instant::now() + INTERVAL;
                probes.await
            };
            tokio::select! {
                changed = self.resolved.changed() => if changed.is_err() { return },
                answers = round, if !resolved.is_empty() => {
                    health.values_mut().zip(answers).for_each(|(health, answer)| health.record(answer));
                }
            }
        }
    }

    fn publish(&self, resolved: &Resolved, silent: BTreeSet<Target>) {
        let mut served = resolved.clone();
        served.values_mut().for_each(|all| all.retain(|address| silent.iter().all(|(_, it)| it != address)));
        self.silent.send_replace(silent);
        if **self.served.borrow() != served {
            self.served.send_replace(Arc::new(served));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The indices of the addresses that are left out after these probes, of which `.` is answered and `x` is not.
    fn after(probes: &[(&str, &str, &str)]) -> Vec<usize> {
        let target = |(cluster, address, _): &(&str, &str, &str)| (cluster.parse().unwrap(), address.parse().unwrap());
        let mut all = BTreeMap::<Target, Health>::new();
        for probed in probes {
            let health = all.entry(target(probed)).or_default();
            probed.2.chars().for_each(|it| health.record((it == '.').then_some(ProbeAnswer::Responded)));
        }
        (0..probes.len()).filter(|index| left_out(&all).contains(&target(&probes[*index]))).collect()
    }

    #[test]
    fn an_address_leaves_after_two_failures_and_returns_after_five_successes() {
        for (answers, is_out) in [("x.x.x", false), ("xx", true), ("xx....x....", true), ("xx.....", false)] {
            let out = after(&[("a", "192.0.2.1:80", answers), ("a", "192.0.2.2:80", ".")]);
            assert_eq!(out, Vec::from_iter(is_out.then_some(0)), "{answers}");
        }
    }

    #[test]
    fn the_last_addresses_of_a_cluster_and_family_stay() {
        let silent = [("a", "192.0.2.1:80", "xx"), ("a", "192.0.2.2:80", "xx")];
        for other in [("b", "192.0.2.3:80", "."), ("a", "[2001:db8::1]:80", ".")] {
            assert_eq!(after(&[silent[0], silent[1], other]), [0; 0], "{other:?}");
        }
        assert_eq!(after(&[silent[0], silent[1], ("a", "192.0.2.3:80", ".")]), [0, 1]);
    }
}
