//! The invariants about one client's calls. Each documented limit that excuses a failure is named where it applies.

use std::net::IpAddr;

use super::report::Limit::{AfterLastEvent, From, Lasting};
use super::report::{Excuse, Invariant, Report};
use super::rules::Rules;
use crate::history::{EnvoyState, Locality, Name, PodState, SourceFault, canary_of, split};
use crate::system::System;
use crate::system::balancer::{Flow, flows, success};
use crate::system::client::Client;
use crate::system::replica::Shown;
use crate::system::resources::{Backend, Group};
use crate::world::{NOTICE, Pod, World};

/// Path health may spend a few calls on tests of a faulty path.
const TOLERANCE: f64 = 0.03;
/// The seconds for which the pods of a cluster that has removed them all are a last resort.
const LAST_RESORT: u64 = 60;
/// The seconds in which the steps of path health must leave a partial fault.
const STEPS: u64 = 90;

/// A client without a control plane fails over by itself to the `standbys` that it had, if they work.
pub fn check_standbys(world: &World, client: &Client, standbys: &[IpAddr], report: &mut Report) {
    let (from, backends) = (client.call.cluster, client.state.backends.borrow());
    let works = |address: &&IpAddr| {
        world.listening(**address).is_some_and(|pod| world.reaches_pods(from, pod.locality.cluster))
    };
    let Some(standby) = standbys.iter().find(works) else { return };
    let flows = flows(world, &client.call, &backends);
    report.exercise(Invariant::Standbys, flows.iter().all(|flow| flow.group.priority > 0));
    if flows.is_empty() {
        let detail = format!("it has no control plane and no connection, though {standby} works");
        report.find(Invariant::Standbys, format!("client {}", client.number), Lasting(0), detail);
    }
}

/// A client that behaves, and is connected to a running replica.
pub struct Caller<'a> {
    pub system: &'a System,
    pub world: &'a World,
    pub client: &'a Client,
    pub backends: &'a [Backend],
    pub rules: Rules<'a>,
    /// The policy that another cluster still reports, if the voters have lost all of theirs.
    pub lost: Option<Rules<'a>>,
}

