//! The policy state machine. Pure: the same committed commands give the same state on every member.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use jiff::Timestamp;
use portolan_topology::policy::{Extended, PolicyObject, PolicySet, StoredPolicy};
use serde::{Deserialize, Serialize};

use super::types::{Command, Outcome, PolicyChange};

/// The history keeps at most this many changes, and this many bytes of them as JSON. A typical change has under 1 KB.
const HISTORY_LIMIT: usize = 10_000;
const HISTORY_BYTES: usize = 16 << 20;

/// All policy objects, and their history.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Machine {
    set: Extended<PolicySet>,
    /// Shared, because the machine is copied for every write.
    history: VecDeque<Arc<Extended<Change>>>,
    /// The size of `history`, once it has been measured.
    #[serde(skip)]
    history_bytes: Option<usize>,
}

impl PartialEq for Machine {
    fn eq(&self, other: &Self) -> bool {
        (&self.set, &self.history) == (&other.set, &other.history)
    }
}

/// An update that brings a copy of a machine up to date.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Update {
    /// The full state.
    Whole(Machine),
    /// The changes since the copy's revision.
    Since {
        /// The revision of the last change.
        revision: u64,
        /// The changes, oldest first.
        changes: Vec<Extended<Change>>,
        /// The current state of the changed objects; `None` if removed.
        objects: BTreeMap<String, Option<StoredPolicy>>,
    },
}

/// One change of one object, as the history keeps it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Change {
    /// Its revision; objects that one command changed share it.
    pub revision: u64,
    /// The object.
    pub key: String,
    /// The author.
    pub by: String,
    /// The time, by the clock of the replica that received the request.
    pub at: Timestamp,
    /// The new object; `None` if removed.
    pub object: Option<PolicyObject>,
}

impl Machine {
    /// A machine with these objects and this history, oldest change first.
    #[must_use]
    pub fn from_parts(set: PolicySet, history: Vec<Change>) -> Self {
        Self::from_extended_parts(set.into(), history.into_iter().map(Into::into).collect())
    }

    /// Like [`Self::from_parts`], with the extensions of the objects.
    #[must_use]
    pub fn from_extended_parts(set: Extended<PolicySet>, history: Vec<Extended<Change>>) -> Self {
        Self { set, history: history.into_iter().map(Arc::new).collect(), history_bytes: None }
    }

    /// All objects.
    #[must_use]
    pub fn set(&self) -> &PolicySet {
        &self.set
    }

    /// All objects, with their extensions.
    #[must_use]
    pub fn extended_set(&self) -> &Extended<PolicySet> {
        &self.set
    }

    /// The changes kept, oldest first.
    pub fn history(&self) -> impl DoubleEndedIterator<Item = &Change> {
        self.history.iter().map(|change| &change.base)
    }

    /// Like [`Self::history`], with the extension that each change wrote.
    pub fn extended_history(&self) -> impl DoubleEndedIterator<Item = &Extended<Change>> {
        self.history.iter().map(Arc::as_ref)
    }

    /// Applies a committed command, whole or not at all. `revision` is its log index.
    pub fn apply(&mut self, revision: u64, command: &Command) -> Outcome {
        self.apply_extended(revision, &command.clone().into())
    }

    pub(super) fn apply_extended(&mut self, revision: u64, command: &Extended<Command>) -> Outcome {
        if let Some(outcome) = self.extended_outcome_without_change(command) {
            return outcome;
        }
        match &command.change {
            PolicyChange::Apply(objects) => objects.iter().for_each(|object| self.put(revision, object, command)),
            PolicyChange::Delete(keys) => {
                for key in keys {
                    self.set.base.objects.remove(key);
                    self.remember(revision, key.clone(), None, command);
                }
            }
        }
        self.set.base.revision = revision;
        Outcome::Applied { revision }
    }

