//! The JSON messages between the feedback stages of a cluster's replicas.
//!
//! Every replica shares its clients' subscriptions. Followers forward samples, and the publisher shares every port's
//! state and unhealthy paths. A replica that ran its own estimators shares the ports that it limited, for merging.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use portolan_core::catalog::call::Call;
use portolan_core::catalog::call::names::{self, CalledName, NameRate, ZoneRates};
use portolan_core::catalog::served::Query;
use portolan_federation::exchange::{Exchange, Message, Role, Snapshot};
use portolan_topology::estimate::PathStatus;
use portolan_topology::names::{NodeName, ServiceId, ZoneName};
use portolan_xds::lrs::feed::Batch;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc, watch};

use super::Outflows;
use super::port::{PortKey, State};

const SAMPLES: &str = "feedback-samples";
const CLIENTS: &str = "feedback-clients";
const STATES: &str = "feedback-states";
const PATHS: &str = "feedback-paths";
const OUTFLOWS: &str = "feedback-outflows";

/// A message is sent once it has this many samples. Each takes under 200 bytes.
const SAMPLES_PER_MESSAGE: usize = 4000;
/// How long a follower keeps forwarded samples. It exceeds the time needed to detect the loss of the publisher.
const KEEP_FORWARDED: Duration = Duration::from_secs(3);
/// How long a new follower keeps serving its own limits, while the publisher merges them.
const HANDOVER: Duration = Duration::from_secs(2);

/// One replica's clients of one service.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Clients {
    pub(super) queries: BTreeSet<Call>,
    /// Requests per second to the cluster-local name, by source zone.
    pub(super) local_demand: Vec<(Option<ZoneName>, f64)>,
    /// Requests per second by source zone and name. `None` from an earlier release.
    pub(super) names: Option<Vec<NameRate>>,
    /// Those of them that are only held.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) stranded: Vec<NameRate>,
}

impl Clients {
    fn is_empty(&self) -> bool {
        self.queries.is_empty() && self.local_demand.is_empty() && self.names.iter().all(Vec::is_empty)
    }
}

/// The names that a whole cluster calls. How its demand is divided among them is known only if every replica reports them.
pub(super) fn called_names(others: &[Clients], own: impl Iterator<Item = NameRate>) -> Vec<(CalledName, ZoneRates)> {
    let is_complete = others.iter().all(|it| it.names.is_some());
    let all = others.iter().flat_map(|it| it.names.iter().flatten().cloned()).chain(own);
    names::summarize(all.filter(|(_, name, _)| is_complete || name.pod_in.is_some()))
}

/// What has changed at the other replicas.
#[derive(Default)]
pub(super) struct Changes {
    /// The services whose [`Replicas::clients`] differ.
    pub(super) clients: BTreeSet<ServiceId>,
    /// On a follower, whether `adopted` replaces all of this replica's states.
    pub(super) resynchronized: bool,
    /// On a follower, the publisher's states; `None` where it has dropped one.
    pub(super) adopted: Vec<(PortKey, Option<State>)>,
    /// On a follower, the publisher's unhealthy paths, whenever any state or path has changed.
    pub(super) paths: Option<BTreeMap<PortKey, Vec<PathStatus>>>,
    /// On the publisher, the states that other replicas hand over.
    pub(super) handed_over: Vec<(PortKey, State)>,
    /// Whether this replica's role has changed, which changes what it shares.
    pub(super) new_role: bool,
}

pub(super) struct Replicas {
    exchange: Exchange,
    roles: watch::Receiver<Role>,
    role: Role,
    shared: watch::Receiver<Arc<Snapshot<NodeName>>>,
    seen: Arc<Snapshot<NodeName>>,
    samples: mpsc::Receiver<Message>,
    forwarded: VecDeque<(Duration, Vec<(Query, Batch)>)>,
    /// When a new follower adopts the publisher's state.
    adopt_at: Option<Duration>,
    /// Whether the cluster has other replicas.
    replicated: bool,
}

