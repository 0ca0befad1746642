//! The suite's only TrafficPolicy, which applies to the services of all clients.

use portolan_topology::policy::Strategy;

use super::subject::NAMESPACE;
use crate::scenario::API_VERSION;

/// The policy with this `locality` field. `others` holds further lines of the `spec`, already indented.
pub(super) fn document(locality: &str, others: &str) -> String {
    format!(
        "apiVersion: {API_VERSION}
kind: TrafficPolicy
metadata: {{name: interop, namespace: {NAMESPACE}}}
spec:
  targetRefs: [{{group: \"\", kind: Namespace, name: {NAMESPACE}}}]
  locality: {locality}
{others}"
    )
}

/// `spec` lines with every client setting: this load balancer, and limits that no call comes near.
pub(super) fn everything(strategy: Strategy, timeout_seconds: usize) -> String {
    let block = match (strategy, strategy.keyed_by()) {
        (_, Some(block)) => &format!(", {block}: {{header: lane}}"),
        (Strategy::LeastRequest, _) => ", leastRequest: {choiceCount: 3}",
        (Strategy::Custom, _) => ", custom: {name: interop.NotRegistered}",
        _ => "",
    };
    let warmup =
        if strategy.warms_up() { ", warmup: {hold: 1s, window: 5s, aggression: 1.5, minPercent: 20}" } else { "" };
    format!(
        "  loadBalancer: {{type: {strategy}{block}{warmup}}}
  timeout: {timeout_seconds}s
  retry: {{attempts: 3, perTryTimeout: 10s, on: [UNAVAILABLE], backoff: {{base: 50ms, max: 1s}}, budgetPercent: 50}}
  connection: {{connectTimeout: 3s, maxRequests: 5000, maxPendingRequests: 500}}
  outlierDetection: {{consecutiveErrors: 10, interval: 2s, baseEjectionTime: 5s, maxEjectionPercent: 40}}
",
        strategy = strategy.as_str(),
    )
}

#[cfg(test)]
mod tests {
    use portolan_topology::policy::{PolicyObject, document::parse};
    use portolan_topology::topology::Topology;

    use super::*;
    use crate::suites::interop::federation::TOPOLOGY;

    #[test]
    fn every_load_balancer_has_a_policy_that_leaves_nothing_out() {
        let (topology, _) = Topology::parse("topology.yaml", TOPOLOGY).unwrap();
        for strategy in Strategy::ALL {
            let text = document("{preference: Zone}", &everything(strategy, 20));
            let read = parse("policy.yaml", &text, Some(&topology)).unwrap_or_else(|refused| panic!("{refused}"));
            let [PolicyObject::TrafficPolicy(policy)] = read.as_slice() else { panic!("{read:?}") };
            let spec = &policy.spec;
            let balancer = spec.load_balancer.as_ref().unwrap();
            assert_eq!((balancer.strategy, balancer.warmup.is_some()), (strategy, strategy.warms_up()));
            assert!(spec.timeout.is_some() && spec.retry.is_some(), "{text}");
            assert!(spec.connection.is_some() && spec.outlier_detection.is_some(), "{text}");
        }
    }
}
