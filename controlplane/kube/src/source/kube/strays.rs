//! Tracks EndpointSlices without a Service. Pure. Kubernetes creates and deletes slices after their Service, so a stray
//! is not reported at first. One that persists indicates a wrong name or a missing Service.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use portolan_topology::names::ServiceId;

use super::project::SliceObject;
use super::state::{Name, Note, Noted};
use crate::kube::api::kind::Kind;

/// How long a slice may lack its Service before it is reported.
const PATIENCE: SignedDuration = SignedDuration::from_secs(30);

/// The slices without a Service, each with the time when that was first seen and a warning.
#[derive(Debug, Default)]
pub(super) struct Strays(BTreeMap<Name, (Timestamp, Note)>);

impl Strays {
    /// Records whether the Service of these `slices` exists.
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

    /// Forgets a slice that was changed or deleted.
    pub(super) fn remove(&mut self, slice: &Name) {
        self.0.remove(slice);
    }

    /// The slices that have lacked their Service for at least [`PATIENCE`].
    pub(super) fn noted(&self, now: Timestamp) -> impl Iterator<Item = Noted<'_>> {
        let long = self.0.iter().filter(move |(_, (since, _))| now.duration_since(*since) >= PATIENCE);
        long.map(|(name, (_, note))| (Kind::EndpointSlice, name, note))
    }
}
