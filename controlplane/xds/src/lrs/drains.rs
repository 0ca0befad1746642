//! Measures what one replica's clients still send to drained scopes. It sees every report, including those that the store
//! drops: calls to a pod's name or to an unknown service, and those beyond its limits.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use envoy_types::pb::envoy::config::core::v3::Node;
use parking_lot::Mutex;
use portolan_core::catalog::served::NameScope;
use portolan_core::measurement::{MAX_AGE, Measurement, Subject, WINDOW};
use portolan_core::networks::{ADDRESS_KEY, Networks, behind_gateways};
use portolan_topology::names::{ClusterName, Locality};
use portolan_topology::policy::Scope;
use portolan_topology::topology::Topology;
use tokio::time::Instant;

use crate::resources::name::is_cluster_local;
use crate::resources::target::Target;
use crate::xds_common::metadata;
use crate::xds_common::subscribers::{ClientId, Subscribers};

/// The most names per drain for which a caller is kept, and the most lost clients. Calls to further names still count.
const MAX_NAMES: usize = 64;
/// The bytes kept of a name that a client supplies.
const MAX_TEXT: usize = 120;
/// Another caller of a name replaces one that has not reported it for this long.
const REPLACE_AFTER: Duration = Duration::from_secs(3);

/// The calls and the open calls that a client reports for one xDS cluster and destination.
pub(super) type Reported<'a> = (&'a str, Locality, u64, u64);

#[derive(Debug)]
pub struct DrainMeter {
    subscribers: Arc<Subscribers>,
    /// The number of each client's load report streams.
    streams: Mutex<BTreeMap<ClientId, usize>>,
    /// By stream number. A client sends one more report after its last call, so these may still be calling.
    overdue: Mutex<BTreeMap<u64, Overdue>>,
    next_stream: AtomicU64,
    tallies: Mutex<BTreeMap<String, Tally>>,
}

/// A stream whose reports stopped while it had calls.
#[derive(Debug)]
struct Overdue {
    client: ClientId,
    node: Arc<str>,
    destinations: BTreeSet<Locality>,
    /// A lost connection times out, which does not end its client's calls.
    ended: Option<Instant>,
}

#[derive(Debug)]
struct Tally {
    subject: Subject,
    sequence: u64,
    /// The calls so far, anywhere and in the scope.
    calls: [f64; 2],
    /// `calls` at the measurements of the last window.
    earlier: VecDeque<(Instant, [f64; 2])>,
    calling: Callers,
    open: Callers,
    /// The clusters on other networks that have a zone in the scope. Their gateways choose the zone of a call.
    gateways: BTreeSet<ClusterName>,
    networks: Arc<Networks>,
    /// Who calls a backend there that the drain does not name, through gateways that do not know its route. They neither
    /// move nor count those calls.
    unnamed: Callers,
    /// The other clusters that have a zone in the scope.
    direct: BTreeSet<ClusterName>,
    /// Who has calls there at endpoints without a zone, such as a stream that began while the topology lacked it.
    unplaced: Callers,
    /// Who has stopped subscribing to a name that cannot leave the scope. A client's last calls are in no report.
    left: Callers,
}

/// One client of each name, and when it last reported it.
#[derive(Debug, Default)]
struct Callers(BTreeMap<String, (Arc<str>, Instant)>);

impl Callers {
    fn note(&mut self, name: &str, client: &Arc<str>) {
        match self.0.get_mut(name) {
            Some(known) if known.0 == *client || known.1.elapsed() >= REPLACE_AFTER => {
                *known = (client.clone(), Instant::now());
            }
            Some(_) => {}
            None => {
                if self.0.len() < MAX_NAMES {
                    self.0.insert(name.to_owned(), (client.clone(), Instant::now()));
                }
            }
        }
    }

    fn recent(&mut self) -> impl Iterator<Item = (&str, &str)> {
        self.0.retain(|_, (_, at)| at.elapsed() < WINDOW);
        self.0.iter().map(|(name, (client, _))| (name.as_str(), &**client))
    }
}

fn short(text: &str) -> &str {
    &text[..text.floor_char_boundary(MAX_TEXT)]
}

fn target(name: &str) -> Option<Target> {
    Target::resolve(name, "cluster.local", None).ok()
}

/// Whether the calls to `target` are among those of `subject`. An unknown name may mean any service, and a canary's calls may be served by the stable backend.
fn covers(subject: &Subject, target: Option<&Target>) -> bool {
    target.is_none_or(|Target { name, routed, .. }| {
        let routed = routed.iter().flat_map(|it| it.stable.iter().chain([&it.dialed]));
        routed.map(|it| &it.service).chain([&name.service]).any(|service| subject.covers(service))
    })
}

impl DrainMeter {
    pub fn new(subscribers: Arc<Subscribers>) -> Self {
        let (streams, overdue, next_stream, tallies) = Default::default();
        Self { subscribers, streams, overdue, next_stream, tallies }
    }

