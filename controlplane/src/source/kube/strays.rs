//! EndpointSlices without their Service. Pure. Kubernetes makes slices after it and removes them after it, so that nothing is said
//! of one at first; one that stays tells its owner of a name that is wrong, or of a Service that is missed.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use portolan_topology::names::ServiceId;

use super::project::SliceObject;
use super::state::{Name, Note, Noted};
use crate::kube::api::kind::Kind;

/// How long a slice may be without its Service before it is named.
const PATIENCE: SignedDuration = SignedDuration::from_secs(30);

/// Slices without their Service, since when, and what there is to say of each.
#[derive(Debug, Default)]
pub(super) struct Strays(BTreeMap<Name, (Timestamp, Note)>);

impl Strays {
    /// Takes in whether a Service `is_there` to which `slices` with endpoints belong.
    pub(super) fn look<'a>(
        &mut self,
        is_there: bool,
        service: &ServiceId,
        slices: impl Iterator<Item = (&'a Name, &'a SliceObject)>,
        now: Timestamp,
    ) {
        for (name, slice) in slices {
            if is_there {
                self.0.remove(name);
                continue;
            }
            let text = || format!("its Service `{service}` is missing or invalid, so its endpoints are ignored");
            self.0.entry(name.clone()).or_insert_with(|| (now, Note { uid: slice.uid.clone(), text: text() }));
        }
    }

    /// It is gone, or belongs to another Service.
    pub(super) fn remove(&mut self, slice: &Name) {
        self.0.remove(slice);
    }

    /// Those that have been without it for long.
    pub(super) fn noted(&self, now: Timestamp) -> impl Iterator<Item = Noted<'_>> {
        let long = self.0.iter().filter(move |(_, (since, _))| now.duration_since(*since) >= PATIENCE);
        long.map(|(name, (_, note))| (Kind::EndpointSlice, name, note))
    }
}
