//! Applies flap damping to a source, using tokio's clock.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use portolan_core::tasks::Tasks;
use tokio::sync::watch;
use tokio::time::Instant;

use super::flap::Damper;
use super::{Changes, Services, SourceStatus, publish};

type Status = watch::Receiver<Arc<SourceStatus>>;

/// Reports flapping endpoints as not ready, with a warning. Stops when the source ends or all receivers are dropped.
pub fn damp(mut services: Changes, mut status: Status) -> (Changes, Status) {
    let (origin, mut damper, services_slot) = (Instant::now(), Damper::default(), Services::default());
    services.read(|local, changed| damper.take(local, &changed, Duration::ZERO));
    services_slot.edit(|shown| damper.show(shown, Duration::ZERO));
    let services_out = services_slot.subscribe();
    let (status_slot, status_out) = watch::channel(status.borrow_and_update().clone());
    Tasks::current()
        .spawn_finite("flap damping", async move {
            loop {
                let next = damper.next().map(|at| origin + at);
                let released = async {
                    match next {
                        Some(at) => tokio::time::sleep_until(at).await,
                        None => pending().await,
                    }
                };
                tokio::select! {
                    open = services.changed() => if !open { return },
                    changed = status.changed() => if changed.is_err() { return },
                    () = released => {}
                    () = services_slot.closed() => return,
                }
                let now = origin.elapsed();
                services.read(|local, changed| damper.take(local, &changed, now));
                if damper.is_due(now) {
                    services_slot.edit(|shown| damper.show(shown, now));
                }
                publish(&status_slot, with_held(&status.borrow_and_update(), &damper));
            }
        })
        .detach();
    (services_out, status_out)
}

/// The source's status, with a warning for each suppressed endpoint.
fn with_held(status: &Arc<SourceStatus>, damper: &Damper) -> Arc<SourceStatus> {
    let mut status = status.clone();
    for (service, address) in damper.held() {
        let held = format!("{address} is flapping and is temporarily treated as not ready");
        let warning = Arc::make_mut(&mut status).warnings.entry(service.to_string()).or_default();
        if !warning.is_empty() {
            warning.push('\n');
        }
        warning.push_str(&held);
    }
    status
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU32;

    use portolan_topology::service::{Endpoint, Health, LocalService, LocalServices, Port};

    use super::*;
    use crate::source::{Source, damped};

    fn services(health: Health) -> Arc<LocalServices> {
        let endpoint =
            Endpoint { address: "10.0.0.1:80".parse().unwrap(), weight: NonZeroU32::MIN, health, shard: None };
        let id: portolan_topology::names::ServiceId = "a.shop".parse().unwrap();
        let ports = vec![Port { number: 80, name: None }];
        let service = LocalService {
            id: id.clone(),
            ports,
            endpoints: [(80, [(None, vec![endpoint])].into())].into(),
            capacity: None,
            warmup: None,
        };
        Arc::new(LocalServices { synced: true, services: [(id, Arc::new(service))].into() })
    }

    #[tokio::test(start_paused = true)]
    async fn a_flapping_endpoint_comes_back_by_itself_in_the_end() {
        let (slot, given) = watch::channel(services(Health::Ready));
        let (_status, status) = watch::channel(Arc::<SourceStatus>::default());
        let mut damped = damped(Source { services: given, gateways: watch::channel(Arc::default()).1, status });
        for _ in 0..3 {
            for health in [Health::NotReady, Health::Ready] {
                slot.send_replace(services(health));
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
        assert_eq!(*damped.services.borrow_and_update(), services(Health::NotReady));
        assert!(damped.status.borrow().warnings["a.shop"].contains("10.0.0.1:80 is flapping"));
        let down = Instant::now();
        damped.services.changed().await.unwrap();
        assert_eq!(*damped.services.borrow(), services(Health::Ready));
        let held = down.elapsed();
        assert!((9..=10).contains(&held.as_secs()), "{held:?}");
        damped.status.wait_for(|status| status.warnings.is_empty()).await.unwrap();
    }
}
