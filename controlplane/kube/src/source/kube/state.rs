//! Accumulates watch events, and derives services and status from them. Pure; the caller supplies the time.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::fmt;
use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::ObjectReference;
use kube::runtime::watcher::Event;
use portolan_core::catalog::details::Details;
use portolan_core::gateway::snapshot::Snapshot;
use portolan_federation::addressing::ServiceAddressing;
use portolan_topology::changes::{Selection, put};
use portolan_topology::names::{ServiceId, ZoneName};
use portolan_topology::service::LocalServices;
use portolan_topology::topology::Cluster;

use super::gateways::{self, Gateways, Seen};
use super::project::{Projected, ServiceObject, SliceObject};
use super::strays::Strays;
use crate::kube::api::Notes;
use crate::kube::api::kind::Kind;
use crate::source::objects::{Settings, Surroundings};
use crate::source::{SourceStatus, details};

/// Identifies an object within its kind.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Name {
    /// Empty for cluster-scoped objects.
    pub namespace: Box<str>,
    pub name: Box<str>,
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &*self.namespace {
            "" => write!(f, "{}", self.name),
            namespace => write!(f, "{namespace}/{}", self.name),
        }
    }
}

/// An object, projected.
#[derive(Debug)]
pub(super) struct Object<P> {
    pub name: Name,
    pub uid: Option<Box<str>>,
    pub projected: Projected<P>,
}

/// Why a type cannot be watched just now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Failure {
    /// RBAC does not allow it.
    Forbidden(String),
    /// The kind is not installed. It may be installed later.
    Missing,
    /// The API server returned another error.
    Refused(String),
    /// The API server did not respond.
    Unreachable(String),
}

/// An event from one watch.
#[derive(Debug)]
pub(super) enum Update {
    Service(Event<Object<ServiceObject>>),
    Slice(Event<Object<SliceObject>>),
    Node(Event<Object<ZoneName>>),
    Pod(Event<Object<Settings>>),
    Gateways(Seen),
    Failed(Kind, Failure),
    /// A request for objects of this kind succeeded.
    Answered(Kind),
}

/// The errors and warnings about an object.
#[derive(Debug, PartialEq)]
pub(super) struct Note {
    pub uid: Option<Box<str>>,
    pub text: String,
}

/// A note with its object.
pub(super) type Noted<'a> = (Kind, &'a Name, &'a Note);

/// The objects of one type.
#[derive(Debug)]
pub(super) struct Kept<P> {
    pub objects: HashMap<Name, P>,
    pub notes: BTreeMap<Name, Note>,
    /// A listing that is not complete yet.
    listing: Option<(HashMap<Name, P>, BTreeMap<Name, Note>)>,
    pub listed: bool,
}

impl<P> Default for Kept<P> {
    fn default() -> Self {
        Self { objects: HashMap::new(), notes: BTreeMap::new(), listing: None, listed: false }
    }
}

/// A changed object: its name, and its old and new projections.
pub(super) type Change<P> = (Name, Option<P>, Option<P>);

impl<P: Clone + PartialEq> Kept<P> {
    pub(super) fn take(&mut self, event: Event<Object<P>>) -> Vec<Change<P>> {
        match event {
            Event::Init => {
                self.listing = Some(Default::default());
                Vec::new()
            }
            Event::InitApply(Object { name, uid, projected }) => {
                let before = self.objects.get(&name);
                let (kept, note) = settled(projected, before);
                let (objects, notes) = self.listing.get_or_insert_default();
                notes.extend(note.map(|text| (name.clone(), Note { uid, text })));
                objects.extend(kept.map(|kept| (name, kept)));
                Vec::new()
            }
            Event::InitDone => {
                self.listed = true;
                let (objects, notes) = self.listing.take().unwrap_or_default();
                self.notes = notes;
                let mut before = std::mem::replace(&mut self.objects, objects);
                let now = self.objects.iter().filter_map(|(name, now)| {
                    let old = before.remove(name);
                    (old.as_ref() != Some(now)).then(|| (name.clone(), old, Some(now.clone())))
                });
                let mut changes: Vec<_> = now.collect();
                changes.extend(before.into_iter().map(|(name, gone)| (name, Some(gone), None)));
                changes
            }
            Event::Apply(Object { name, uid, projected }) => {
                let (kept, note) = settled(projected, self.objects.get(&name));
                match note {
                    Some(text) => drop(self.notes.insert(name.clone(), Note { uid, text })),
                    None => drop(self.notes.remove(&name)),
                }
                let before = match &kept {
                    Some(kept) => self.objects.insert(name.clone(), kept.clone()),
                    None => self.objects.remove(&name),
                };
                if before == kept { Vec::new() } else { vec![(name, before, kept)] }
            }
            Event::Delete(Object { name, .. }) => {
                self.notes.remove(&name);
                let before = self.objects.remove(&name);
                before.map(|before| (name, Some(before), None)).into_iter().collect()
            }
        }
    }
}