    /// The IDs of the clients that have a load report stream to this replica.
    pub fn reporters(&self) -> Vec<u64> {
        self.streams.lock().keys().map(|client| client.0).collect()
    }

    /// Measures `subjects`, from the first call that lists each. `reporters` are those of all replicas, because a client's
    /// two streams may reach different ones. `leads_to` returns whether a name's calls may land in a scope.
    pub fn measure(
        &self,
        topology: &Topology,
        cluster: &ClusterName,
        networks: &Arc<Networks>,
        subjects: BTreeMap<String, Subject>,
        reporters: &BTreeSet<u64>,
        leads_to: impl Fn(&Target, &Scope) -> bool,
    ) -> BTreeMap<String, Measurement> {
        let mut left = Vec::new();
        for (name, client) in self.subscribers.take_ended(!subjects.is_empty()) {
            let bound = target(&name).filter(|it| it.host.is_some() || it.name.scope == NameScope::Cluster);
            let Some(bound) = bound.filter(|_| left.len() < MAX_NAMES) else { continue };
            let concerned = subjects.iter().filter(|(_, it)| it.is_full && covers(it, Some(&bound)));
            let concerned = concerned.filter(|(_, subject)| leads_to(&bound, &subject.scope));
            left.extend(concerned.map(|(key, _)| (key.clone(), name.clone(), client.clone())));
        }
        let silent = if subjects.is_empty() { Vec::new() } else { self.subscribers.except(reporters) };
        let (mut tallies, mut overdue) = (self.tallies.lock(), self.overdue.lock());
        tallies.retain(|key, _| subjects.contains_key(key));
        for (key, subject) in subjects {
            let zones = topology
                .clusters()
                .flat_map(|it| it.zones.iter().filter_map(|zone| topology.locality(&it.name, Some(zone))));
            let spanning = zones.filter(|zone| subject.scope.contains(zone)).map(|zone| zone.cluster);
            let tally = tallies.entry(key).or_insert_with(|| Tally::new(subject.clone()));
            (tally.gateways, tally.direct) =
                spanning.partition(|name| behind_gateways(topology, cluster).any(|it| it.name == *name));
            (tally.subject.is_full, tally.networks) = (subject.is_full, networks.clone());
        }
        let is_drained = |it: &Overdue| tallies.values().any(|tally| it.called(tally));
        let mut kept = 0..MAX_NAMES;
        overdue.retain(|_, it| {
            // `reporters` may be older than the end of the stream.
            it.ended.is_none_or(|at| at.elapsed() < MAX_AGE)
                || (!reporters.contains(&it.client.0) && is_drained(it) && kept.next().is_some())
        });
        for (key, name, client) in left {
            tallies.entry(key).and_modify(|tally| tally.left.note(short(&name), &short(&client).into()));
        }
        let measure = |tally: &mut Tally| {
            let mut found = tally.measure(cluster, &silent);
            for Overdue { node, .. } in overdue.values().filter(|it| it.called(tally)) {
                found.unmeasured.add(format!("{node} in {cluster} stopped reporting while it had calls there"));
            }
            found
        };
        tallies.iter_mut().map(|(key, tally)| (key.clone(), measure(tally))).collect()
    }

    pub(super) fn stream(self: &Arc<Self>, node: &Node) -> MeteredStream {
        let (client, is_network_gateway) = (ClientId::of(node), metadata(node, ADDRESS_KEY).is_some());
        *self.streams.lock().entry(client).or_default() += 1;
        let (number, node) = (self.next_stream.fetch_add(1, Ordering::Relaxed), short(&node.id).into());
        MeteredStream {
            meter: self.clone(),
            is_network_gateway,
            number,
            client,
            node,
            destinations: BTreeSet::new(),
            is_overdue: false,
        }
    }
}

impl Overdue {
    fn called(&self, tally: &Tally) -> bool {
        self.destinations.iter().any(|to| tally.subject.scope.contains(to) || tally.may_contain(to))
    }
}

impl Tally {
    fn new(subject: Subject) -> Self {
        let (sequence, calls, earlier, calling, open, gateways, networks, unnamed, left) = Default::default();
        let (direct, unplaced) = Default::default();
        Self { subject, sequence, calls, earlier, calling, open, gateways, networks, unnamed, direct, unplaced, left }
    }

    /// Whether endpoints without a zone may be in the scope, and no call may remain there.
    fn may_contain(&self, destination: &Locality) -> bool {
        self.subject.is_full && destination.zone.is_none() && self.direct.contains(&destination.cluster)
    }

    /// Notes the backends of `target` whose calls the gateways of `cluster` may send to the scope.
    fn note_unnamed(&mut self, target: &Target, cluster: &ClusterName, client: &Arc<str>) {
        let Some(routed) = target.routed.as_ref().filter(|_| self.gateways.contains(cluster)) else { return };
        for backend in routed.stable.iter().map(|it| &it.service).chain([&target.name.service]) {
            let inherits = *backend != routed.dialed.service && !self.subject.covers(backend);
            if inherits && self.networks.loses_route(cluster, backend, &routed.dialed) {
                self.unnamed.note(&backend.to_string(), client);
            }
        }
    }