    /// The outcome of `command` if it would be rejected or change nothing. `None`: it would change something.
    #[must_use]
    pub fn outcome_without_change(&self, command: &Command) -> Option<Outcome> {
        self.extended_outcome_without_change(&command.clone().into())
    }

    /// Like [`Self::outcome_without_change`], for objects with extensions.
    #[must_use]
    pub fn extended_outcome_without_change(&self, command: &Extended<Command>) -> Option<Outcome> {
        for key in command.change.keys() {
            let stored = self.set.objects.get(&key);
            let found = stored.map_or(0, |stored| stored.revision);
            if let Some(stored) = stored
                && stored.owner != command.owner
                && !command.take_over
            {
                return Some(Outcome::Owned { key, owner: stored.owner.clone() });
            }
            if command.expected_revision.is_some_and(|expected| expected != found) {
                return Some(Outcome::Conflict { key, found });
            }
            if found == 0 && matches!(command.change, PolicyChange::Delete(_)) {
                return Some(Outcome::NotFound { key });
            }
        }
        let unchanged =
            matches!(&command.change, PolicyChange::Apply(objects) if objects.iter().all(|it| self.holds(it, command)));
        unchanged.then_some(Outcome::Unchanged { revision: self.set.revision })
    }

    /// The update that brings a copy at `revision` up to date.
    #[must_use]
    pub fn since(&self, revision: u64) -> Update {
        // A delta could miss changes that have already left the history.
        let remembered = self.history.front().is_some_and(|first| first.revision <= revision);
        if !remembered {
            return Update::Whole(self.clone());
        }
        let changes: Vec<_> = self.extended_history().filter(|change| change.revision > revision).cloned().collect();
        let now = |change: &Extended<Change>| (change.key.clone(), self.set.objects.get(&change.key).cloned());
        Update::Since { revision: self.set.revision, objects: changes.iter().map(now).collect(), changes }
    }

    /// Applies `update` to this copy. A delta that is not newer changes nothing.
    pub fn update(&mut self, update: Update) {
        let (revision, changes, objects) = match update {
            Update::Whole(machine) => {
                *self = machine;
                return;
            }
            Update::Since { revision, changes, objects } => (revision, changes, objects),
        };
        if revision <= self.set.revision {
            return;
        }
        let known = self.set.revision;
        changes.into_iter().filter(|change| change.revision > known).for_each(|change| self.keep(change));
        for (key, stored) in objects {
            match stored {
                Some(stored) => drop(self.set.base.objects.insert(key, stored)),
                None => drop(self.set.base.objects.remove(&key)),
            }
        }
        self.set.base.revision = revision;
    }

    fn holds(&self, object: &PolicyObject, command: &Extended<Command>) -> bool {
        let key = object.key();
        self.set.objects.get(&key).is_some_and(|stored| stored.object == *object && stored.owner == command.owner)
            && self.set.extension(&key) == command.extension(&key)
    }

    fn put(&mut self, revision: u64, object: &PolicyObject, command: &Extended<Command>) {
        if self.holds(object, command) {
            return;
        }
        let key = object.key();
        let created = self.set.objects.get(&key).map_or(revision, |stored| stored.created);
        let (owner, by) = (command.owner.clone(), command.by.clone());
        let stored = StoredPolicy { object: object.clone(), owner, created, revision, by, at: command.at };
        self.set.base.objects.insert(key.clone(), stored);
        self.remember(revision, key, Some(object.clone()), command);
    }

    fn remember(&mut self, revision: u64, key: String, object: Option<PolicyObject>, command: &Extended<Command>) {
        let extension = object.as_ref().map(|_| command.extension(&key)).unwrap_or_default();
        let (by, at) = (command.by.clone(), command.at);
        let mut change = Extended::from(Change { revision, key: key.clone(), by, at, object });
        change.set_extension(&key, extension);
        change.verified.clone_from(&command.verified);
        self.keep(change);
    }