/// An object's projection and its warnings. An unusable object keeps its last valid state.
fn settled<P: Clone>(projected: Projected<P>, before: Option<&P>) -> (Option<P>, Option<String>) {
    let Projected { kept, mut odd } = projected;
    let kept = kept.unwrap_or_else(|wrong| {
        let effect = if before.is_some() { "its last valid state remains in effect" } else { "the object is ignored" };
        odd.insert(0, format!("{wrong}; {effect}"));
        before.cloned()
    });
    (kept, (!odd.is_empty()).then(|| odd.join("\n")))
}

/// What is watched besides services.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Watched {
    pub pods: bool,
    pub gateways: bool,
}

/// The state of all watched kinds, and the changes that have not been joined yet.
#[derive(Debug)]
pub(super) struct State {
    name: String,
    watched: Watched,
    services: Kept<ServiceObject>,
    slices: Kept<SliceObject>,
    nodes: Kept<ZoneName>,
    /// The cluster's zones in the topology. Empty if they are unknown.
    zones: Vec<ZoneName>,
    /// A warning for each Node outside those zones.
    misplaced: BTreeMap<Name, String>,
    pods: Kept<Settings>,
    gateways: Gateways,
    around: Surroundings,
    slices_of: HashMap<ServiceId, BTreeSet<Name>>,
    strays: Strays,
    /// The time of the last update from any watch.
    heard: Timestamp,
    /// The time of the last response for each kind, or of the first failure if there has been no response.
    answered: BTreeMap<Kind, Timestamp>,
    failures: BTreeMap<Kind, Failure>,
    synced: bool,
    stale: BTreeSet<ServiceId>,
    details: Arc<Details>,
    /// See [`State::take_addressing`].
    addressing: BTreeMap<ServiceId, ServiceAddressing>,
    gateways_synced: bool,
    /// Whether the gateway inputs have changed since they were last published.
    gateways_changed: bool,
    #[cfg(test)]
    shown: LocalServices,
}

impl State {
    pub(super) fn new(name: String, watched: Watched) -> Self {
        Self {
            name,
            watched,
            services: Kept::default(),
            slices: Kept::default(),
            nodes: Kept::default(),
            zones: Vec::new(),
            misplaced: BTreeMap::new(),
            pods: Kept::default(),
            gateways: Gateways::default(),
            around: Surroundings::default(),
            slices_of: HashMap::new(),
            strays: Strays::default(),
            heard: Timestamp::UNIX_EPOCH,
            answered: BTreeMap::new(),
            failures: BTreeMap::new(),
            synced: false,
            stale: BTreeSet::new(),
            details: Arc::default(),
            addressing: BTreeMap::new(),
            gateways_synced: false,
            gateways_changed: false,
            #[cfg(test)]
            shown: LocalServices::default(),
        }
    }

    /// Applies a watch event, and returns the messages to log.
    pub(super) fn take(&mut self, update: Update, now: Timestamp) -> Vec<String> {
        let kind = update.kind();
        self.heard = now;
        if let Update::Failed(_, failure) = update {
            return self.fail(kind, failure, now);
        }
        // `Init` precedes the list request. Every other event shows that the API server responded.
        let mut log_lines = Vec::new();
        if !update.is_question() {
            self.answered.insert(kind, now);
            if self.failures.remove(&kind).is_some() {
                log_lines.push(format!("{}: the watch of {} has recovered", self.name, kind.resource()));
            }
        }
        match update {
            Update::Service(event) => {
                for (_, old, new) in self.services.take(event) {
                    let http2 = |service: &Option<ServiceObject>| {
                        service.as_ref().map_or_else(Vec::new, |service| service.cleartext_http2.clone())
                    };
                    self.gateways_changed |= http2(&old) != http2(&new) || self.gateways.has_tls_policies();
                    self.stale.extend(new.or(old).map(|service| service.joined.id));
                }
            }
            Update::Slice(event) => {
                for (name, old, new) in self.slices.take(event) {
                    self.move_slice(&name, old, new);
                }
            }
            Update::Node(event) => {
                let changes = self.nodes.take(event);
                if !changes.is_empty() {
                    // Node changes are rare, and most slices specify their zones.
                    self.stale.extend(self.slices_of.keys().cloned());
                }
                for (name, _, zone) in changes {
                    match zone.as_ref().and_then(|zone| self.misplaced(zone)) {
                        Some(text) => drop(self.misplaced.insert(name.clone(), text)),
                        None => drop(self.misplaced.remove(&name)),
                    }
                    match zone {
                        Some(zone) => drop(self.around.nodes.insert(name.name.into(), zone)),
                        None => drop(self.around.nodes.remove(&*name.name)),
                    }
                }
            }
            Update::Pod(event) => {
                let changes = self.pods.take(event);
                self.mark_services_of(&changes);
                for (pod, _, settings) in changes {
                    let key = (pod.namespace.into(), pod.name.into());
                    match settings {
                        Some(settings) => drop(self.around.pods.insert(key, settings)),
                        None => drop(self.around.pods.remove(&key)),
                    }
                }
            }
            Update::Gateways(seen) => self.gateways_changed |= self.gateways.take(seen),
            Update::Failed(..) | Update::Answered(_) => {}
        }
        self.settle();
        log_lines
    }