    fn measure(&mut self, cluster: &ClusterName, silent: &[(Arc<str>, Vec<Arc<str>>)]) -> Measurement {
        let now = Instant::now();
        self.sequence += 1;
        self.earlier.push_back((now, self.calls));
        while self.earlier.get(1).is_some_and(|(at, _)| now - *at >= WINDOW) {
            self.earlier.pop_front();
        }
        let (since, before) = self.earlier[0];
        let [total, inside] = [0, 1].map(|at| (self.calls[at] - before[at]) / (now - since).as_secs_f64().max(1.0));
        let (sequence, provisional) = (self.sequence, now - since < WINDOW);
        let mut found = Measurement { sequence, provisional, total, inside, ..Measurement::default() };
        for (name, client) in self.calling.recent() {
            let (findings, why) = match target(name) {
                Some(Target { host: Some(_), .. }) => (&mut found.bound, "it names one pod"),
                Some(it) if it.name.scope == NameScope::Cluster => (&mut found.bound, "it cannot leave the cluster"),
                Some(Target { is_unmatched: true, .. }) => {
                    (&mut found.calling, "no gateway's route matches the name that it dials")
                }
                _ => (&mut found.calling, "it has not moved yet, or has no other usable endpoints"),
            };
            findings.add(format!("{client} in {cluster} calls {name} ({why})"));
        }
        for (name, client) in self.open.recent() {
            found.open.add(format!("{client} in {cluster} has calls open to {name}"));
        }
        for (backend, client) in self.unnamed.recent() {
            found.unmeasured.add(format!(
                "{client} in {cluster} calls the backend {backend} through a gateway, which does not apply this \
                 drain to it: add the backend to the drain's services"
            ));
        }
        for (name, client) in self.unplaced.recent() {
            found
                .unmeasured
                .add(format!("{client} in {cluster} has calls to {name} at endpoints without a known zone"));
        }
        for (name, client) in self.left.recent() {
            found
                .unmeasured
                .add(format!("{client} in {cluster} has left, and may have called {name} without a report"));
        }
        for (client, names) in silent {
            if names.iter().any(|name| covers(&self.subject, target(name).as_ref())) {
                found.unmeasured.add(format!("{} in {cluster} sends no load reports", short(client)));
            }
        }
        found
    }
}

/// One load report stream. Its client counts as reporting until this is dropped.
pub(super) struct MeteredStream {
    meter: Arc<DrainMeter>,
    number: u64,
    client: ClientId,
    node: Arc<str>,
    /// Where its last report had calls. A drain may begin after that report.
    destinations: BTreeSet<Locality>,
    is_overdue: bool,
    is_network_gateway: bool,
}

impl MeteredStream {
    /// Notes that no report has come in time.
    pub(super) fn quiet(&mut self) {
        if !self.destinations.is_empty() {
            let (node, destinations) = (self.node.clone(), std::mem::take(&mut self.destinations));
            let overdue = Overdue { client: self.client, node, destinations, ended: None };
            self.meter.overdue.lock().insert(self.number, overdue);
            self.is_overdue = true;
        }
    }

    pub(super) fn report<'a>(&mut self, reports: impl Iterator<Item = Reported<'a>>) {
        let is_draining = !self.meter.tallies.lock().is_empty();
        self.destinations.clear();
        for (name, destination, issued, open) in reports.filter(|(.., issued, open)| *issued > 0 || *open > 0) {
            self.destinations.insert(destination.clone());
            if !is_draining {
                continue;
            }
            let target = target(name);
            let forwarded = self.is_network_gateway && is_cluster_local(name);
            for tally in self.meter.tallies.lock().values_mut().filter(|it| covers(&it.subject, target.as_ref())) {
                // A partial drain is judged by each cluster's own share, and the callers of these report them too.
                if forwarded && !tally.subject.is_full {
                    continue;
                }
                tally.calls[0] += issued as f64;
                if !tally.subject.scope.contains(&destination) {
                    target.iter().for_each(|it| tally.note_unnamed(it, &destination.cluster, &self.node));
                    if tally.may_contain(&destination) {
                        tally.unplaced.note(short(name), &self.node);
                    }
                    continue;
                }
                tally.calls[1] += issued as f64;
                if issued > 0 {
                    tally.calling.note(short(name), &self.node);
                }
                if open > 0 {
                    tally.open.note(short(name), &self.node);
                }
            }
        }
        if std::mem::take(&mut self.is_overdue) {
            self.meter.overdue.lock().remove(&self.number);
        }
    }
}

impl Drop for MeteredStream {
    fn drop(&mut self) {
        let mut streams = self.meter.streams.lock();
        if let Some(count) = streams.remove(&self.client).filter(|count| *count > 1) {
            streams.insert(self.client, count - 1);
        }
        drop(streams);
        self.meter.overdue.lock().entry(self.number).and_modify(|it| it.ended = Some(Instant::now()));
    }
}
