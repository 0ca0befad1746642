//! Compares this replica's policy with that of every other cluster and replica.
//!
//! Raft guarantees equal policy at equal revisions only while every disk keeps what it has acknowledged. This check does not
//! depend on Raft: each replica publishes its group, revision and a hash of its objects.

mod restrictions;

use std::collections::BTreeMap;
use std::sync::Arc;

use portolan_federation::Federation;
use portolan_federation::exchange::Entries;
use portolan_federation::policy::{GroupPolicy, Machine};
use portolan_topology::names::{ClusterName, NodeName};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;
use xxhash_rust::xxh3::{Xxh3Default, xxh3_64};

use self::restrictions::Restrictions;
use crate::catalog::LiveCatalog;
use crate::tasks;
use crate::tasks::changed;

/// The topic in the exchange, and the key of the objects as 0.1.2 has them. A release that hashes differently must use another key.
const TOPIC: &str = "policy-hash";
/// The key of their `rollout` fields.
const GUARDS: &str = "guards";
/// The key of its [`Restrictions`], if it has any.
const RESTRICTED: &str = "restricted";

/// What one replica has applied.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Fingerprint {
    group: String,
    revision: u64,
    hash: u64,
}

/// By key in the exchange.
type Fingerprints = [(&'static str, Fingerprint); 2];

fn compare(own: &Fingerprints, entries: &Arc<Entries>) -> Option<Mismatch> {
    own.iter().find_map(|(key, it)| it.compare(entries.get(*key)?))
}

/// Why another control plane's revisions do not identify the same policy as this replica's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mismatch {
    /// It belongs to another Raft group.
    OtherGroup,
    /// It has different objects at this revision.
    Diverged(u64),
}

impl Fingerprint {
    fn compare(&self, payload: &[u8]) -> Option<Mismatch> {
        let theirs: Self = serde_json::from_slice(payload).ok()?;
        if theirs.group != self.group {
            return Some(Mismatch::OtherGroup);
        }
        (theirs.revision == self.revision && theirs.hash != self.hash).then_some(Mismatch::Diverged(self.revision))
    }
}

/// Publishes this replica's fingerprint, and compares it on request.
#[derive(Clone)]
pub struct Agreement {
    federation: Arc<Federation>,
    own: watch::Receiver<Option<Fingerprints>>,
    _tasks: Arc<[AbortOnDropHandle<()>; 2]>,
}

impl Agreement {
    /// Also tells `catalog` of the restrictions of other Raft groups.
    pub fn start(federation: Arc<Federation>, catalog: Arc<LiveCatalog>) -> Self {
        let (sender, own) = watch::channel(None);
        let tasks = [
            tasks::spawn("policy hash", publish(federation.clone(), sender)),
            tasks::spawn("lost restrictions", restrictions::follow(federation.clone(), catalog)),
        ];
        Self { _tasks: Arc::new(tasks), federation, own }
    }

    /// The clusters that differ from this replica. Releases 0.1.0 and 0.1.1 publish no hash, so they are listed only while a
    /// restore or recovery has not reached them.
    pub fn clusters(&self) -> BTreeMap<ClusterName, Mismatch> {
        let awaited = self.federation.policy().progress().awaited;
        let awaited = awaited.iter().filter_map(|name| Some((name.parse().ok()?, Mismatch::OtherGroup)));
        let (own, records) = (self.own.borrow().clone(), self.federation.exchange().records().borrow().clone());
        let differs = |(name, entries): (&ClusterName, _)| Some((name.clone(), compare(own.as_ref()?, entries)?));
        awaited.chain(records.topic(TOPIC).filter_map(differs)).collect()
    }

    /// The other replicas of this cluster that have different objects at this replica's revision, with that revision.
    pub fn diverged_replicas(&self) -> Vec<(NodeName, u64)> {
        let (own, shared) = (self.own.borrow().clone(), self.federation.exchange().shared().borrow().clone());
        let diverged = |(name, entries): (&NodeName, _)| match compare(own.as_ref()?, entries)? {
            Mismatch::Diverged(revision) => Some((name.clone(), revision)),
            Mismatch::OtherGroup => None,
        };
        shared.topic(TOPIC).filter_map(diverged).collect()
    }
}

async fn publish(federation: Arc<Federation>, own: watch::Sender<Option<Fingerprints>>) {
    let (mut policy, mut hasher) = (federation.policy().group_policy(), Hasher::default());
    loop {
        let GroupPolicy { group, machine, .. } = policy.borrow_and_update().clone();
        let revision = machine.policy().revision;
        let restricted = group.as_ref().and_then(|group| Restrictions::of(group, &machine));
        let residencies = restrictions::residencies(&machine);
        let hashes = [(GUARDS, hash_guards(&machine)), (TOPIC, hasher.hash(machine).await)];
        let fingerprint =
            group.map(|group| hashes.map(|(key, hash)| (key, Fingerprint { group: group.clone(), revision, hash })));
        let mut entries = Entries::from_iter(
            fingerprint.iter().flatten().map(|(key, it)| ((*key).to_owned(), json!(it).to_string().into())),
        );
        entries.extend(restricted.map(|it| (RESTRICTED.to_owned(), json!(it).to_string().into())));
        own.send_replace(fingerprint);
        federation.exchange().share(TOPIC, entries.clone());
        entries.extend(residencies);
        federation.exchange().gossip(TOPIC, entries);
        changed(&mut policy).await;
    }
}

fn hash_guards(machine: &Machine) -> u64 {
    let mut hasher = Xxh3Default::new();
    for (key, guard) in machine.policy().objects.iter().filter_map(|(key, it)| Some((key, it.object.guard()?))) {
        let regions = guard.regions.iter().flatten().map(|region| region.as_str());
        regions.chain([key.as_str()]).for_each(|text| hasher.update(text.as_bytes()));
        hasher.update(&guard.interval.as_millis().to_be_bytes());
    }
    hasher.digest()
}

/// Hashes policy, and encodes only the objects that changed since the last call.
#[derive(Default)]
struct Hasher {
    last: Arc<Machine>,
    /// The hash of each object of `last`, in the order of their keys.
    hashes: Vec<u64>,
}

impl Hasher {
    async fn hash(&mut self, machine: Arc<Machine>) -> u64 {
        let (before, set) = (self.last.policy(), machine.policy());
        let mut known = before.objects.iter().zip(&self.hashes).peekable();
        let mut hashes = Vec::with_capacity(set.objects.len());
        for (key, stored) in &set.objects {
            while known.next_if(|((name, old), _)| !Arc::ptr_eq(old, stored) && *name < key).is_some() {}
            hashes.push(match known.next_if(|((_, old), _)| Arc::ptr_eq(old, stored) || *old == stored) {
                Some((_, hash)) => *hash,
                None => {
                    // The first call may encode thousands of objects.
                    tokio::task::consume_budget().await;
                    let object = json!([
                        key,
                        stored.revision,
                        stored.owner,
                        stored.object.without_guard(),
                        stored.object.extension()
                    ]);
                    xxh3_64(canonical(object).to_string().as_bytes())
                }
            });
        }
        (self.last, self.hashes) = (machine, hashes);
        self.hashes.iter().fold(0, |sum, hash| sum.wrapping_add(*hash))
    }
}

/// Removes what may differ between equal objects: the order of fields, fields that are not set, which later releases add, and
/// the last bits of a fraction, which JSON parsing does not preserve.
fn canonical(value: Value) -> Value {
    match value {
        Value::Object(fields) => {
            let fields = fields.into_iter().filter(|(_, value)| !value.is_null());
            json!(fields.map(|(name, value)| (name, canonical(value))).collect::<BTreeMap<_, _>>())
        }
        Value::Array(items) => items.into_iter().map(canonical).collect(),
        Value::Number(number) if number.is_f64() => json!(number.as_f64().map(|number| format!("{number:.9e}"))),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use portolan_federation::policy::{Command, PolicyChange};
    use portolan_topology::policy::Owner;
    use portolan_topology::policy::document::parse;

    use super::*;

    fn apply(machine: &mut Machine, change: PolicyChange) {
        let (by, at) = (String::new(), Timestamp::UNIX_EPOCH);
        let command = Command { change, expected_revision: None, owner: Owner::Admin, take_over: false, by, at };
        machine.apply(machine.policy().revision + 1, &command);
    }

    fn put(kind: &str, name: &str, spec: &str) -> PolicyChange {
        let namespace = if kind == "Drain" { "" } else { ", namespace: shop" };
        let text = format!(
            "{{apiVersion: portolan.dev/v1alpha1, kind: {kind}, metadata: {{name: {name}{namespace}}}, spec: {spec}}}"
        );
        PolicyChange::Apply(parse("test", &text, None).unwrap())
    }

    fn drain(name: &str, percent: u32) -> PolicyChange {
        put("Drain", name, &format!("{{scope: {{region: east}}, reason: test, percent: {percent}}}"))
    }

    #[tokio::test]
    async fn every_change_gives_a_new_hash_that_does_not_depend_on_earlier_calls() {
        let (mut machine, mut hasher, mut seen) = (Machine::default(), Hasher::default(), vec![0]);
        let delete = PolicyChange::Delete(vec!["Drain/b".to_owned()]);
        for change in [drain("b", 10), drain("c", 10), drain("a", 10), drain("c", 20), delete] {
            apply(&mut machine, change);
            let hash = hasher.hash(Arc::new(machine.clone())).await;
            let copy = serde_json::from_value(json!(machine)).unwrap();
            assert_eq!(hash, Hasher::default().hash(copy).await);
            assert!(!seen.contains(&hash));
            seen.push(hash);
        }
    }

    /// Releases compare their hashes, so a change of this value would raise false alerts during an upgrade.
    #[tokio::test]
    async fn the_hash_is_the_same_in_every_release() {
        let mut machine = Machine::default();
        apply(&mut machine, drain("a", 10));
        let spec = "{targetRefs: [{group: '', kind: Service, name: a}], timeout: 2s, retry: {}, locality: {}, \
                    outlierDetection: {}, capacity: {requestsPerSecond: 0.1}}";
        apply(&mut machine, put("TrafficPolicy", "a", spec));
        assert_eq!(Hasher::default().hash(Arc::new(machine)).await, 14_175_962_705_049_156_407);
    }
}
