//! The policy as it would be after a write, for `what-if`.

use portolan_federation::policy::model::PolicyChange;
use portolan_topology::policy::model::parse;
use portolan_topology::policy::model::{PolicyObject, PolicySet, conflicts};
use portolan_topology::topology::Topology;

use super::{PolicyService, Refusal, status, write};

impl PolicyService {
    /// The policy after applying `text`, and a sentence on each object in it that would have no effect.
    pub fn preview(&self, file: &str, text: &str, topology: &Topology) -> Result<(PolicySet, Vec<String>), Refusal> {
        let objects = parse(file, text, Some(topology))?;
        if objects.is_empty() {
            return Err(Refusal::invalid(format!("{file}: no objects found; expected a TrafficPolicy or a Drain")));
        }
        let before = self.raft().applied().borrow().clone();
        let after = with_objects(&before, &objects);
        let (conflicts, now) = (conflicts(&after), self.now());
        let mut notes = Vec::new();
        for object in &objects {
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

pub(crate) fn with_objects(set: &PolicySet, objects: &[PolicyObject]) -> PolicySet {
    write::preview(set, &PolicyChange::Apply(objects.to_vec()))
}
