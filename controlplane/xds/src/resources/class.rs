//! Classifies clients by the features they support. A client's version is only displayed: no two versions of a client
//! are known to need different resources.

use std::time::Duration;

use envoy_types::pb::envoy::config::core::v3::Node;
use envoy_types::pb::envoy::config::core::v3::node::UserAgentVersionType;
use serde::Serialize;

/// The kinds of client that are served differently.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub enum ClientClass {
    /// Envoy.
    Envoy,
    /// gRPC C-core: Python, C++, Ruby, PHP.
    GrpcCore,
    /// gRPC for Node.
    GrpcJs,
    /// gRPC for Go.
    GrpcGo,
    /// gRPC for Java.
    GrpcJava,
    /// Portolan's own library.
    Portolan,
    /// An unrecognized client. It gets only the features that all known clients accept.
    Unknown,
}

/// A client feature that every gRPC client advertises and Envoy never does.
const NO_OVERPROVISIONING: &str = "envoy.lb.does_not_support_overprovisioning";

impl ClientClass {
    /// Classifies a client by the user agent and features in its `Node`.
    #[must_use]
    pub fn of(node: &Node) -> Self {
        let grpc = node.client_features.iter().any(|feature| feature == NO_OVERPROVISIONING);
        match node.user_agent_name.as_str() {
            "envoy" if !grpc => Self::Envoy,
            "gRPC Go" => Self::GrpcGo,
            "gRPC Java" => Self::GrpcJava,
            "portolan-rust" => Self::Portolan,
            name if name.starts_with("gRPC C-core") => Self::GrpcCore,
            name if name.starts_with("gRPC Node") => Self::GrpcJs,
            _ => Self::Unknown,
        }
    }

    /// Whether the client is a stock gRPC library. These support no retry budget, per-try timeout or slow start.
    #[must_use]
    pub fn is_stock_grpc(self) -> bool {
        matches!(self, Self::GrpcCore | Self::GrpcJs | Self::GrpcGo | Self::GrpcJava)
    }

    /// Whether the client ejects a bad endpoint unless a policy says otherwise. With outlier detection, grpc-java can lose
    /// the calls to an endpoint that is being removed: they never end, despite their deadline.
    pub(crate) fn ejects_by_default(self) -> bool {
        self != Self::GrpcJava
    }

    /// One class among those that get the same endpoints as this one.
    pub(super) fn for_endpoints(self) -> Self {
        match self {
            Self::GrpcCore => Self::GrpcCore,
            Self::GrpcJs | Self::GrpcGo | Self::GrpcJava => Self::GrpcGo,
            Self::Envoy | Self::Portolan | Self::Unknown => Self::Unknown,
        }
    }

    /// Whether the client can send arbitrary HTTP requests, not only gRPC calls.
    #[must_use]
    pub fn sends_any_http(self) -> bool {
        matches!(self, Self::Envoy | Self::Portolan)
    }

    /// Whether the client may keep its old endpoints after an assignment with no usable endpoint. It must then be
    /// routed to another cluster, which works for every client.
    #[must_use]
    pub fn keeps_last_endpoints(self) -> bool {
        matches!(self, Self::GrpcJava | Self::Unknown)
    }

    /// Whether the client may ignore a deleted resource that is re-created unchanged. Deletions are never sent to it,
    /// and no client needs them.
    #[must_use]
    pub fn loses_what_returns(self) -> bool {
        matches!(self, Self::GrpcJs | Self::Unknown)
    }

    /// Whether a wait-for-ready call that finds no route waits out its deadline, even if a route arrives. C-core selects
    /// a call's cluster only once.
    pub(super) fn routes_calls_once(self) -> bool {
        self == Self::GrpcCore
    }

    /// How early the client may expire a served timeout. C-core takes a call's start time from a clock that lags its
    /// other clock by one to two seconds (grpc/grpc#34547), so with a 1 s timeout nearly every call fails before it is sent.
    #[must_use]
    pub fn times_out_early_by(self) -> Duration {
        if self == Self::GrpcCore { Duration::from_secs(2) } else { Duration::ZERO }
    }

    /// Whether the client may be Envoy, which needs explicit settings for gRPC's built-in behavior.
    #[must_use]
    pub fn may_be_envoy(self) -> bool {
        matches!(self, Self::Envoy | Self::Unknown)
    }
}

/// The version that the client reports, or an empty string.
#[must_use]
pub fn version_of(node: &Node) -> String {
    match &node.user_agent_version_type {
        Some(UserAgentVersionType::UserAgentVersion(version)) => version.clone(),
        Some(UserAgentVersionType::UserAgentBuildVersion(build)) => {
            build.version.as_ref().map_or_else(String::new, |version| {
                format!("{}.{}.{}", version.major_number, version.minor_number, version.patch)
            })
        }
        None => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_client_by_what_it_reports_of_itself() {
        for (name, features, class) in [
            ("envoy", &[][..], ClientClass::Envoy),
            ("envoy", &[NO_OVERPROVISIONING][..], ClientClass::Unknown),
            ("gRPC C-core linux", &[NO_OVERPROVISIONING], ClientClass::GrpcCore),
            ("gRPC Node Pure JS", &[NO_OVERPROVISIONING], ClientClass::GrpcJs),
            ("gRPC Go", &[NO_OVERPROVISIONING], ClientClass::GrpcGo),
            ("gRPC Java", &[NO_OVERPROVISIONING], ClientClass::GrpcJava),
            ("portolan-rust", &[NO_OVERPROVISIONING], ClientClass::Portolan),
            ("", &[], ClientClass::Unknown),
            ("something new", &[NO_OVERPROVISIONING], ClientClass::Unknown),
        ] {
            let node = Node {
                user_agent_name: name.to_owned(),
                client_features: features.iter().map(|feature| (*feature).to_owned()).collect(),
                ..Node::default()
            };
            assert_eq!(ClientClass::of(&node), class, "{name:?}");
        }
    }
}
