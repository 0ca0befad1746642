//! The ACK state of one resource type: what a client was sent, and what it ACKed or NACKed. Both protocol variants use
//! it, and it is independent of their message formats.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use tokio::time::Instant;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::holding::{Holding, SyncState};
use super::nack::{self, mentions};
use super::{Standing, number_of};
use crate::resources::{Encoded, Kind, Version};

/// Unanswered responses that are remembered; older ones count as never answered.
const UNANSWERED: usize = 16;

/// The ACK state of one type on one stream.
#[derive(Debug, Default)]
pub(in crate::xds) struct AckState {
    /// Boxed: most subscriptions have one name, and a node of the map has room for eleven.
    entries: BTreeMap<Arc<str>, Box<Entry>>,
    /// Names that may differ from what was sent.
    dirty: BTreeSet<Arc<str>>,
    /// Names to send even if they do not differ.
    again: BTreeSet<Arc<str>>,
    /// Names in NACKed responses. The client's state for them is unknown, so the next response includes them all.
    doubtful: BTreeSet<Arc<str>>,
    unanswered: VecDeque<Sent>,
    /// The number of the last response; 0: there was none.
    last: u64,
    /// The sum of the [`mark`]s of held resources. It is updated incrementally, in constant time per change.
    content: u64,
    sent: Option<Version>,
    accepted: Option<Version>,
    /// Names with a NACKed version, current or not. Usually empty.
    nacked: BTreeSet<Arc<str>>,
}

/// The current state of a subscribed resource.
#[derive(Debug, Clone, PartialEq)]
pub(in crate::xds) enum Current {
    Unknown,
    Absent,
    Present(Encoded),
}

/// The state of a subscribed name.
#[derive(Debug)]
struct Entry {
    current: Current,
    /// The value of `current` when it was last considered for sending.
    considered: Considered,
    /// What the client holds if it accepted everything that was sent.
    held: Option<Encoded>,
    /// The content that the client last ACKed.
    accepted: Option<Encoded>,
    /// When the client ACKed that content, if on this stream.
    accepted_at: Option<Instant>,
    /// The last NACKed version, kept after a change because it may become current again. Boxed because it is rare.
    rejected: Option<Box<Rejected>>,
    /// What the client holds from an earlier stream, if anything.
    before: Before,
    /// Whether the client may hold content not ACKed here: from an earlier stream, or from a partly NACKed response.
    unacknowledged: bool,
    /// The last response number before this subscription. ACKs and NACKs up to it do not apply to this entry.
    since: u64,
    /// Whether the client subscribed by name, and not only by wildcard.
    named: bool,
    /// Whether the entry remains only until its removal is sent.
    leaving: bool,
}

/// A NACKed version of a resource.
#[derive(Debug)]
struct Rejected {
    version: Version,
    /// The number of the response that carried it.
    number: u64,
    reason: Arc<str>,
}

/// What a client holds from before the stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::xds) enum Before {
    Nothing,
    /// The client may hold an unknown version.
    Something,
    /// The client reported that it holds this version.
    Version(Version),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Considered {
    Never,
    Absent,
    Present(Version),
}

#[derive(Debug)]
struct Sent {
    number: u64,
    version: Version,
    /// Includes resources that were unsubscribed since, because they can still cause a NACK.
    resources: Vec<Encoded>,
}

/// A change to send: a name's new content, or `None` for its removal.
#[derive(Debug)]
pub(in crate::xds) struct Due {
    pub(in crate::xds) name: Arc<str>,
    pub(in crate::xds) now: Option<Encoded>,
}

/// Which response an ACK or NACK refers to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::xds) enum Answered {
    /// The latest response.
    Last,
    /// An earlier response.
    Earlier,
}

impl Entry {
    fn new(named: bool, before: Before, since: u64) -> Self {
        Self {
            current: Current::Unknown,
            considered: Considered::Never,
            held: None,
            accepted: None,
            accepted_at: None,
            rejected: None,
            before,
            unacknowledged: before != Before::Nothing,
            since,
            named,
            leaving: false,
        }
    }