    fn move_slice(&mut self, name: &Name, old: Option<SliceObject>, new: Option<SliceObject>) {
        self.strays.remove(name);
        let (old, new) = (old.map(|slice| slice.joined.service), new.map(|slice| slice.joined.service));
        if let Some(old) = old.filter(|old| Some(old) != new.as_ref()) {
            if let Some(slices) = self.slices_of.get_mut(&old) {
                slices.remove(name);
                if slices.is_empty() {
                    self.slices_of.remove(&old);
                }
            }
            self.stale.insert(old);
        }
        if let Some(new) = new {
            self.slices_of.entry(new.clone()).or_default().insert(name.clone());
            self.stale.insert(new);
        }
    }

    /// Marks the services of these Pods as stale. It makes one pass, because a listing changes many Pods at once.
    fn mark_services_of(&mut self, changes: &[Change<Settings>]) {
        if changes.is_empty() {
            return;
        }
        let mut pods: HashMap<&str, HashSet<&str>> = HashMap::new();
        for (pod, ..) in changes {
            pods.entry(&pod.namespace).or_default().insert(&pod.name);
        }
        let concerned = self.slices.objects.values().map(|slice| &slice.joined).filter(|slice| {
            pods.get(slice.service.namespace()).is_some_and(|pods| {
                let mut behind = slice.endpoints.iter().filter_map(|endpoint| endpoint.pod.as_deref());
                behind.any(|pod| pods.contains(pod))
            })
        });
        self.stale.extend(concerned.map(|slice| slice.service.clone()));
    }

    fn fail(&mut self, kind: Kind, failure: Failure, now: Timestamp) -> Vec<String> {
        if self.is_answer(kind, &failure) {
            self.answered.insert(kind, now);
        } else {
            self.answered.entry(kind).or_insert(now);
        }
        let news = self.failures.insert(kind, failure.clone()).is_none_or(|before| before != failure);
        self.settle();
        let never_there = failure == Failure::Missing && !self.listed(kind);
        if news && !never_there { vec![format!("{}: {}", self.name, spoken(kind, &failure))] } else { Vec::new() }
    }

    /// Whether a failure is conclusive: the kind was never listed, and is forbidden or not installed. After any other
    /// failure, the last known state remains in effect and ages.
    fn is_answer(&self, kind: Kind, failure: &Failure) -> bool {
        !self.listed(kind) && matches!(failure, Failure::Forbidden(_) | Failure::Missing)
    }

    /// Updates the cluster's zones from the topology. `None` means that the cluster is not in the topology.
    pub(super) fn set_cluster(&mut self, cluster: Option<&Cluster>) {
        self.zones = cluster.map_or_else(Vec::new, |cluster| cluster.zones.clone());
        let nodes = self.nodes.objects.iter();
        self.misplaced = nodes.filter_map(|(name, zone)| Some((name.clone(), self.misplaced(zone)?))).collect();
    }

    pub(super) fn node_zones(&self) -> &std::collections::HashMap<String, ZoneName> {
        &self.around.nodes
    }

    /// The warning for a Node in `zone`, if the topology does not list that zone for the cluster.
    fn misplaced(&self, zone: &ZoneName) -> Option<String> {
        let wrong = || {
            let known: Vec<_> = self.zones.iter().map(ZoneName::as_str).collect();
            format!(
                "the topology has no zone {zone} in this cluster, only {}: Pods and clients there are treated as \
                 having no zone; add it to the topology",
                known.join(", ")
            )
        };
        (!self.zones.is_empty() && !self.zones.contains(zone)).then(wrong)
    }

