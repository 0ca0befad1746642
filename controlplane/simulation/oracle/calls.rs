//! The invariants about one client's calls. Each documented limit that excuses a failure is named where it applies.

use super::rules::Rules;
use super::{Invariant, Report};
use crate::history::{EnvoyState, Locality, Name, PodState, canary_of, split};
use crate::system::System;
use crate::system::balancer::{Flow, flows};
use crate::system::client::Client;
use crate::system::replica::Shown;
use crate::system::resources::{Backend, Group};
use crate::world::{Pod, World};

/// Path health may spend a few calls on tests of a faulty path.
const TOLERANCE: f64 = 0.03;

/// A cluster that probes, the name of a service port, and the cluster in which it probes that port.
pub type Probed = (usize, String, usize);

/// A client that is connected to a running replica. Others keep their last configuration, which nothing is promised of.
pub struct Caller<'a> {
    pub system: &'a System,
    pub world: &'a World,
    pub client: &'a Client,
    pub backends: &'a [Backend],
    pub rules: Rules<'a>,
}

impl Caller<'_> {
    pub fn flows(&self) -> Vec<Flow<'_>> {
        flows(self.world, self.client.call.cluster, self.backends)
    }

    pub fn success(&self) -> f64 {
        self.flows().iter().map(|flow| flow.share * flow.success).sum()
    }

    fn subject(&self) -> String {
        format!("client {}", self.client.number)
    }

    fn describe(&self) -> String {
        let flow =
            |it: &Flow<'_>| format!("{:.0}% to {} in {}", 100.0 * it.share, it.backend.cluster, it.group.locality);
        format!("it sends [{}]", Vec::from_iter(self.flows().iter().map(flow)).join(", "))
    }

    /// Whether the client's control plane can know the present state of `cluster`.
    fn knows(&self, cluster: usize) -> bool {
        let own = self.client.call.cluster;
        let runs = |cluster: usize| self.system.replicas[cluster].iter().any(|replica| replica.state.ready.get());
        cluster == own || (self.world.are_linked(own, cluster) && runs(cluster))
    }

    fn is_exported(&self, cluster: usize) -> bool {
        !self.world.unexported.contains(&(cluster, split(&self.client.call.service).1.to_owned()))
    }

    /// The fraction of calls that a route gives to a canary which may fail them: a broken canary stays visible.
    fn broken_canary(&self) -> f64 {
        let (call, canary) = (&self.client.call, canary_of(&self.client.call.service));
        let Some(route) = self.world.route(call.cluster, &call.service) else { return 0.0 };
        let pods = Vec::from_iter(self.world.listed(&canary).map(|(_, pod)| pod));
        let runs_here = pods.iter().any(|pod| pod.locality.cluster == call.cluster && pod.state == PodState::Healthy);
        let hides_fault = pods.iter().any(|pod| matches!(pod.state, PodState::Failing | PodState::Refusing));
        let stays = self.flows().iter().any(|flow| flow.group.locality.cluster == call.cluster);
        let exists = self.world.services.contains(&(call.cluster, canary.clone()));
        if hides_fault || !exists || (stays && !runs_here) { f64::from(route.canary_percent) / 100.0 } else { 0.0 }
    }

    /// Whether Portolan is expected to move calls to `to`, away from where they fail.
    fn may_rescue(&self, to: Locality) -> bool {
        let (own, call) = (self.client.locality, &self.client.call);
        let is_routed = self.world.route(call.cluster, &call.service).is_some();
        let is_allowed = if is_routed { self.rules.allows_backend(to) } else { self.rules.allows(to) };
        // A service that is not exported stays in its cluster, and is not offered to others.
        let is_offered = to.cluster == own.cluster || (self.is_exported(to.cluster) && self.is_exported(own.cluster));
        if !(is_allowed && is_offered && self.knows(to.cluster) && self.world.carries(own.cluster, to.cluster)) {
            return false;
        }
        let failing = Vec::from_iter(self.flows().into_iter().filter(|flow| flow.success < 1.0));
        if failing.is_empty() {
            return true;
        }
        // Only path health can leave pods that are ready. It may be suspended, drains and configured capacity overrule it,
        // and errors move calls out of their region only to named failover targets.
        let targets = self.world.failover(self.world.topologies[own.cluster], own.region);
        let is_near = to.region == own.region || targets.iter().any(|(region, _)| *region == to.region);
        // Behind a gateway, that cluster's own path health chooses among its zones.
        let deciding =
            [own.cluster, if self.world.share_network(own.cluster, to.cluster) { own.cluster } else { to.cluster }];
        deciding.iter().all(|cluster| !self.rules.is_suspended(*cluster) && !self.rules.is_drained(*cluster, to))
            && self.rules.field("capacity").is_null()
            && (is_near || failing.iter().all(|flow| flow.lost == 1.0))
    }

    /// Calls to a Pod's name go to that pod alone, and succeed while it works.
    fn check_pod_name(&self, report: &mut Report) {
        let call = &self.client.call;
        let named = self.world.listed(&call.service).find(|(_, pod)| pod.locality.cluster == call.cluster);
        let works = named.is_some_and(|(_, pod)| pod.state == PodState::Healthy && self.rules.allows(pod.locality));
        let strays =
            self.destinations().flat_map(|group| &group.healthy).any(|it| named.is_none_or(|pod| it.ip() != *pod.0));
        if strays || (works && self.success() < 1.0 - TOLERANCE) {
            report.once_settled(
                Invariant::CallsSucceed,
                self.subject(),
                90,
                format!("it dials {named:?}; {}", self.describe()),
            );
        }
    }

    pub fn check_success(&self, report: &mut Report) {
        if self.client.call.name == Name::Pod {
            return self.check_pod_name(report);
        }
        let pods = Vec::from_iter(self.world.started(&self.client.call.service));
        let is_sound = |to: &Locality| {
            let mut there = pods.iter().filter(|pod| pod.locality == *to).peekable();
            there.peek().is_some() && there.all(|pod| pod.state == PodState::Healthy)
        };
        let Some(usable) = self.world.localities().filter(is_sound).find(|to| self.may_rescue(*to)) else { return };
        let failed = 1.0 - self.success();
        report.exercise(Invariant::CallsSucceed, !is_sound(&self.client.locality));
        if failed > self.broken_canary() + TOLERANCE {
            let detail =
                format!("{:.0}% of its calls fail, though {usable} works; {}", 100.0 * failed, self.describe());
            report.once_settled(Invariant::CallsSucceed, self.subject(), 90, detail);
        }
    }

    /// The localities that the client may call. Standbys count, because a client uses them without asking.
    fn destinations(&self) -> impl Iterator<Item = &Group> {
        self.backends.iter().flat_map(|backend| &backend.groups).filter(|group| !group.healthy.is_empty())
    }

    /// What its control plane probes for it, and whether that accepts connections.
    pub fn probes(&self) -> impl Iterator<Item = (Probed, bool)> {
        self.backends.iter().flat_map(move |backend| {
            backend.groups.iter().filter(|group| !group.healthy.is_empty()).map(move |group| {
                let (from, to) = (self.client.call.cluster, group.locality.cluster);
                let listens = group.healthy.iter().any(|address| self.world.listening(address.ip()).is_some());
                let answers = group.locality.zone.is_none() || (listens && self.world.reaches_pods(from, to));
                ((from, backend.cluster.clone(), to), answers)
            })
        })
    }

    /// Returns whether the client follows the restrictions of its replica's policy.
    pub fn check_restrictions(&self, report: &mut Report) -> bool {
        report.exercise(Invariant::Restrictions, self.rules.is_restricted());
        let forbidden = Vec::from_iter(self.destinations().filter(|group| !self.rules.allows(group.locality)));
        for group in &forbidden {
            let detail = format!("it may call {} at priority {}", group.locality, group.priority);
            report.lasting(Invariant::Restrictions, format!("{} to {}", self.subject(), group.locality), 20, detail);
        }
        forbidden.is_empty()
    }

    /// A replica with older policy must not lift a restriction that the client has followed and that is still in force.
    /// `policies`: the one that it followed, and the newest. A replica that is cut off cannot know better, and
    /// one that waits for policy serves the names that cannot leave its cluster.
    pub fn check_relapse(&self, policies: [&Shown; 2], report: &mut Report) {
        if !self.client.call.name.is_federated() || !(0..self.world.clusters.len()).all(|cluster| self.knows(cluster)) {
            return;
        }
        let rules = policies.map(|shown| Rules::new(self.world, &self.client.call, shown));
        for group in self.destinations().filter(|group| rules.iter().all(|rules| !rules.allows(group.locality))) {
            let detail = format!("a replica with older policy lets it call {} again", group.locality);
            report.lasting(Invariant::Restrictions, self.subject(), 0, detail);
        }
    }

    /// The pods of the dialed service and its canary.
    fn own_pods(&self) -> impl Iterator<Item = &Pod> {
        let services = [self.client.call.service.clone(), canary_of(&self.client.call.service)];
        self.world.pods.values().filter(move |pod| services.contains(&pod.service))
    }

    /// Whether nothing tells the client's control plane that the gateways of `cluster` are a network gateway.
    fn assumes_gateway(&self, cluster: usize) -> bool {
        [self.client.call.cluster, cluster].iter().all(|it| self.world.rebuilt.contains(it))
            && self.world.envoys_of(cluster).all(|(_, envoy)| envoy.state != EnvoyState::Running)
    }

    /// Every endpoint that is served as healthy must be listed, ready and exported. One of a cluster on another network is an
    /// Envoy of the client's cluster, and stands for such a pod.
    pub fn check_endpoints(&self, report: &mut Report) {
        let groups = self.backends.iter().flat_map(|backend| &backend.groups);
        for group in groups.filter(|group| self.knows(group.locality.cluster)) {
            let is_offered =
                group.locality.cluster == self.client.call.cluster || self.is_exported(group.locality.cluster);
            let is_ready = |pod: &Pod| {
                let locality = self.world.seen_from(self.client.call.cluster, pod.locality);
                pod.removed.is_none() && pod.state.is_ready() && locality == group.locality && is_offered
            };
            for address in &group.healthy {
                let is_current = match self.world.envoys.get(&address.ip()) {
                    Some(envoy) => {
                        let of = envoy.locality.cluster;
                        (of == self.client.call.cluster || self.assumes_gateway(of)) && self.own_pods().any(is_ready)
                    }
                    None => is_ready(&self.world.pods[&address.ip()]),
                };
                if !is_current {
                    let detail = format!("it is served {address} in {} as healthy", group.locality);
                    report.once_settled(Invariant::Current, self.subject(), 60, detail);
                }
            }
        }
    }

    /// Whether the client's calls are in its own zone. `None` if they need not be.
    pub fn is_home(&self) -> Option<bool> {
        let (own, call) = (self.client.locality, &self.client.call);
        let has_pods = |service: &str| self.world.started(service).any(|pod| pod.locality == own);
        let route = self.world.route(call.cluster, &call.service);
        let prefers_zone = self.rules.field("locality")["preference"].as_str().is_none_or(|it| it == "Zone");
        // In a zone that is seen for the first time or has just shrunk, starting pods cannot be told from failed ones.
        let counts_as_failed = |address| {
            self.world.starting_as_failed.contains(address)
                || (route.is_some_and(|it| it.primary) && self.world.starting_in_primary.contains(address))
        };
        let looks_failed = self
            .world
            .listed(&call.service)
            .any(|(address, pod)| pod.locality == own && pod.state == PodState::Starting && counts_as_failed(address));
        let belongs = call.name != Name::Pod
            && !looks_failed
            && has_pods(&call.service)
            && route.is_none_or(|it| {
                self.rules.allows_backend(own) && (it.canary_percent == 0 || has_pods(&canary_of(&call.service)))
            })
            && self.rules.allows(own)
            && !self.rules.is_drained(own.cluster, own)
            && (prefers_zone && self.rules.field("capacity").is_null());
        let home: f64 = self.flows().iter().filter(|flow| flow.group.locality == own).map(|flow| flow.share).sum();
        belongs.then_some(home > 1.0 - TOLERANCE)
    }

    /// `was_home`: it has been home since the last event that may move it.
    pub fn report_away(&self, was_home: bool, report: &mut Report) {
        if was_home {
            report.lasting(Invariant::Home, format!("{} left", self.subject()), 3, self.describe());
        } else {
            // A hold-down grows to 4 minutes, and a path that failed is tested for up to 10.
            report.once_settled(Invariant::Home, format!("{} is away", self.subject()), 900, self.describe());
        }
    }
}
