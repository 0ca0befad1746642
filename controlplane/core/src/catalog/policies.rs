//! Finds the policy objects of one service, and the services that a policy change concerns. Pure.

use std::collections::{BTreeMap, BTreeSet};

use portolan_topology::changes::changes;
use portolan_topology::names::ServiceId;
use portolan_topology::policy::TargetRef;
use portolan_topology::policy::model::{PolicyObject, PolicySet};

/// A namespace and a service's name. An empty name is the whole namespace, and an empty namespace is everything.
type Target = (String, String);

fn targets(object: &PolicyObject) -> Vec<Target> {
    match object {
        PolicyObject::TrafficPolicy(policy) => {
            let name = |target: &TargetRef| match target {
                TargetRef::Service { name, .. } => name.clone(),
                TargetRef::Namespace { .. } => String::new(),
            };
            policy.spec.target_refs.iter().map(|target| (policy.namespace.clone(), name(target))).collect()
        }
        PolicyObject::Drain(drain) => match &drain.spec.services {
            Some(services) => services.iter().map(|id| (id.namespace().to_owned(), id.name().to_owned())).collect(),
            None => vec![Target::default()],
        },
    }
}

/// The targets that include `service`.
fn including(service: &ServiceId) -> [Target; 3] {
    let (namespace, name) = (service.namespace(), service.name());
    [("", ""), (namespace, ""), (namespace, name)].map(|(namespace, name)| (namespace.to_owned(), name.to_owned()))
}

/// The keys of a set's objects, by target.
#[derive(Debug, Default)]
pub struct Index(BTreeMap<Target, Vec<String>>);

impl Index {
    /// Indexes the objects of `set` by their targets.
    pub fn of(set: &PolicySet) -> Self {
        let mut index = Self::default();
        for (key, stored) in &set.objects {
            targets(&stored.object).into_iter().for_each(|target| index.0.entry(target).or_default().push(key.clone()));
        }
        index
    }

    /// The part of the indexed `set` that may apply to any of `services`.
    pub fn relevant(&self, set: &PolicySet, services: &[&ServiceId]) -> PolicySet {
        let keys =
            services.iter().flat_map(|service| including(service)).filter_map(|target| self.0.get(&target)).flatten();
        let objects = keys.filter_map(|key| Some((key.clone(), set.objects.get(key)?.clone())));
        PolicySet { revision: set.revision, objects: objects.collect() }
    }
}

/// Returns a test for whether a service is targeted by the old or new version of a changed object.
pub(super) fn concerned(before: &PolicySet, now: &PolicySet) -> impl Fn(&ServiceId) -> bool + use<> {
    let objects = changes(&before.objects, &now.objects, PartialEq::eq).flat_map(|change| [change.before, change.now]);
    let changed: BTreeSet<Target> = objects.flatten().flat_map(|stored| targets(&stored.object)).collect();
    move |service| including(service).iter().any(|target| changed.contains(target))
}
