//! Leaves starting endpoints out of the local services, so that a scale-up does not look like a failure.
//!
//! Each zone of a port lists only as many endpoints as are [expected] to be ready, besides the draining ones. The
//! catalog, gossip and endpoint lists all read the result, so peers of any version plan with the same counts. The catalog
//! stores that result too, which restores the counts after a restart. A replica that joins a publisher takes the publisher's.

mod expected;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use portolan_core::tasks::Tasks;
use portolan_federation::exchange::{Entries, Exchange, Role};
use portolan_topology::changes::Selection;
use portolan_topology::names::ServiceId;
use portolan_topology::service::{LocalService, LocalServices};
use tokio::time::Instant;

use self::expected::Expected;
use super::{Changes, Services};

/// The topic in which replicas share the expected counts of services that have unready endpoints.
const TOPIC: &str = "expected-endpoints";

/// `services` without their starting endpoints. `stored` is the last result before a restart.
pub fn leave_out(services: Changes, stored: BTreeMap<ServiceId, Arc<LocalService>>, exchange: &Exchange) -> Changes {
    let (mut source, mut role, shared) = (services.snapshots(), exchange.role(), exchange.shared());
    let publishers = async move {
        source.wait_for(|services| services.synced).await.ok()?;
        let role = role.wait_for(|role| *role != Role::Unconnected).await.ok()?.clone();
        let Role::Follower(publisher) = role else { return None };
        shared.borrow().get(&publisher, TOPIC).cloned()
    };
    let exchange = exchange.clone();
    start(services, Expected::new(stored), publishers, move |entries| exchange.share(TOPIC, entries))
}

/// Runs until the source ends or all receivers are dropped. On a follower, `publishers` yields the publisher's counts.
fn start(
    mut services: Changes,
    mut expected: Expected,
    publishers: impl Future<Output = Option<Arc<Entries>>> + Send + 'static,
    share: impl Fn(Entries) + Send + 'static,
) -> Changes {
    let (origin, slot) = (Instant::now(), Services::default());
    let receiver = slot.subscribe();
    let update = move |services: &mut Changes, expected: &mut Expected, slot: &Services, all: bool, now: Duration| {
        let (part, changed) = services.read(|local, changed| {
            let changed = if all { Selection::all() } else { changed };
            (selected(local, &changed), changed)
        });
        slot.edit(|shown| expected.show(part, &changed, shown, now));
        if let Some(entries) = expected.take_shared() {
            share(entries);
        }
    };
    update(&mut services, &mut expected, &slot, true, Duration::ZERO);
    let task = async move {
        let mut publishers = pin!(publishers.fuse());
        loop {
            let adopted = tokio::select! {
                open = services.changed() => if open { None } else { return },
                entries = &mut publishers => entries,
                () = slot.closed() => return,
            };
            if let Some(entries) = &adopted {
                expected.adopt(entries);
            }
            update(&mut services, &mut expected, &slot, adopted.is_some(), origin.elapsed());
        }
    };
    Tasks::current().spawn_finite("starting endpoints", task).detach();
    receiver
}

fn selected(local: &LocalServices, among: &Selection<ServiceId>) -> LocalServices {
    let Some(ids) = among.keys() else { return local.clone() };
    let services = ids.iter().filter_map(|id| Some((id.clone(), local.services.get(id)?.clone())));
    LocalServices { synced: local.synced, services: services.collect() }
}