    /// Appends a change to the history, and makes its extension the object's.
    fn keep(&mut self, change: Extended<Change>) {
        self.set.set_extension(&change.key, change.extension(&change.key));
        let size = |change: &Extended<Change>| serde_json::to_vec(change).map_or(0, |json| json.len());
        let mut bytes = self.history_bytes.unwrap_or_else(|| self.extended_history().map(size).sum()) + size(&change);
        self.history.push_back(Arc::new(change));
        while self.history.len() > HISTORY_LIMIT || bytes > HISTORY_BYTES {
            let Some(oldest) = self.history.pop_front() else { break };
            bytes -= size(&oldest);
        }
        self.history_bytes = Some(bytes);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use portolan_topology::policy::{Drain, DrainSpec, Owner, Scope};

    use super::*;

    fn drain(name: &str, percent: u32) -> PolicyObject {
        PolicyObject::Drain(Drain {
            name: name.to_owned(),
            spec: DrainSpec {
                scope: Scope::Region("us-east".parse().unwrap()),
                services: None,
                percent,
                over: Duration::ZERO,
                restore_over: Duration::ZERO,
                start_time: None,
                end_time: None,
                force: false,
                reason: "a test".to_owned(),
            },
        })
    }

    fn command(change: PolicyChange, expected_revision: Option<u64>) -> Command {
        let (owner, take_over, at) = (Owner::Admin, false, Timestamp::UNIX_EPOCH);
        Command { change, expected_revision, owner, take_over, by: "ada".to_owned(), at }
    }

    fn of_kubernetes(cluster: &str, change: PolicyChange) -> Command {
        Command { owner: Owner::Kubernetes(cluster.parse().unwrap()), ..command(change, None) }
    }

    fn apply(objects: Vec<PolicyObject>, expected: Option<u64>) -> Command {
        command(PolicyChange::Apply(objects), expected)
    }

    #[test]
    fn a_change_takes_the_log_index_as_its_revision_and_stays_in_the_history() {
        let mut machine = Machine::default();
        assert_eq!(machine.apply(7, &apply(vec![drain("a", 10)], None)), Outcome::Applied { revision: 7 });
        assert_eq!(machine.apply(9, &apply(vec![drain("a", 20)], None)), Outcome::Applied { revision: 9 });
        let stored = &machine.set().objects["Drain/a"];
        assert_eq!((stored.created, stored.revision, machine.set().revision), (7, 9, 9));
        let removed = command(PolicyChange::Delete(vec!["Drain/a".to_owned()]), None);
        assert_eq!(machine.apply(11, &removed), Outcome::Applied { revision: 11 });
        let history: Vec<_> = machine.history().map(|change| (change.revision, change.object.is_some())).collect();
        assert_eq!(history, [(7, true), (9, true), (11, false)]);
    }

    #[test]
    fn what_is_so_already_writes_nothing() {
        let mut machine = Machine::default();
        machine.apply(7, &apply(vec![drain("a", 10)], None));
        assert_eq!(machine.apply(8, &apply(vec![drain("a", 10)], None)), Outcome::Unchanged { revision: 7 });
        assert_eq!(machine.history().count(), 1);
    }

    #[test]
    fn an_expected_revision_is_compared_for_every_object_before_any_is_written() {
        let mut machine = Machine::default();
        machine.apply(7, &apply(vec![drain("a", 10)], None));
        let outcome = machine.apply(8, &apply(vec![drain("b", 10), drain("a", 20)], Some(0)));
        assert_eq!(outcome, Outcome::Conflict { key: "Drain/a".to_owned(), found: 7 });
        assert!(!machine.set().objects.contains_key("Drain/b"));
        assert_eq!(machine.apply(9, &apply(vec![drain("a", 20)], Some(7))), Outcome::Applied { revision: 9 });
    }

    #[test]
    fn removing_what_does_not_exist_says_which() {
        let mut machine = Machine::default();
        machine.apply(7, &apply(vec![drain("a", 10)], None));
        let keys = vec!["Drain/a".to_owned(), "Drain/zz".to_owned()];
        let outcome = machine.apply(8, &command(PolicyChange::Delete(keys), None));
        assert_eq!(outcome, Outcome::NotFound { key: "Drain/zz".to_owned() });
        assert!(machine.set().objects.contains_key("Drain/a"));
    }

    #[test]
    fn an_object_of_another_owner_is_neither_changed_nor_removed() {
        let mut machine = Machine::default();
        let theirs = || PolicyChange::Apply(vec![drain("a", 10)]);
        assert_eq!(machine.apply(7, &of_kubernetes("use1-a", theirs())), Outcome::Applied { revision: 7 });
        let owned = Outcome::Owned { key: "Drain/a".to_owned(), owner: Owner::Kubernetes("use1-a".parse().unwrap()) };
        let removed = || PolicyChange::Delete(vec!["Drain/a".to_owned()]);
        for foreign in [
            apply(vec![drain("b", 10), drain("a", 20)], None),
            command(removed(), None),
            of_kubernetes("euw1-a", theirs()),
        ] {
            assert_eq!(machine.apply(8, &foreign), owned);
        }
        assert_eq!(machine.set().objects.len(), 1);
        assert_eq!(machine.apply(9, &of_kubernetes("use1-a", theirs())), Outcome::Unchanged { revision: 7 });
        assert_eq!(machine.apply(10, &of_kubernetes("use1-a", removed())), Outcome::Applied { revision: 10 });
    }

    #[test]
    fn what_its_owner_cannot_speak_for_is_taken_over() {
        let mut machine = Machine::default();
        machine.apply(7, &of_kubernetes("use1-a", PolicyChange::Apply(vec![drain("a", 10)])));
        let taken = Command { take_over: true, ..apply(vec![drain("a", 10)], None) };
        assert_eq!(machine.apply(8, &taken), Outcome::Applied { revision: 8 });
        assert_eq!(machine.set().objects["Drain/a"].owner, Owner::Admin);
    }

    #[test]
    fn an_entry_of_the_log_without_an_owner_is_the_admin_interface_s() {
        let old = r#"{"change": {"delete": ["Drain/a"]}, "expectedRevision": null, "by": "ada", "at": "1970-01-01T00:00:00Z"}"#;
        let command: Command = serde_json::from_str(old).unwrap();
        assert_eq!((command.owner, command.take_over), (Owner::Admin, false));
    }

    #[test]
    fn the_history_is_bounded() {
        let mut machine = Machine::default();
        for revision in 1..=(HISTORY_LIMIT as u64 + 5) {
            machine.apply(revision, &apply(vec![drain("a", 1 + u32::try_from(revision % 2).unwrap())], None));
        }
        assert_eq!(machine.history().count(), HISTORY_LIMIT);
        assert_eq!(machine.history().next().unwrap().revision, 6);
    }

    proptest::proptest! {
        #[test]
        fn a_copy_that_is_told_now_and_then_has_what_the_machine_has(
            commands in proptest::collection::vec((0_usize..4, 0_u32..3, proptest::bool::ANY, proptest::bool::ANY), 0..60),
        ) {
            let (mut machine, mut copy) = (Machine::default(), Machine::default());
            for (revision, (name, percent, delete, tell)) in (1..).zip(commands) {
                let name = ["a", "b", "c", "d"][name];
                let change = if delete {
                    PolicyChange::Delete(vec![format!("Drain/{name}")])
                } else {
                    PolicyChange::Apply(vec![drain(name, percent), drain("all", percent)])
                };
                machine.apply(revision, &command(change, None));
                if tell {
                    copy.update(machine.since(copy.set().revision));
                    proptest::prop_assert_eq!(&copy, &machine);
                }
            }
            copy.update(machine.since(copy.set().revision));
            proptest::prop_assert_eq!(copy, machine);
        }
    }
}