    /// `None` while the resource is unknown, which never triggers a response.
    fn known(&self) -> Option<Considered> {
        match &self.current {
            Current::Unknown => None,
            Current::Absent => Some(Considered::Absent),
            Current::Present(encoded) => Some(Considered::Present(encoded.version())),
        }
    }

    /// Whether a response may be due: the resource changed, or was rolled back for a NACK that did not concern it.
    fn differs(&self) -> bool {
        self.known().is_some_and(|known| known != self.considered || self.wanted() != self.held.as_ref())
    }

    /// What the client should hold. If it NACKed the current content, this is the last ACKed content.
    fn wanted(&self) -> Option<&Encoded> {
        match &self.current {
            Current::Unknown => self.held.as_ref(),
            Current::Absent => None,
            Current::Present(_) if self.is_nacked() => self.accepted.as_ref(),
            Current::Present(encoded) => Some(encoded),
        }
    }

    /// The NACK of the current content, if any.
    fn nack(&self) -> Option<&Rejected> {
        let Current::Present(encoded) = &self.current else { return None };
        self.rejected.as_deref().filter(|rejected| rejected.version == encoded.version())
    }

    fn is_nacked(&self) -> bool {
        self.nack().is_some()
    }

    /// The content to include in a full-state response, where omitting a resource deletes it.
    fn in_whole(&self) -> Option<&Encoded> {
        match &self.current {
            // The server lacks the client's copy. Resend the NACKed content: the client rejects it and keeps that copy.
            Current::Present(encoded) if self.unacknowledged && self.is_nacked() => Some(encoded),
            _ => self.held.as_ref(),
        }
    }

    fn holding(&self, name: &Arc<str>) -> Holding {
        let absence_sent = self.considered == Considered::Absent && self.held.is_none();
        let wanted = self.wanted().map(Encoded::version);
        let has_it = wanted.is_some() && wanted == self.accepted.as_ref().map(Encoded::version);
        let state = match &self.current {
            _ if self.is_nacked() => SyncState::Nacked,
            Current::Absent if absence_sent => SyncState::Synced,
            Current::Present(_) | Current::Unknown if has_it => SyncState::Synced,
            _ if self.holds_something() => SyncState::Stale,
            _ => SyncState::NotSent,
        };
        let refused = match &self.current {
            Current::Present(encoded) if self.is_nacked() => Some(encoded.clone()),
            _ => None,
        };
        Holding {
            name: name.clone(),
            state,
            accepted: self.accepted.clone().filter(|_| !absence_sent),
            accepted_at: self.accepted_at.filter(|_| !absence_sent),
            refused,
            absent: self.current == Current::Absent,
        }
    }

    fn holds_something(&self) -> bool {
        self.held.is_some() || self.before != Before::Nothing
    }

    /// Sets the content that the client is assumed to hold, and updates the `content` sum.
    fn hold(&mut self, encoded: Option<Encoded>, content: &mut u64) {
        *content = content.wrapping_sub(self.held.as_ref().map_or(0, mark));
        self.held = encoded;
        *content = content.wrapping_add(self.held.as_ref().map_or(0, mark));
    }
}

fn mark(encoded: &Encoded) -> u64 {
    xxh3_64_with_seed(encoded.name().as_bytes(), encoded.version().0)
}

impl AckState {
    /// The subscribed names, sorted.
    pub(in crate::xds) fn names(&self) -> impl Iterator<Item = &Arc<str>> {
        self.entries.iter().filter(|(_, entry)| !entry.leaving).map(|(name, _)| name)
    }

    /// The client's state for each subscribed name, sorted by name.
    pub(in crate::xds) fn holdings(&self) -> impl Iterator<Item = Holding> {
        self.entries.iter().filter(|(_, entry)| !entry.leaving).map(|(name, entry)| entry.holding(name))
    }

    /// The explicitly subscribed names, sorted.
    pub(in crate::xds) fn named(&self) -> impl Iterator<Item = &Arc<str>> {
        self.entries.iter().filter(|(_, entry)| entry.named).map(|(name, _)| name)
    }

    /// Whether the client subscribed to `name` explicitly.
    pub(in crate::xds) fn is_named(&self, name: &str) -> bool {
        self.entries.get(name).is_some_and(|entry| entry.named)
    }

