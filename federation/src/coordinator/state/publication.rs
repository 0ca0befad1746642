//! This cluster's state, and which of it has yet to be published.

use std::sync::Arc;

use portolan_topology::changes::Selection;
use portolan_topology::names::ServiceId;
use portolan_topology::service::LocalServices;
use tokio::time::Instant;

use crate::exchange::OwnEntries;
use crate::gossip::publish::{Outgoing, Published, Publisher, State};
use crate::model::{Demand, Local};
use crate::nodes::ClientTotals;
use crate::proto;

pub(crate) struct Publication {
    /// `None` while this replica is not the publisher.
    publisher: Option<Publisher>,
    local: Arc<Local>,
    /// The services to publish, and those that have changed since the last publication.
    services: LocalServices,
    unpublished: Selection<ServiceId>,
    /// Whether the state to publish has changed.
    pub(crate) pending: bool,
}

impl Publication {
    pub(crate) fn new() -> Self {
        let (local, services) = Default::default();
        Self { publisher: None, local, services, unpublished: Selection::all(), pending: false }
    }

    /// Starts over as `publisher`, or stops publishing.
    pub(crate) fn set_publisher(&mut self, publisher: Option<proto::Publisher>) {
        self.publisher = publisher.map(Publisher::new);
    }

    pub(crate) fn publisher(&self) -> Option<proto::Publisher> {
        self.publisher.as_ref().map(Publisher::publisher)
    }

    pub(crate) fn set_local(&mut self, local: Arc<Local>) {
        self.local = local;
        self.pending = true;
    }

    pub(crate) fn set_services(&mut self, services: &LocalServices, among: &Selection<ServiceId>) {
        self.unpublished.add(&self.services.catch_up(services, among));
        self.pending = true;
    }

    /// The client totals of this replica.
    pub(crate) fn own_clients(&self) -> ClientTotals {
        ClientTotals { demand: self.local.demand.clone(), nacked: self.local.nacked }
    }

    /// Whether there is something to publish though nothing changed.
    pub(crate) fn is_due(&self, now: Instant) -> bool {
        self.publisher.as_ref().is_some_and(|publisher| publisher.is_due(now))
    }

    /// Sets the build and the records for the next [`Publication::publish`].
    pub(crate) fn advertise(&mut self, build: proto::Build, records: impl FnOnce() -> OwnEntries) {
        if let Some(publisher) = &mut self.publisher {
            publisher.advertise(build);
            publisher.records.get_or_insert_with(records);
        }
    }

    /// Passes each changed value to `set`, and returns the changed services. `demand` and `nacked` cover all replicas.
    pub(crate) fn publish(
        &mut self,
        demand: &Arc<Demand>,
        nacked: u32,
        now: Instant,
        set: &mut dyn FnMut(Outgoing),
    ) -> Selection<ServiceId> {
        let Some(publisher) = &mut self.publisher else { return Selection::default() };
        let changed = &std::mem::take(&mut self.unpublished);
        publisher.publish(&State { local: &self.local, services: &self.services, changed, demand, nacked }, now, set)
    }

    /// Updates the `changed` services in `published`, and returns those that differ.
    pub(crate) fn refresh(&self, published: &mut Published, changed: Selection<ServiceId>) -> Selection<ServiceId> {
        self.publisher
            .as_ref()
            .map(|publisher| publisher.refresh(published, &self.services, changed))
            .unwrap_or_default()
    }
}
