//! Clients drop the calls of an unreachable region that the last one has no room for.

use std::time::Duration;

use super::caller::Caller;
use super::replicas::{REPLICAS, others, publisher};
use super::script::Fleet;
use crate::history::{Event, Limit, PodState, Scope};

tests![every_replica_shows_the_drops_and_a_suspension_ends_them];

fn dropped(caller: &Caller) -> f64 {
    1.0 - caller.0.state.backends.borrow()[0].groups[0].kept
}

fn every_replica_shows_the_drops_and_a_suspension_ends_them() {
    let (mut fleet, service) = (Fleet::unwatched(1, REPLICAS.len()), || "checkout.shop".to_owned());
    let pods = |cluster, state| Event::Pods { service: None, scope: Scope::Cluster(cluster), state };
    fleet.apply(&Event::Latency { milliseconds: 80 });
    fleet.apply(&Event::Limit { service: service(), limit: Limit { per_second: 120, reported: false } });
    fleet.apply(&Event::Scale { service: service(), cluster: 0, pods: 6 });
    fleet.apply(&Event::Scale { service: service(), cluster: 2, pods: 1 });
    fleet.apply(&pods(1, PodState::Unready));
    let caller = fleet.call(others(publisher(&fleet))[0], "checkout.shop:80");
    fleet.pass(Duration::from_secs(60));
    assert_eq!(dropped(&caller), 0.0);

    // The last pod has room for 120 of the 200 calls a second.
    for state in [PodState::Refusing, PodState::Unready] {
        fleet.apply(&pods(0, state));
        fleet.pass(Duration::from_secs(30));
        assert!((0.3..0.7).contains(&dropped(&caller)), "{state:?}: {}", dropped(&caller));
        for replica in REPLICAS {
            for path in ["/api/v1/status", "/api/v1/explain/checkout.shop:80?from=r0-a"] {
                let shown = fleet.get(replica, path).to_string();
                assert!(shown.contains(r#""dropped":0."#), "{state:?}, {replica}{path}: {shown}");
            }
        }
    }

    fleet.request("c0", "POST", "/api/v1/overrides/suspensions/path-health", "{}");
    fleet.pass(Duration::from_secs(5));
    assert_eq!(dropped(&caller), 0.0);
}