impl Replicas {
    pub(super) fn new(exchange: Exchange, replicated: bool) -> Self {
        Self {
            roles: exchange.role(),
            role: Role::Unconnected,
            shared: exchange.shared(),
            seen: Arc::default(),
            samples: exchange.receive(SAMPLES),
            forwarded: VecDeque::new(),
            adopt_at: None,
            replicated,
            exchange,
        }
    }

    /// Whether this replica runs the estimators.
    pub(super) fn evaluates(&self) -> bool {
        !matches!(self.role, Role::Follower(_))
    }

    pub(super) fn publishes(&self) -> bool {
        self.role == Role::Publisher
    }

    /// Reads the role and the other replicas' state. `hands_over` returns whether this replica set any limits itself.
    pub(super) fn take_changes(&mut self, hands_over: impl FnOnce() -> bool, now: Duration) -> Changes {
        let role = self.roles.borrow().clone();
        let mut changes = Changes { new_role: role != self.role, ..Changes::default() };
        let before = std::mem::replace(&mut self.seen, self.shared.borrow().clone());
        if changes.new_role {
            self.role = role;
            self.adopt_at = (!self.evaluates()).then(|| if hands_over() { now + HANDOVER } else { now });
        }
        changes.resynchronized = self.adopt_at.take_if(|at| now >= *at).is_some();
        let (seen, nothing) = (&self.seen, Snapshot::default());
        let whole = changes.new_role || changes.resynchronized;
        if !whole && Arc::ptr_eq(&before, seen) {
            return changes;
        }
        let clients = seen.changes(&before, CLIENTS).into_iter();
        let all_clients = whole.then(|| seen.changes(&nothing, CLIENTS)).into_iter().flatten();
        changes.clients = clients.chain(all_clients).filter_map(|(_, service, _)| service.parse().ok()).collect();
        let states = seen.changes(if whole { &nothing } else { &before }, STATES).into_iter();
        let read = |(_, name, state): (_, &str, Option<&bytes::Bytes>)| {
            Some((PortKey::parse(name)?, state.and_then(|state| decode(state))))
        };
        match &self.role {
            Role::Publisher => {
                changes.handed_over = states.filter_map(read).filter_map(|(key, state)| Some((key, state?))).collect();
            }
            Role::Follower(publisher) if self.adopt_at.is_none() => {
                // The publisher has just disconnected and has not dropped its states. A role change follows.
                let Some(paths) = seen.get(publisher, PATHS) else {
                    self.adopt_at = Some(now);
                    return Changes { resynchronized: false, ..changes };
                };
                changes.adopted = states.filter(|(node, ..)| *node == publisher).filter_map(read).collect();
                let paths = paths.iter().filter_map(|(name, paths)| Some((PortKey::parse(name)?, decode(paths)?)));
                changes.paths = Some(paths.collect());
            }
            _ => {}
        }
        changes
    }

    /// The clients of `service` at the other replicas.
    pub(super) fn clients(&self, service: &ServiceId) -> Vec<Clients> {
        let name = service.to_string();
        self.seen.topic(CLIENTS).filter_map(|(_, services)| decode(services.get(&name)?)).collect()
    }

    /// Returns the reports to evaluate here: `own` and those from other replicas. A follower forwards `own` instead.
    pub(super) fn route(&mut self, own: Vec<(Query, Batch)>, now: Duration) -> Vec<(Query, Batch)> {
        let received = std::iter::from_fn(|| self.samples.try_recv().ok());
        let received: Vec<Vec<(Query, Batch)>> = received.filter_map(|message| decode(&message.payload)).collect();
        while self.forwarded.pop_front_if(|(at, _)| now > *at + KEEP_FORWARDED).is_some() {}
        if self.evaluates() {
            return received.into_iter().flatten().chain(own).collect();
        }
        let mut size = 0;
        let is_full = |(_, batch): &(Query, Batch)| {
            size += 2 + batch.samples.iter().map(|(_, samples)| samples.len()).sum::<usize>();
            size >= SAMPLES_PER_MESSAGE && std::mem::take(&mut size) > 0
        };
        for payload in own.split_inclusive(is_full).filter_map(|batches| serde_json::to_vec(batches).ok()) {
            // Losing a message is safe, because a missing report is not evidence of failure.
            self.exchange.send_to_publisher(SAMPLES, payload.into());
        }
        self.forwarded.push_back((now, own));
        Vec::new()
    }