    /// Starts tracking `name`. Returns whether it was not subscribed before.
    pub(in crate::xds) fn follow(&mut self, name: &Arc<str>, named: bool, before: Before) -> bool {
        let Some(entry) = self.entries.get_mut(name) else {
            self.entries.insert(name.clone(), Box::new(Entry::new(named, before, self.last)));
            return true;
        };
        entry.named |= named;
        // Tracked but not sent yet: record that the client holds it, so that a removal is sent if needed.
        if before != Before::Nothing && entry.considered == Considered::Never && entry.before == Before::Nothing {
            entry.before = before;
            entry.unacknowledged = true;
        }
        if entry.leaving {
            entry.leaving = false;
            entry.current = Current::Unknown;
            // The client may have dropped the resource meanwhile, so the version that it reported is unreliable.
            if entry.before != Before::Nothing {
                entry.before = Before::Something;
            }
            self.dirty.remove(name);
            return true;
        }
        false
    }

    /// Stops tracking `name` without sending a removal, because the client drops the resource itself.
    pub(in crate::xds) fn forget(&mut self, name: &str) {
        if let Some((name, mut entry)) = self.entries.remove_entry(name) {
            entry.hold(None, &mut self.content);
            self.dirty.remove(&name);
            self.again.remove(&name);
            self.doubtful.remove(&name);
            self.nacked.remove(&name);
        }
    }

    /// The resources in unanswered responses, each with its entry unless it was unsubscribed since.
    fn under_way(&self) -> impl Iterator<Item = (&Encoded, Option<&Entry>)> {
        self.unanswered.iter().flat_map(move |sent| {
            sent.resources.iter().map(move |encoded| {
                let entry = self.entries.get(encoded.name()).filter(|entry| entry.since < sent.number);
                (encoded, entry.map(|entry| &**entry))
            })
        })
    }

    /// The names in unanswered responses that were unsubscribed since.
    pub(in crate::xds) fn given_up_under_way(&self) -> BTreeSet<Arc<str>> {
        let given_up = self.under_way().filter(|(_, entry)| entry.is_none());
        given_up.map(|(encoded, _)| encoded.name().clone()).collect()
    }

    /// The endpoint assignment names of the clusters in unanswered responses.
    pub(in crate::xds) fn assignments_under_way(&self) -> BTreeSet<Arc<str>> {
        self.under_way().map(|(cluster, _)| cluster.assignment().clone()).collect()
    }

    /// Schedules the removal of `name`, after which it is not tracked. If the client holds nothing of it, no removal is
    /// sent unless the client `waits` for one.
    pub(in crate::xds) fn leave(&mut self, name: &Arc<str>, waits: bool) {
        let Some(entry) = self.entries.get_mut(name) else { return };
        if !waits && !entry.holds_something() {
            return self.forget(name);
        }
        entry.named = false;
        entry.leaving = true;
        entry.current = Current::Absent;
        entry.considered = Considered::Never;
        self.dirty.insert(name.clone());
    }

    /// Marks `name` as subscribed only by the wildcard.
    pub(in crate::xds) fn unname(&mut self, name: &str) {
        if let Some(entry) = self.entries.get_mut(name) {
            entry.named = false;
        }
    }

    /// Schedules `name` to be sent as if it were newly subscribed.
    pub(in crate::xds) fn repeat(&mut self, name: &Arc<str>) {
        let Some(entry) = self.entries.get_mut(name) else { return };
        // The client may still receive it from an in-flight response.
        entry.before = if entry.holds_something() { Before::Something } else { Before::Nothing };
        entry.hold(None, &mut self.content);
        entry.considered = Considered::Never;
        if entry.differs() {
            self.dirty.insert(name.clone());
        }
    }

    /// Sets the current state of `name`.
    pub(in crate::xds) fn update(&mut self, name: &str, current: Current) {
        // Reuse the entry's key, so that the name is allocated only once.
        let Some(name) = self.entries.get_key_value(name).map(|(name, _)| name.clone()) else { return };
        let Some(entry) = self.entries.get_mut(&name).filter(|entry| !entry.leaving) else { return };
        entry.current = current;
        if entry.differs() {
            self.dirty.insert(name);
        } else {
            self.dirty.remove(&name);
        }
    }