    fn listed(&self, kind: Kind) -> bool {
        match kind {
            Kind::Service => self.services.listed,
            Kind::EndpointSlice => self.slices.listed,
            Kind::Node => self.nodes.listed,
            Kind::Pod => self.pods.listed || !self.watched.pods,
            of_gateways => self.gateways.listed(of_gateways),
        }
    }

    /// Sets `synced` once each kind is listed, or is optional and forbidden by RBAC. The flag is never cleared. The
    /// gateway inputs have a separate flag.
    fn settle(&mut self) {
        let failure = |kind| self.failures.get(&kind);
        let forbidden = |kind| matches!(failure(kind), Some(Failure::Forbidden(_)));
        let known = |kind: Kind| self.listed(kind) || (!kind.is_needed() && forbidden(kind));
        let synced = [Kind::Service, Kind::EndpointSlice, Kind::Node, Kind::Pod].into_iter().all(known);
        let absent = |kind: Kind| failure(kind) == Some(&Failure::Missing);
        // Forbidden routes of Services are skipped, unless gateways are enabled, which wait for them.
        let allowed = |kind: Kind| self.watched.gateways || !forbidden(kind);
        let of_services = gateways::OF_SERVICES.into_iter().all(|kind| known(kind) || absent(kind) || !allowed(kind));
        let of_gateways = gateways::OF_GATEWAYS.into_iter().all(|kind| known(kind) || absent(kind));
        let ready = self.services.listed && of_services && (of_gateways || !self.watched.gateways);
        if synced && !self.synced {
            self.synced = true;
            Arc::make_mut(&mut self.details).synced = true;
        }
        if ready && !self.gateways_synced {
            (self.gateways_synced, self.gateways_changed) = (true, true);
        }
    }

    /// The gateway inputs, if they have changed since the last call.
    pub(super) fn gateways(&mut self) -> Option<Snapshot> {
        if !self.gateways_synced || !std::mem::take(&mut self.gateways_changed) {
            return None;
        }
        let services = self.services.objects.iter();
        let mut snapshot = self.gateways.snapshot(services.map(|(name, it)| (name, it.cleartext_http2.as_slice())));
        snapshot.resolve_ports(|service| {
            let name = Name { namespace: Box::from(&*service.namespace), name: Box::from(&*service.name) };
            Some(&self.services.objects.get(&name)?.joined.ports[..])
        });
        Some(snapshot)
    }

    /// The details of the services as of the last call of [`State::show`].
    pub(super) fn details(&self) -> Arc<Details> {
        self.details.clone()
    }

    /// The addressing of the services that [`State::show`] has joined since the last call.
    pub(super) fn take_addressing(&mut self) -> BTreeMap<ServiceId, ServiceAddressing> {
        std::mem::take(&mut self.addressing)
    }

    /// Updates `shown`, and returns the services that changed.
    pub(super) fn show(&mut self, shown: &mut LocalServices) -> Selection<ServiceId> {
        let mut changed = Selection::default();
        // Until the first listings are complete, a service may be only partly known.
        if !self.synced {
            return changed;
        }
        if !std::mem::replace(&mut shown.synced, true) {
            changed = Selection::all();
        }
        for id in std::mem::take(&mut self.stale) {
            let name = Name { namespace: id.namespace().into(), name: id.name().into() };
            let slices = self.slices_of.get(&id).into_iter().flatten();
            let slices: Vec<_> = slices.filter_map(|slice| self.slices.objects.get_key_value(slice)).collect();
            let of_service: Vec<_> = slices.iter().map(|(_, slice)| &slice.joined).collect();
            let service = self.services.objects.get(&name).map(|service| &service.joined);
            let details = service.and_then(|service| details::of(service, &of_service)).map(Arc::new);
            if self.details.services.get(&id) != details.as_ref() {
                let all = &mut Arc::make_mut(&mut self.details).services;
                all.remove(&id);
                all.extend(details.map(|details| (id.clone(), details)));
            }
            let service = service.filter(|service| !service.unapplied.alias);
            // A slice without ports is never a stray: its Service may be headless without ports, and so not kept.
            let callable = slices.iter().copied().filter(|(_, slice)| !slice.joined.ports.is_empty());
            self.strays.look(service.is_some(), &id, callable, self.heard);
            let addressing = service.map(|service| self.around.addressing(service, &of_service));
            self.addressing.insert(id.clone(), addressing.unwrap_or_default());
            let joined = service.map(|service| self.around.local_service(service, &of_service));
            if joined.as_ref() != shown.services.get(&id).map(Arc::as_ref) {
                put(&mut shown.services, id.clone(), joined.map(Arc::new));
                changed.insert(id);
            }
        }
        changed
    }