impl Caller<'_> {
    pub fn flows(&self) -> Vec<Flow<'_>> {
        flows(self.world, &self.client.call, self.backends)
    }

    pub fn success(&self) -> f64 {
        success(&self.flows())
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
        let hears = cluster == own || (self.world.are_linked(own, cluster) && runs(cluster));
        hears && !self.world.sources.contains_key(&cluster)
    }

    /// Whether it knows where the client's calls may go, even if it does not know its own pods.
    fn knows_call(&self) -> bool {
        let call = &self.client.call;
        let is_routed = call.name == Name::Ingress || self.world.routes.contains_key(&call.service);
        self.world.sources.get(&call.cluster).is_none_or(|fault| {
            !self.world.unseen.contains(&call.cluster)
                && !(is_routed && (*fault == SourceFault::Empty || call.name == Name::Ingress))
        })
    }

    fn is_exported(&self, cluster: usize) -> bool {
        !self.world.unexported.contains(&(cluster, split(&self.client.call.service).1.to_owned()))
    }

    /// The fraction of calls that a route gives to a canary which may fail them: a broken canary stays visible.
    fn broken_canary(&self) -> f64 {
        let (call, canary) = (&self.client.call, canary_of(&self.client.call.service));
        let Some(route) = self.world.route_of(call) else { return 0.0 };
        let pods = Vec::from_iter(self.world.listed(&canary).map(|(_, pod)| pod));
        let runs_here = pods.iter().any(|pod| pod.locality.cluster == call.cluster && pod.state == PodState::Healthy);
        // It leaves a zone in which the stable backend fails every call too.
        let is_shared = |pod: &Pod| {
            let mut stable = self.world.started(&call.service).filter(|it| it.locality == pod.locality).peekable();
            pod.state == PodState::Failing && stable.peek().is_some() && stable.all(|it| it.state == pod.state)
        };
        let hides_fault =
            pods.iter().any(|pod| pod.state.is_ready() && pod.state != PodState::Healthy && !is_shared(pod));
        let stays = self.flows().iter().any(|flow| flow.group.locality.cluster == call.cluster);
        if hides_fault || !self.has_canary() || (stays && !runs_here) {
            f64::from(route.canary_percent) / 100.0
        } else {
            0.0
        }
    }

    /// Lost restrictions still hold; see [`Self::check_relapse`].
    fn is_allowed(&self, to: Locality) -> bool {
        let is_routed = self.world.route_of(&self.client.call).is_some();
        self.lost.iter().chain([&self.rules]).all(|it| if is_routed { it.allows_backend(to) } else { it.allows(to) })
    }

    /// Whether all pods in `to` work, and the client may call them and reaches them.
    fn is_usable(&self, to: Locality) -> bool {
        let (own, call) = (self.client.locality, &self.client.call);
        let route = self.world.route_of(call);
        let is_admitted = self.world.share_network(own.cluster, to.cluster)
            || !self.world.clusters[to.cluster].hand_written
            || (self.is_routed_by_hand() && route.is_none_or(|it| !it.primary));
        // A service that is not exported stays in its cluster, and is not offered to others.
        let is_offered = to.cluster == own.cluster || (self.is_exported(to.cluster) && self.is_exported(own.cluster));
        self.is_allowed(to)
            && is_offered
            && is_admitted
            && self.has_port(to.cluster)
            && self.is_sound(to)
            && self.world.carries(own.cluster, to.cluster)
    }

    /// A hand-written gateway has routes for the first port, and for the Service's names with its namespace.
    fn is_routed_by_hand(&self) -> bool {
        self.client.call.port == 0 && self.client.call.name != Name::Short
    }

    fn has_port(&self, cluster: usize) -> bool {
        self.world.target(cluster, &self.client.call.service, self.client.call.port).is_some()
    }

    fn is_sound(&self, to: Locality) -> bool {
        let mut there = self.world.started(&self.client.call.service).filter(|pod| pod.locality == to).peekable();
        let limit = self.world.limits.get(&self.client.call.service).map(|limit| f64::from(limit.per_second));
        // The calls to a Pod's name are not spread over its zone.
        let is_hot =
            limit.is_some() && self.callers().any(|it| it.call.name == Name::Pod && it.call.cluster == to.cluster);
        there.peek().is_some() && there.all(|pod| pod.state == PodState::Healthy) && self.fits(to, limit) && !is_hot
    }

    /// Whether `to` is in the client's region, or in one of its named failover targets.
    fn is_near(&self, to: Locality) -> bool {
        let own = self.client.locality;
        let targets = self.world.files[own.cluster].failover(own.region, self.world.regions());
        to.region == own.region || targets.iter().any(|(region, _)| *region == to.region)
    }

    /// Whether the configured capacity of `to` leaves room for all calls to the service.
    fn has_room(&self, to: Locality) -> bool {
        self.fits(to, self.rules.capacity())
    }

    /// Whether the pods in `to` could take all calls to the service at the default target utilization, if `each` is their limit.
    fn fits(&self, to: Locality, each: Option<f64>) -> bool {
        self.takes(&self.client.call.service, 1.0, to, each)
    }

    /// The same for the pods of `backend`, which gets this `share` of the calls.
    fn takes(&self, backend: &str, share: f64, to: Locality, each: Option<f64>) -> bool {
        let demand: u32 = self.callers().map(|it| it.rate.get()).sum();
        let pods = self.world.started(backend).filter(|pod| pod.locality == to).count() as f64;
        each.is_none_or(|each| 0.8 * each * pods >= share * f64::from(demand))
    }

    /// Why Portolan is not expected to move calls to the usable locality `to`, away from where they fail.
    fn excuse(&self, to: Locality) -> Option<Excuse> {
        let own = self.client.call.cluster;
        if !self.knows_call() || !self.knows(to.cluster) {
            return Some(Excuse::NoKnowledge);
        } else if self.lost.is_some() && to.cluster != own && self.is_allowed(self.client.locality) {
            return Some(Excuse::LostWrites);
        }
        // The safeguards are those of path health, which alone can leave pods that are ready.
        let failing = Vec::from_iter(self.flows().into_iter().filter(|flow| flow.response.success < 1.0));
        // Behind a gateway, that cluster's own path health chooses among its zones.
        let deciding = [own, if self.world.share_network(own, to.cluster) { own } else { to.cluster }];
        let safeguards = [
            (Excuse::Suspension, deciding.iter().any(|cluster| self.rules.is_suspended(*cluster))),
            (Excuse::Drain, deciding.iter().any(|cluster| self.rules.is_drained(*cluster, to))),
            (Excuse::Capacity, !self.has_room(to)),
            (Excuse::FailoverTargets, !self.is_near(to) && failing.iter().any(|flow| flow.response.success > 0.1)),
        ];
        safeguards.into_iter().find(|(_, applies)| *applies && !failing.is_empty()).map(|(excuse, _)| excuse)
    }

    /// Everything outside the control planes that its calls depend on. Only a change of it restarts their time limit.
    pub fn situation(&self) -> String {
        let (world, call) = (self.world, &self.client.call);
        let pods = Vec::from_iter(
            self.own_pods().map(|(at, pod)| (at, pod.state, pod.removed, world.listening(*at).is_some())),
        );
        let localities = Vec::from_iter(world.localities().map(|to| {
            let drained =
                [call.cluster, to.cluster].map(|it| (self.rules.is_drained(it, to), self.rules.is_suspended(it)));
            (self.is_usable(to), self.knows(to.cluster), self.is_near(to), self.has_room(to), drained)
        }));
        let envoys = Vec::from_iter(world.envoys.values().map(|envoy| envoy.state));
        let paths =
            Vec::from_iter((0..world.clusters.len()).map(|to| {
                (world.are_connected(call.cluster, to), self.is_exported(to), world.carries(call.cluster, to))
            }));
        let route = (world.route_of(call), self.has_canary(), self.knows_call(), self.lost.is_some());
        let topology = (&world.files[call.cluster], &world.layout.networks, world.limits.get(&call.service));
        let client = (self.client.rate.get() > 0, self.client.state.replica.get());
        format!("{:?}", (pods, localities, envoys, paths, route, topology, client, self.rules.levels))
    }

    fn has_canary(&self) -> bool {
        self.world.services.contains(&(self.client.call.cluster, canary_of(&self.client.call.service)))
    }

    /// The pods that it must be able to reach without its control plane.
    pub fn standbys(&self) -> Vec<IpAddr> {
        let (own, call) = (self.client.call.cluster, &self.client.call);
        let is_standby = |to: Locality| {
            self.is_usable(to)
                && self.is_near(to)
                && self.knows(own)
                && self.knows(to.cluster)
                && !self.rules.is_drained(own, to)
        };
        let is_plain = call.name != Name::Pod && self.world.route_of(call).is_none() && self.lost.is_none();
        let pods = self.world.listed(&call.service).filter(|(_, pod)| pod.state == PodState::Healthy);
        pods.filter(|(_, pod)| is_plain && is_standby(pod.locality)).map(|(address, _)| *address).collect()
    }

    /// Calls to a Pod's name go to that pod alone, and succeed while it works.
    fn check_pod_name(&self, deadline: u64, report: &mut Report) {
        let call = &self.client.call;
        let named = self.world.listed(&call.service).find(|(_, pod)| pod.locality.cluster == call.cluster);
        let works = named.is_some_and(|(_, pod)| {
            pod.state == PodState::Healthy && self.lost.iter().chain([&self.rules]).all(|it| it.allows(pod.locality))
        });
        let works = works && self.has_port(call.cluster) && !self.world.limits.contains_key(&call.service);
        let strays =
            self.destinations().flat_map(|group| &group.healthy).any(|it| named.is_none_or(|pod| it.ip() != *pod.0));
        let is_wrong = strays || (works && self.success() < 1.0 - TOLERANCE);
        if is_wrong && !report.excuse(Excuse::NoKnowledge, !self.knows(call.cluster)) {
            let detail = format!("it dials {named:?}; {}", self.describe());
            report.find(Invariant::CallsSucceed, self.subject(), From(deadline), detail);
        }
    }

    /// Calls may fail until the second `deadline`.
    pub fn check_success(&self, deadline: u64, report: &mut Report) {
        if self.client.call.name == Name::Pod {
            return self.check_pod_name(deadline, report);
        }
        let (usable, failed) = (self.world.localities().filter(|to| self.is_usable(*to)), 1.0 - self.success());
        // `None` is the least.
        let Some((excuse, usable)) = usable.map(|to| (self.excuse(to), to)).min() else { return };
        report.exercise(Invariant::CallsSucceed, excuse.is_none() && !self.is_sound(self.client.locality));
        if failed <= TOLERANCE {
            return;
        }
        let allowed = self.broken_canary() + TOLERANCE;
        let is_partial = (self.outage() <= allowed || self.spares_a_neighbor()) && !self.is_overload_foreseen();
        let is_observed = is_partial && *self.rules.field("pathHealth") != "Enforce";
        let excuse =
            excuse.or((failed <= allowed).then_some(Excuse::BrokenCanary)).or(is_observed.then_some(Excuse::Observed));
        if let Some(excuse) = excuse {
            report.excuse(excuse, true);
            return;
        }
        report.excuse(Excuse::Steps, is_partial && self.world.now >= deadline);
        let (subject, limit) = match is_partial {
            true => (format!("{}, in part", self.subject()), AfterLastEvent(STEPS)),
            false => (self.subject(), From(deadline)),
        };
        let detail = format!("{:.0}% of its calls fail, though {usable} works; {}", 100.0 * failed, self.describe());
        report.find(Invariant::CallsSucceed, subject, limit, detail);
    }

    /// The fraction of calls that finds no connection, or takes a path that fails nearly all.
    fn outage(&self) -> f64 {
        1.0 - self.flows().iter().map(|flow| flow.share - flow.outage()).sum::<f64>()
    }

    /// Whether a client with a later deadline succeeds on the same paths, which then fail only some calls.
    fn spares_a_neighbor(&self) -> bool {
        let call = &self.client.call;
        self.callers().any(|it| {
            let is_alike = it.locality == self.client.locality
                && it.call.port == call.port
                && it.call.name.is_federated() == call.name.is_federated();
            is_alike && success(&flows(self.world, &it.call, self.backends)) > self.success()
        })
    }

    /// The clients that call the same service.
    fn callers(&self) -> impl Iterator<Item = &Client> {
        self.system
            .clients
            .values()
            .map(|it| &**it)
            .filter(|it| it.call.service == self.client.call.service && it.rate.get() > 0)
    }

    /// Whether calls fail only for a limit that the policy of all the service's clients states as its capacity.
    fn is_overload_foreseen(&self) -> bool {
        let call = &self.client.call;
        let limit = self.world.limits.get(&call.service).map(|limit| f64::from(limit.per_second));
        self.rules.capacity().zip(limit).is_some_and(|(capacity, limit)| capacity <= limit)
            && self.world.route_of(call).is_none()
            && self.world.started(&call.service).all(|pod| matches!(pod.state, PodState::Healthy | PodState::Unready))
            && self.callers().all(|it| {
                it.call.port == call.port && it.call.name.is_federated() && it.behaves() && self.knows(it.call.cluster)
            })
    }

    /// The localities that the client may call. Standbys count, because a client uses them without asking.
    fn destinations(&self) -> impl Iterator<Item = &Group> {
        self.backends.iter().flat_map(|backend| &backend.groups).filter(|group| !group.healthy.is_empty())
    }

    /// Returns whether the client follows the restrictions of its replica's policy.
    pub fn check_restrictions(&self, report: &mut Report) -> bool {
        report.exercise(Invariant::Restrictions, self.rules.is_restricted());
        let forbidden = Vec::from_iter(self.destinations().filter(|group| !self.rules.allows(group.locality)));
        for group in &forbidden {
            let detail = format!("it may call {} at priority {}", group.locality, group.priority);
            report.find(
                Invariant::Restrictions,
                format!("{} to {}", self.subject(), group.locality),
                Lasting(20),
                detail,
            );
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
            report.find(Invariant::Restrictions, self.subject(), Lasting(0), detail);
        }
    }

    /// The pods of the dialed service and its canary.
    fn own_pods(&self) -> impl Iterator<Item = (&IpAddr, &Pod)> {
        let services = [self.client.call.service.clone(), canary_of(&self.client.call.service)];
        self.world.pods.iter().filter(move |(_, pod)| services.contains(&pod.service))
    }

    /// Whether nothing tells the client's control plane that the gateways of `cluster` are a network gateway.
    fn assumes_gateway(&self, cluster: usize) -> bool {
        [self.client.call.cluster, cluster].iter().all(|it| self.world.rebuilt.contains(it))
            && self.world.envoys_of(cluster).all(|(_, envoy)| envoy.state != EnvoyState::Running)
    }

    /// Every endpoint that is served as healthy must be listed with that port, ready and exported. One of a cluster on another network is an
    /// Envoy of the client's cluster, and stands for such a pod.
    pub fn check_endpoints(&self, report: &mut Report) {
        let groups = self.backends.iter().flat_map(|backend| &backend.groups);
        let (own, file) = (self.client.call.cluster, &self.world.files[self.client.call.cluster]);
        for group in groups.filter(|group| self.knows(group.locality.cluster) || !file.lists(group.locality.cluster)) {
            let to = group.locality.cluster;
            let is_offered = to == own || (self.is_exported(to) && file.lists(to));
            let is_ready = |pod: &Pod| {
                let locality = self.world.seen_from(own, pod.locality);
                pod.removed.is_none() && pod.state.is_ready() && locality == group.locality && is_offered
            };
            for address in &group.healthy {
                let is_current = match self.world.envoys.get(&address.ip()) {
                    Some(envoy) => {
                        let of = envoy.locality.cluster;
                        // A gateway without an Envoy is assumed to admit everything.
                        let is_unknown = self.world.envoys_of(of).all(|(_, it)| it.state != EnvoyState::Running);
                        let is_meant = of == own
                            || (self.world.clusters[of].hand_written && (self.is_routed_by_hand() || is_unknown));
                        (is_meant || report.excuse(Excuse::LostGatewayState, self.assumes_gateway(of)))
                            && self.own_pods().any(|(_, pod)| is_ready(pod))
                    }
                    None => {
                        let pod = &self.world.pods[&address.ip()];
                        let target = self.world.target(pod.locality.cluster, &pod.service, self.client.call.port);
                        is_ready(pod) && target == Some(address.port())
                    }
                };
                if !is_current {
                    let detail = format!("it is served {address} in {} as healthy", group.locality);
                    report.find(Invariant::Current, self.subject(), AfterLastEvent(LAST_RESORT + NOTICE), detail);
                }
            }
        }
    }

    /// What warm-up leaves of the `capacity` of a pod of `backend` in the client's zone, on average.
    fn warm(&self, backend: &str, capacity: Option<f64>) -> Option<f64> {
        let pods = self.world.started(backend).filter(|pod| pod.locality == self.client.locality);
        let ages = pods.filter_map(|pod| Some(self.world.now.saturating_sub(pod.ready_since? + NOTICE)));
        let fractions = Vec::from_iter(ages.map(|age| self.rules.warm_fraction(age)));
        Some(capacity? * fractions.iter().sum::<f64>() / fractions.len().max(1) as f64)
    }

    /// Whether the client's calls are in its own zone. `None` if they need not be.
    pub fn is_home(&self, report: &mut Report) -> Option<bool> {
        let (own, call) = (self.client.locality, &self.client.call);
        let has_pods = |service: &str| self.world.started(service).any(|pod| pod.locality == own);
        let route = self.world.route_of(call);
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
        let has_primary = route.is_some_and(|it| it.primary);
        let capacity = if has_primary { self.rules.backend_capacity() } else { self.rules.capacity() };
        let belongs = call.name != Name::Pod
            && has_pods(&call.service)
            && self.has_port(own.cluster)
            && route.is_none_or(|it| it.canary_percent == 0 || has_pods(&canary_of(&call.service)))
            && self.is_allowed(own)
            && !self.rules.is_drained(own.cluster, own)
            && self.fits(own, self.warm(&call.service, capacity))
            && prefers_zone;
        let home: f64 = self.flows().iter().filter(|flow| flow.group.locality == own).map(|flow| flow.share).sum();
        let canary = route.map_or(0.0, |it| f64::from(it.canary_percent) / 100.0);
        let backend = canary_of(&call.service);
        let canary_fits = self.takes(&backend, canary, own, self.warm(&backend, self.rules.backend_capacity()));
        let is_home = home > if canary_fits { 1.0 } else { 1.0 - canary } - TOLERANCE;
        report.excuse(Excuse::StartingPods, looks_failed && belongs && !is_home);
        (belongs && !looks_failed).then_some(is_home)
    }

    /// `was_home`: it has been home since the last event that may move it.
    pub fn report_away(&self, was_home: bool, report: &mut Report) {
        let mut clients = self.system.clients.values().filter(|it| it.call.service == self.client.call.service);
        let is_tried = *self.rules.field("pathHealth") == "Enforce" && clients.any(|it| it.call.streams > 0);
        if was_home && !report.excuse(Excuse::NewStreams, is_tried) {
            report.find(Invariant::Home, format!("{} left", self.subject()), Lasting(3), self.describe());
        } else {
            // A hold-down grows to 4 minutes, and a path that failed is tested for up to 10.
            report.find(Invariant::Home, format!("{} is away", self.subject()), AfterLastEvent(900), self.describe());
        }
    }
}