    /// Whether the client holds something of `name`, from this stream or from one before.
    pub(in crate::xds) fn holds(&self, name: &str) -> bool {
        self.entries.get(name).is_some_and(|entry| entry.holds_something())
    }

    /// Whether the state of `name` was sent to the client, even if that state is absence.
    pub(in crate::xds) fn was_sent(&self, name: &str) -> bool {
        self.entries.get(name).is_some_and(|entry| entry.considered != Considered::Never)
    }

    /// The resources in unanswered responses that still exist and are subscribed only by the wildcard.
    pub(in crate::xds) fn offered(&self) -> impl Iterator<Item = &Encoded> {
        self.under_way().filter_map(|(encoded, entry)| {
            let entry = entry?;
            (!entry.named && matches!(entry.current, Current::Present(_))).then_some(encoded)
        })
    }

    pub(in crate::xds) fn is_dirty(&self) -> bool {
        !self.dirty.is_empty() || !self.again.is_empty()
    }

    /// What the client holds and what it is due, for each resource that is to be replaced.
    pub(in crate::xds) fn replacements(&self) -> impl Iterator<Item = (&Encoded, &Encoded)> {
        let entries = self.dirty.iter().filter_map(|name| self.entries.get(name));
        entries.filter_map(|entry| entry.held.as_ref().zip(entry.wanted()))
    }

    /// Whether `name` is subscribed, and the client has no endpoints for it even after the next response.
    pub(in crate::xds) fn lacks_endpoints(&self, name: &str) -> bool {
        self.entries.get(name).is_some_and(|entry| entry.wanted().is_none_or(Encoded::has_no_endpoints))
    }

    /// Whether all that is due is new weights for endpoints that the client holds.
    pub(in crate::xds) fn has_only_new_weights(&self) -> bool {
        let is_reweighted =
            |entry: &Entry| entry.wanted().zip(entry.held.as_ref()).is_some_and(|(new, old)| new.has_endpoints_of(old));
        self.again.is_empty()
            && self.doubtful.is_empty()
            && self.dirty.iter().all(|name| self.entries.get(name).is_some_and(|entry| is_reweighted(entry)))
    }

    /// When the client last ACKed new content.
    pub(in crate::xds) fn accepted_at(&self) -> Option<Instant> {
        self.entries.values().filter_map(|entry| entry.accepted_at).max()
    }

    /// Whether some response is not answered yet.
    pub(in crate::xds) fn awaits_answer(&self) -> bool {
        !self.unanswered.is_empty()
    }

    /// Whether any subscribed resource is unknown. The client keeps using its own copy of such a resource.
    pub(in crate::xds) fn awaits_news(&self) -> bool {
        self.entries.values().any(|entry| entry.current == Current::Unknown)
    }

    /// Whether any resource that is subscribed only by the wildcard is still unknown.
    pub(in crate::xds) fn awaits_members(&self) -> bool {
        self.entries.values().any(|entry| !entry.named && entry.current == Current::Unknown)
    }

    /// Whether a full-state response would omit, and so delete, an unknown resource that the client may hold.
    pub(in crate::xds) fn must_wait(&self) -> bool {
        self.entries
            .values()
            .any(|entry| entry.before != Before::Nothing && entry.held.is_none() && entry.current == Current::Unknown)
    }

    /// Schedules the subscribed `names` to be resent, even if the client holds them from an earlier stream.
    pub(in crate::xds) fn send_again(&mut self, names: impl IntoIterator<Item = Arc<str>>) {
        for name in names {
            let Some(entry) = self.entries.get_mut(&name) else { continue };
            if let Before::Version(_) = entry.before {
                entry.before = Before::Something;
            }
            self.again.insert(name);
        }
    }