    /// The reports last forwarded to a publisher that has since been lost. They are the first evidence of that outage.
    pub(super) fn take_unheard(&mut self) -> Vec<(Query, Batch)> {
        let unheard = if self.evaluates() { std::mem::take(&mut self.forwarded) } else { VecDeque::new() };
        unheard.into_iter().flat_map(|(_, batches)| batches).collect()
    }

    pub(super) fn share_clients(&self, clients: impl Iterator<Item = (ServiceId, Clients)>) {
        let edit = |(service, clients): (ServiceId, Clients)| {
            let json = serde_json::to_vec(&clients).ok().filter(|_| !clients.is_empty());
            (service.to_string(), json.map(payload))
        };
        if self.replicated {
            self.exchange.share_edits(CLIENTS, clients.map(edit).collect());
        }
    }

    /// Sets or removes the shared state of some ports.
    pub(super) fn share_states(&self, states: Vec<(String, Option<bytes::Bytes>)>) {
        self.exchange.share_edits(STATES, states);
    }

    pub(super) fn share_outflows(&self, outflows: &Outflows) {
        let entry = |(service, note): (&ServiceId, &String)| (service.to_string(), bytes::Bytes::from(note.clone()));
        self.exchange.share(OUTFLOWS, outflows.iter().filter(|_| self.publishes()).map(entry).collect());
    }

    /// On a follower, the publisher's outflow notes.
    pub(super) fn outflows(&self) -> Option<Outflows> {
        let Role::Follower(publisher) = &self.role else { return None };
        let entries = self.seen.get(publisher, OUTFLOWS).into_iter().flat_map(|entries| entries.iter());
        Some(
            entries
                .filter_map(|(name, note)| Some((name.parse().ok()?, String::from_utf8(note.to_vec()).ok()?)))
                .collect(),
        )
    }

    /// The entry with the empty name is always present. It signals to followers that the publisher's states arrived.
    pub(super) fn share_paths<'a>(&self, paths: impl Iterator<Item = (&'a PortKey, &'a Vec<PathStatus>)>) {
        let entry =
            |(key, paths): (&PortKey, _)| Some((key.name().to_string(), serde_json::to_vec(paths).ok()?.into()));
        let entries = paths.filter_map(entry).chain([(String::new(), "[]".into())]);
        self.exchange.share(PATHS, entries.filter(|_| self.publishes()).collect());
    }
}

/// A payload without the spare capacity of the buffer that it was written to.
pub(super) fn payload(json: Vec<u8>) -> bytes::Bytes {
    bytes::Bytes::copy_from_slice(&json)
}

fn decode<T: DeserializeOwned>(payload: &[u8]) -> Option<T> {
    let decoded = serde_json::from_slice(payload);
    decoded.inspect_err(|error| tracing::debug!(%error, "ignoring feedback from another replica")).ok()
}

#[cfg(test)]
mod tests {
    use portolan_core::catalog::served::NameScope;

    use super::*;

    #[test]
    fn the_names_at_one_replica_do_not_stand_for_the_clients_of_an_older_one() {
        let name = CalledName { port: Some(80), ..NameScope::Federation.into() };
        let beside =
            |other: &str| called_names(&[decode(other.as_bytes()).unwrap()], [(None, name.clone(), 5.0)].into_iter());
        assert_eq!(beside(r#"{"queries":[],"localDemand":[["a",7.0]]}"#), []);
        assert_eq!(beside(r#"{"queries":[],"localDemand":[],"names":[]}"#), [(name.clone(), Vec::new())]);
    }
}
