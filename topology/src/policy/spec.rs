//! The fields of a `TrafficPolicy`: how they are inherited, and which peer feature each one needs.
//!
//! A new field is added here, to the reader and the writer in `document`, and to the Kubernetes definition. It is stored
//! inside the spec, with `skip_serializing_if`, so that the bytes of a policy without it do not change.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::rollout::Guard;
use super::stay_within::StayWithin;
use super::{Capacity, Connection, EffectivePolicy, LoadBalancer, LocalityPolicy, OutlierDetection, Retry, TargetRef};
use crate::feedback::{Mode, Modes};
use crate::names::{ClusterName, Locality, RegionName};

/// A TrafficPolicy.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TrafficPolicy {
    /// Its namespace, which is also that of its targets.
    pub namespace: String,
    /// Its name, unique in the namespace.
    pub name: String,
    /// Its specification.
    pub spec: TrafficPolicySpec,
}

/// The specification of a TrafficPolicy. For each top-level field, a Service's policy overrides its Namespace's.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TrafficPolicySpec {
    /// The policy's targets; at least one.
    pub target_refs: Vec<TargetRef>,
    /// Where traffic goes.
    pub locality: Option<LocalityPolicy>,
    /// The capacity of one ready endpoint of weight 1.
    pub capacity: Option<Capacity>,
    /// The total time that a request may take, including retries.
    pub timeout: Option<Duration>,
    /// The retry policy.
    pub retry: Option<Retry>,
    /// The connect timeout and concurrency limits.
    pub connection: Option<Connection>,
    /// How endpoints are picked.
    pub load_balancer: Option<LoadBalancer>,
    /// When clients eject an endpoint.
    pub outlier_detection: Option<OutlierDetection>,
    /// Whether traffic moves away from unhealthy paths. The enclosing record stores it, as 0.1.1 expects.
    #[serde(skip)]
    pub path_health: Option<Mode>,
    /// Whether traffic spills by estimated capacity. It is stored like `path_health`.
    #[serde(skip)]
    pub capacity_estimate: Option<Mode>,
    /// How far from its client a call may go. Unlike the other fields, the strictest value of any level applies.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stay_within: Option<StayWithin>,
    /// How later edits are staged. It has no effect on calls.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rollout: Option<Guard>,
    /// What identifies an endpoint under `RingHash` and `Maglev`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub endpoint_hash_key: Option<EndpointHashKey>,
}

/// `spec.endpointHashKey`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub enum EndpointHashKey {
    /// The endpoint's address.
    #[default]
    Address,
    /// The Pod's hostname, which a StatefulSet keeps when it replaces the Pod.
    Hostname,
}

/// A peer feature, and the fields that need it. A cluster without the feature would store a policy without them.
#[derive(Debug)]
pub struct Gate {
    /// The feature. Every control plane advertises the features of all of its [`GATES`].
    pub feature: &'static str,
    /// The fields, by their names in a document.
    pub fields: &'static [&'static str],
    /// What an operator can do until every cluster has the feature.
    pub instead: &'static str,
}

/// Every field that version 0.1.0 lacks.
pub const GATES: &[Gate] = &[
    Gate {
        feature: "policy-feedback-fields",
        fields: &["pathHealth", "capacityEstimate"],
        instead: "set the default of each cluster with `serve --path-health` and `--capacity-estimate`",
    },
    Gate { feature: StayWithin::FEATURE, fields: &["stayWithin"], instead: "use `locality.allowedRegions`" },
    Gate { feature: Guard::FEATURE, fields: &["rollout"], instead: "leave it out" },
    Gate { feature: "endpoint-hash-key", fields: &["endpointHashKey"], instead: "leave it out" },
];

/// The policy in force for one service port, with all fields.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Effective {
    /// The fields of 0.1.0.
    pub base: EffectivePolicy,
    /// `pathHealth`, if a policy sets it.
    pub path_health: Option<Mode>,
    /// `capacityEstimate`, if a policy sets it.
    pub capacity_estimate: Option<Mode>,
    /// The modes in effect. They also depend on the cluster, so its catalog sets them from [`Self::resolve_modes`].
    pub modes: Modes,
    /// The strictest `stayWithin` that any policy sets.
    pub stay_within: Option<StayWithin>,
    /// `endpointHashKey`.
    pub endpoint_hash_key: EndpointHashKey,
    /// The boundary of each region that is in one. [`Self::within`] sets it from the topology.
    pub boundaries: Option<Arc<BTreeMap<RegionName, String>>>,
    /// The pairs of a client's cluster and a cluster on another network between which no gateway carries these calls.
    pub no_gateway: BTreeSet<(ClusterName, ClusterName)>,
    /// For each cluster whose hand-written gateways route only some names to the service, those host names.
    pub gateway_hostnames: Vec<BTreeSet<String>>,
}

impl Effective {
    /// Whether no gateway carries calls from `client` to `destination`, although the topology lists one.
    #[must_use]
    pub fn lacks_gateway(&self, client: &Locality, destination: &Locality) -> bool {
        !self.no_gateway.is_empty() && self.no_gateway.contains(&(client.cluster.clone(), destination.cluster.clone()))
    }

    /// Whether hashing identifies endpoints by their hostnames.
    #[must_use]
    pub fn hashes_hostnames(&self) -> bool {
        self.endpoint_hash_key == EndpointHashKey::Hostname && self.strategy.keyed_by().is_some()
    }

    /// Overrides the fields that `spec` sets.
    pub(super) fn merge(&mut self, spec: &TrafficPolicySpec) {
        let base = &mut self.base;
        if let Some(locality) = &spec.locality {
            base.locality = locality.clone();
        }
        base.capacity = spec.capacity.or(base.capacity);
        base.timeout = spec.timeout.or(base.timeout);
        base.retry = spec.retry.clone().or(base.retry.take());
        base.connection = spec.connection.unwrap_or(base.connection);
        // `loadBalancer` is replaced as a whole, so a block without `warmup` does not inherit it.
        if let Some(balancer) = &spec.load_balancer {
            (base.strategy, base.warmup) = (balancer.strategy, balancer.warmup);
            base.hash_header.clone_from(&balancer.hash_header);
            base.choice_count = balancer.choice_count;
            base.custom_name.clone_from(&balancer.custom_name);
        }
        base.outlier_detection = spec.outlier_detection.or(base.outlier_detection);
        self.path_health = spec.path_health.or(self.path_health);
        self.capacity_estimate = spec.capacity_estimate.or(self.capacity_estimate);
        self.endpoint_hash_key = spec.endpoint_hash_key.unwrap_or(self.endpoint_hash_key);
        self.restrict(spec.stay_within);
    }
}

impl Deref for Effective {
    type Target = EffectivePolicy;

    fn deref(&self) -> &EffectivePolicy {
        &self.base
    }
}

impl DerefMut for Effective {
    fn deref_mut(&mut self) -> &mut EffectivePolicy {
        &mut self.base
    }
}
