//! The policy as it would be after a write, for `what-if`.

use jiff::Timestamp;
use portolan_federation::policy::PolicyChange;
use portolan_topology::policy::document::parse_extended;
use portolan_topology::policy::{Extended, PolicyObject, PolicySet, conflicts};
use portolan_topology::topology::Topology;

use super::{PolicyService, Refusal, status, write};

impl PolicyService {
    /// The policy after applying `text`, and a sentence on each object in it that would have no effect.
    pub fn preview(
        &self,
        file: &str,
        text: &str,
        topology: &Topology,
    ) -> Result<(Extended<PolicySet>, Vec<String>), Refusal> {
        let objects = parse_extended(file, text, Some(topology))?;
        if objects.is_empty() {
            return Err(Refusal::invalid(format!("{file}: no objects found; expected a TrafficPolicy or a Drain")));
        }
        let before = self.raft().extended_set().borrow().clone();
        let after = with_objects(&before, &objects);
        let (conflicts, now) = (conflicts(&after), Timestamp::now());
        let mut notes = Vec::new();
        for object in objects.iter() {
            let key = object.key();
            let lost = conflicts.get(&key).into_iter().flatten();
            notes.extend(lost.map(|conflict| format!("{key} is Conflicted: {}.", status::conflict(conflict))));
            if let PolicyObject::Drain(drain) = object
                && (drain.spec.start_time.is_some_and(|at| now < at) || drain.spec.end_time.is_some_and(|at| at <= now))
            {
                notes.push(format!("{key} is not in effect now, so it does not count."));
            }
        }
        Ok((after, notes))
    }
}

pub(crate) fn with_objects(set: &Extended<PolicySet>, objects: &Extended<Vec<PolicyObject>>) -> Extended<PolicySet> {
    let mut after = Extended::from(write::preview(set, &PolicyChange::Apply(objects.base.clone())));
    after.extensions.clone_from(&set.extensions);
    objects.iter().map(PolicyObject::key).for_each(|key| after.set_extension(&key, objects.extension(&key)));
    after
}