    /// Takes the changes to send, sorted by name, and records them as held. With `keep_absent`, removals of resources
    /// that the client holds are deferred.
    pub(in crate::xds) fn take_due(&mut self, keep_absent: bool) -> Vec<Due> {
        let mut due = Vec::new();
        let mut resumed = false;
        for name in std::mem::take(&mut self.dirty) {
            let Some(entry) = self.entries.get_mut(&name) else { continue };
            if keep_absent && entry.holds_something() && entry.current == Current::Absent {
                self.dirty.insert(name);
                continue;
            }
            // The client deletes an absent resource.
            entry.unacknowledged &= entry.current != Current::Absent;
            let first = entry.considered == Considered::Never;
            entry.considered = entry.known().unwrap_or(entry.considered);
            let now = entry.wanted().cloned();
            let before = std::mem::replace(&mut entry.before, Before::Nothing);
            let has_it = match (&now, before) {
                (Some(now), Before::Version(version)) => now.version() == version,
                _ => false,
            };
            if has_it {
                entry.accepted.clone_from(&now);
                resumed = true;
            }
            // A return to the held or the NACKed content needs no response, unless the client's state is uncertain.
            let gone = entry.current == Current::Absent && before != Before::Nothing;
            let in_doubt = gone || self.doubtful.contains(&name);
            let must_send = !has_it && (first || in_doubt || now != entry.held);
            if !must_send && now.is_none() {
                entry.before = before;
            }
            entry.hold(now.clone(), &mut self.content);
            if entry.leaving {
                self.entries.remove(&name);
                self.nacked.remove(&name);
            }
            if must_send {
                self.again.remove(&name);
                due.push(Due { name, now });
            }
        }
        // The client accepted all of this on an earlier stream, so there will be no response for it to ACK.
        if resumed && due.is_empty() && self.last == 0 {
            self.sent = Some(Version(self.content));
            self.accepted = self.sent;
        }
        due
    }

    /// Takes the held content of the names to resend, except those that `take_due` returned.
    pub(in crate::xds) fn take_again(&mut self) -> Vec<Encoded> {
        let names = std::mem::take(&mut self.again);
        names.iter().filter_map(|name| self.entries.get(name)?.held.clone()).collect()
    }

    /// Takes the held content of the names that a NACK left uncertain. `None` if there are no such names.
    pub(in crate::xds) fn take_doubtful(&mut self) -> Option<Vec<Encoded>> {
        let names = std::mem::take(&mut self.doubtful);
        let held = || names.iter().filter_map(|name| self.entries.get(name)?.held.clone()).collect();
        (!names.is_empty()).then(held)
    }

    /// Everything that the client should hold, by name.
    pub(in crate::xds) fn held(&self) -> Vec<Encoded> {
        self.entries.values().filter_map(|entry| entry.held.clone()).collect()
    }

    /// The resources of a full-state response, sorted by name. The client deletes any that are omitted.
    pub(in crate::xds) fn whole(&self) -> Vec<Encoded> {
        self.entries.values().filter_map(|entry| entry.in_whole().cloned()).collect()
    }

    /// Records a response with `resources`. Returns its version and number.
    pub(in crate::xds) fn send(&mut self, resources: Vec<Encoded>) -> (Version, u64) {
        let version = Version(self.content);
        self.sent = Some(version);
        self.last += 1;
        if self.unanswered.len() == UNANSWERED {
            self.unanswered.pop_front();
        }
        self.unanswered.push_back(Sent { number: self.last, version, resources });
        (version, self.last)
    }

    pub(in crate::xds) fn has_responded(&self) -> bool {
        self.last > 0
    }

    /// The number of the response with this nonce, if there was such a response.
    pub(in crate::xds) fn issued(&self, kind: Kind, nonce: &str) -> Option<u64> {
        number_of(kind, nonce).filter(|number| (1..=self.last).contains(number))
    }

    /// Records the ACK or NACK of response `number`, which need not be the latest.
    pub(in crate::xds) fn answer(&mut self, number: u64, error: Option<&str>, now: Instant) -> Answered {
        if let Some(position) = self.unanswered.iter().position(|sent| sent.number == number) {
            let sent = self.unanswered.drain(..=position).next_back();
            if let Some(sent) = sent {
                match error {
                    None => self.accept(&sent, now),
                    Some(error) => self.reject(&sent, error),
                }
            }
            if self.unanswered.is_empty() {
                // Most streams are idle most of the time, and there are many.
                self.unanswered.shrink_to_fit();
            }
        }
        if number == self.last { Answered::Last } else { Answered::Earlier }
    }