    pub(super) fn status(&self) -> SourceStatus {
        // A kind that was never installed is not an error.
        let failures = self.failures.iter().filter(|(kind, it)| **it != Failure::Missing || self.listed(**kind));
        let errors = failures.map(|(kind, failure)| (kind.resource().to_owned(), spoken(*kind, failure)));
        let silent = self.failures.iter().filter(|(kind, failure)| !self.is_answer(**kind, failure));
        let warning = |(kind, name, note): Noted<'_>| (format!("{} {name}", kind.type_().1), note.text.clone());
        let misplaced = self.misplaced.iter().map(|(name, text)| (format!("Node {name}"), text.clone()));
        SourceStatus {
            source: self.name.clone(),
            synced: self.synced,
            silent_since: silent.filter_map(|(kind, _)| self.answered.get(kind)).min().copied(),
            errors: errors.collect(),
            warnings: self.noted().map(warning).chain(misplaced).collect(),
        }
    }

    /// The problems to report as Kubernetes Events.
    pub(super) fn notes(&self) -> Notes {
        let reference = |kind: Kind, name: &Name, uid: Option<&str>| {
            let (api_version, kind) = kind.type_();
            ObjectReference {
                api_version: Some(api_version.to_owned()),
                kind: Some(kind.to_owned()),
                namespace: (!name.namespace.is_empty()).then(|| name.namespace.to_string()),
                name: Some(name.name.to_string()),
                uid: uid.map(str::to_owned),
                ..ObjectReference::default()
            }
        };
        let note = |(kind, name, note): Noted<'_>| (reference(kind, name, note.uid.as_deref()), note.text.clone());
        // `kubectl describe` finds a Node's Events by using its name as the UID.
        let misplaced = self.misplaced.iter();
        let misplaced = misplaced.map(|(name, text)| (reference(Kind::Node, name, Some(&name.name)), text.clone()));
        let forbidden = self.failures.iter().filter(|(_, failure)| matches!(failure, Failure::Forbidden(_)));
        let forbidden = forbidden.map(|(kind, failure)| (kind.resource().to_owned(), spoken(*kind, failure)));
        Notes { objects: misplaced.chain(self.noted().map(note)).collect(), forbidden: forbidden.collect() }
    }

    fn noted(&self) -> impl Iterator<Item = Noted<'_>> {
        let of = |kind, notes| -> (Kind, &BTreeMap<Name, Note>) { (kind, notes) };
        let all = [
            of(Kind::Service, &self.services.notes),
            of(Kind::EndpointSlice, &self.slices.notes),
            of(Kind::Node, &self.nodes.notes),
            of(Kind::Pod, &self.pods.notes),
        ];
        let of_services = all.into_iter();
        let of_services =
            of_services.flat_map(|(kind, notes)| notes.iter().map(move |(name, note)| (kind, name, note)));
        of_services.chain(self.strays.noted(self.heard)).chain(self.gateways.noted())
    }
}

impl Update {
    fn kind(&self) -> Kind {
        match self {
            Self::Service(_) => Kind::Service,
            Self::Slice(_) => Kind::EndpointSlice,
            Self::Node(_) => Kind::Node,
            Self::Pod(_) => Kind::Pod,
            Self::Gateways(seen) => seen.kind(),
            Self::Failed(kind, _) | Self::Answered(kind) => *kind,
        }
    }

    fn is_question(&self) -> bool {
        match self {
            Self::Gateways(seen) => seen.is_question(),
            other => matches!(
                other,
                Self::Service(Event::Init)
                    | Self::Slice(Event::Init)
                    | Self::Node(Event::Init)
                    | Self::Pod(Event::Init)
            ),
        }
    }
}

fn spoken(kind: Kind, failure: &Failure) -> String {
    let resource = kind.resource();
    match failure {
        Failure::Forbidden(why) => format!("{resource} are forbidden: allow get, list and watch in RBAC ({why})"),
        Failure::Missing => {
            format!("{resource} are no longer served by the API server; the last known state remains in effect")
        }
        Failure::Refused(why) => format!("cannot watch {resource}: the API server returned {why}"),
        Failure::Unreachable(why) => format!("cannot watch {resource}: {why}"),
    }
}

#[cfg(test)]
mod tests;
