//! Scripted tests on the simulated system, for details that no invariant covers. Each runs in a process of its own.

/// Lists the tests of a module. One that is left out is unused, which the compiler reports.
macro_rules! tests {
    ($($name:ident),* $(,)?) => {
        pub(super) const TESTS: &[super::Test] = &[$((concat!(module_path!(), "::", stringify!($name)), $name)),*];
    };
}

mod caller;
mod clocks;
mod drains;
mod drops;
mod exchange;
mod feedback;
mod outages;
mod overrides;
mod partitions;
mod policy;
mod relays;
mod replicas;
mod rollouts;
mod script;
mod traffic;
mod verdicts;

use std::time::Duration;

type Test = (&'static str, fn());

/// Longer than the federation takes to mark a silent cluster as stale.
const LONGER_THAN_STALE_AFTER: Duration = Duration::from_secs(75);

/// Overrides the topology's failover targets for `checkout`.
const POLICY: &str = "
apiVersion: portolan.dev/v1alpha1
kind: TrafficPolicy
metadata: {name: checkout, namespace: shop}
spec:
  targetRefs: [{group: '', kind: Service, name: checkout}]
  locality: {failover: [{region: r1, weight: 20}, {region: r2, weight: 80}]}
";

pub fn tests() -> Vec<Test> {
    [
        clocks::TESTS,
        drains::TESTS,
        drops::TESTS,
        exchange::TESTS,
        feedback::TESTS,
        outages::TESTS,
        overrides::TESTS,
        partitions::TESTS,
        policy::TESTS,
        relays::TESTS,
        replicas::TESTS,
        rollouts::TESTS,
        traffic::TESTS,
        verdicts::TESTS,
    ]
    .concat()
}