    fn accept(&mut self, sent: &Sent, now: Instant) {
        for encoded in &sent.resources {
            let entry = self.entries.get_mut(encoded.name()).filter(|entry| entry.since < sent.number);
            let Some(entry) = entry else { continue };
            let version = encoded.version();
            if entry.rejected.as_ref().is_some_and(|rejected| rejected.version == version) {
                // The earlier NACK named no resource, and was caused by a different one.
                entry.rejected = None;
                self.nacked.remove(encoded.name());
            }
            if entry.accepted.as_ref().map(Encoded::version) != Some(version) {
                entry.accepted_at = Some(now);
            }
            entry.accepted = Some(encoded.clone());
            entry.unacknowledged = false;
            if entry.differs() {
                self.dirty.insert(encoded.name().clone());
            }
        }
        self.accepted = Some(sent.version);
    }

    fn reject(&mut self, sent: &Sent, error: &str) {
        let error = &error[..error.floor_char_boundary(nack::LONGEST)];
        let reason: Arc<str> = error.into();
        let is_new = |encoded: &Encoded| {
            let entry = self.entries.get(encoded.name()).filter(|entry| entry.since < sent.number);
            // A resource that was unsubscribed since may have caused the NACK.
            entry.is_none_or(|entry| entry.accepted.as_ref().map(Encoded::version) != Some(encoded.version()))
        };
        let mut blamed: Vec<bool> = sent.resources.iter().map(|encoded| mentions(error, encoded.name())).collect();
        if !blamed.contains(&true) {
            blamed = sent.resources.iter().map(is_new).collect();
        }
        // If nothing is named or new, blame all: endpoints that were ACKed before may not suit a changed cluster.
        let blames_none = !blamed.contains(&true);
        for (encoded, blamed) in sent.resources.iter().zip(blamed) {
            let entry = self.entries.get_mut(encoded.name()).filter(|entry| entry.since < sent.number);
            let Some(entry) = entry else { continue };
            self.doubtful.insert(encoded.name().clone());
            let version = encoded.version();
            if !blamed && !blames_none {
                // A client may accept the valid resources of a response that it NACKs.
                entry.unacknowledged = entry.accepted.as_ref().map(Encoded::version) != Some(version);
                continue;
            }
            entry.rejected = Some(Box::new(Rejected { version, number: sent.number, reason: reason.clone() }));
            self.nacked.insert(encoded.name().clone());
            if entry.held.as_ref().map(Encoded::version) == Some(version) {
                entry.hold(entry.accepted.clone(), &mut self.content);
                // The client may have accepted this resource from an earlier response that it NACKed for another.
                if entry.held.is_none() {
                    entry.before = Before::Something;
                }
            }
            if entry.differs() {
                self.dirty.insert(encoded.name().clone());
            }
        }
    }

    /// The status of the subscription.
    pub(in crate::xds) fn standing(&self) -> Standing {
        let nacks = self.nacked.iter().filter_map(|name| self.entries.get(name)?.nack());
        let last = nacks.max_by_key(|nack| nack.number);
        Standing {
            sent: self.sent,
            accepted: self.accepted,
            answered: !self.awaits_answer(),
            nack: last.map(|nack| nack.reason.clone()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_nack_is_kept_until_it_is_superseded_or_its_name_is_unsubscribed() {
        let name: Arc<str> = "a".into();
        let resources = vec![Encoded::new(Kind::Cds, name.clone(), b"1")];
        let ends: [fn(&mut AckState, &Arc<str>); 3] = [
            |acks, _| {
                acks.answer(2, None, Instant::now());
            },
            |acks, name| acks.forget(name),
            |acks, name| {
                acks.leave(name, true);
                acks.take_due(false);
            },
        ];
        for end in ends {
            let mut acks = AckState::default();
            acks.follow(&name, true, Before::Nothing);
            // Send the same content twice: the client may NACK one response and ACK the other.
            acks.send(resources.clone());
            acks.send(resources.clone());
            acks.answer(1, Some("no"), Instant::now());
            assert_eq!(acks.nacked, BTreeSet::from([name.clone()]));
            end(&mut acks, &name);
            assert_eq!(acks.nacked, BTreeSet::new());
        }
    }
}
