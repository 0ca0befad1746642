//! What distinguishes clients of one class. The released [`ClientClass`] cannot get more variants.

use envoy_types::pb::envoy::config::core::v3::Node;
use http::HeaderMap;
use portolan_topology::policy::{EffectivePolicy, Strategy};

use super::armeria;
use super::class::ClientClass;

/// The name under which Portolan's packages register their picker with gRPC.
pub(super) const PICKER: &str = "portolan.LeastLoaded";
/// The request header in which a client lists its custom load balancing policies. gRPC lets no package edit its `Node`.
const POLICIES: &str = "portolan-lb-policies";

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Variant {
    #[default]
    Plain,
    Armeria,
    /// Stock gRPC with a package that has registered [`PICKER`].
    Packaged,
    /// It spreads calls over all healthy endpoints, whatever their priority and weight.
    TonicXds,
}

/// Whether the headers of an xDS stream say that the client has [`PICKER`].
pub(crate) fn has_picker(headers: &HeaderMap) -> bool {
    let values = headers.get_all(POLICIES).into_iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).any(|name| name.trim() == PICKER)
}

impl Variant {
    pub(crate) fn of(node: &Node, has_picker: bool) -> Self {
        match node.user_agent_name.as_str() {
            "gRPC Rust tonic-xds" => Self::TonicXds,
            _ if armeria::is_client(node) => Self::Armeria,
            _ if has_picker && ClientClass::of(node).is_stock_grpc() => Self::Packaged,
            _ => Self::Plain,
        }
    }

    /// Whether the client is offered [`PICKER`]: it has it, and `policy` chooses nothing else that gRPC supports.
    pub(super) fn uses_picker(self, policy: &EffectivePolicy) -> bool {
        let chooses_another = policy.choice_count.is_some()
            || policy.strategy.keyed_by().is_some()
            || matches!(policy.strategy, Strategy::RoundRobin | Strategy::WeightedRoundRobin | Strategy::Custom);
        self == Self::Packaged && !chooses_another
    }
}
