//! Decodes and validates the four xDS resource types as gRPC does, keeping only what the balancer needs.
//!
//! Fields that gRPC clients ignore are ignored. Fields that they implement and this client does not are NACKed as "not
//! supported yet", so the control plane can report them. This module is stateless.

mod balancing;
pub mod cluster;
pub mod endpoints;
pub mod listener;
mod outliers;
pub mod route;

#[cfg(test)]
mod tests;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use envoy_types::pb::envoy::config::core::v3::{ConfigSource, config_source::ConfigSourceSpecifier};
use envoy_types::pb::envoy::service::discovery::v3::Resource;
use envoy_types::pb::envoy::r#type::v3::{FractionalPercent, fractional_percent::DenominatorType};
use envoy_types::pb::google::protobuf::{Any, Duration as ProtoDuration};
use prost::Message;

use cluster::Cluster;
use endpoints::Endpoints;
use listener::Listener;
use route::RouteConfig;

/// An xDS resource type. Types are requested in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    /// LDS.
    Listener,
    /// RDS.
    RouteConfiguration,
    /// CDS.
    Cluster,
    /// EDS.
    ClusterLoadAssignment,
}

impl Kind {
    /// All types, in request order.
    pub const ALL: [Self; 4] = [Self::Listener, Self::RouteConfiguration, Self::Cluster, Self::ClusterLoadAssignment];

    /// Returns the type URL.
    #[must_use]
    pub const fn type_url(self) -> &'static str {
        match self {
            Self::Listener => "type.googleapis.com/envoy.config.listener.v3.Listener",
            Self::RouteConfiguration => "type.googleapis.com/envoy.config.route.v3.RouteConfiguration",
            Self::Cluster => "type.googleapis.com/envoy.config.cluster.v3.Cluster",
            Self::ClusterLoadAssignment => "type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment",
        }
    }

    /// Returns the type with this type URL.
    #[must_use]
    pub fn of(type_url: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.type_url() == type_url)
    }

    /// Returns whether a state-of-the-world response lists every subscribed resource, so that omission means deletion
    /// (LDS and CDS).
    #[must_use]
    pub const fn is_complete_in_sotw(self) -> bool {
        matches!(self, Self::Listener | Self::Cluster)
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Listener => "Listener",
            Self::RouteConfiguration => "RouteConfiguration",
            Self::Cluster => "Cluster",
            Self::ClusterLoadAssignment => "ClusterLoadAssignment",
        })
    }
}

/// A valid resource.
#[derive(Debug, Clone, PartialEq)]
pub enum Decoded {
    /// LDS.
    Listener(Arc<Listener>),
    /// RDS.
    RouteConfiguration(Arc<RouteConfig>),
    /// CDS.
    Cluster(Arc<Cluster>),
    /// EDS.
    ClusterLoadAssignment(Arc<Endpoints>),
}

/// A validation error in a resource.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("field:{field} error:{problem}")]
pub struct Invalid {
    /// The field's path.
    pub field: String,
    /// The problem with the field.
    pub problem: String,
}

impl Invalid {
    pub(crate) fn new(field: impl Into<String>, problem: impl Into<String>) -> Self {
        Self { field: field.into(), problem: problem.into() }
    }

    /// Prefixes the error's field path with `field`.
    pub(crate) fn below(self, field: impl fmt::Display) -> Self {
        let field = if self.field.is_empty() { field.to_string() } else { format!("{field}.{}", self.field) };
        Self { field, ..self }
    }
}

const WRAPPER: &str = "type.googleapis.com/envoy.service.discovery.v3.Resource";

/// Removes a resource's `Resource` wrapper, if it has one. Wrappers do not nest.
pub fn unwrap(any: Any) -> Result<Any, Invalid> {
    if any.type_url != WRAPPER {
        return Ok(any);
    }
    let wrapper: Resource = parse("", &any.value)?;
    wrapper.resource.ok_or_else(|| Invalid::new("resource", "the Resource wrapper is empty"))
}

/// A resource's name, with its content or its validation error.
pub type Named = (String, Result<Decoded, Invalid>);

/// Decodes an unwrapped resource of the expected [`Kind`]. An error means that even the name could not be read.
pub fn decode(kind: Kind, any: &Any) -> Result<Named, Invalid> {
    if any.type_url != kind.type_url() {
        return Err(Invalid::new("type_url", format!("unexpected type `{}` in a {kind} response", any.type_url)));
    }
    let (name, content) = match kind {
        Kind::Listener => {
            listener::decode(&any.value).map(|(name, it)| (name, it.map(Arc::new).map(Decoded::Listener)))?
        }
        Kind::RouteConfiguration => {
            route::decode(&any.value).map(|(name, it)| (name, it.map(Arc::new).map(Decoded::RouteConfiguration)))?
        }
        Kind::Cluster => {
            cluster::decode(&any.value).map(|(name, it)| (name, it.map(Arc::new).map(Decoded::Cluster)))?
        }
        Kind::ClusterLoadAssignment => endpoints::decode(&any.value)
            .map(|(name, it)| (name, it.map(Arc::new).map(Decoded::ClusterLoadAssignment)))?,
    };
    if name.is_empty() {
        return Err(Invalid::new("name", "must not be empty"));
    }
    Ok((name, content))
}

/// Parses a message.
fn parse<M: Message + Default>(field: &str, bytes: &[u8]) -> Result<M, Invalid> {
    M::decode(bytes).map_err(|error| Invalid::new(field, format!("cannot be parsed: {error}")))
}

/// Parses the message in an `Any`, which must have this type URL.
fn parse_any<M: Message + Default>(field: &str, any: &Any, type_url: &str) -> Result<M, Invalid> {
    if any.type_url != type_url {
        return Err(Invalid::new(field, format!("unsupported type `{}`; expected `{type_url}`", any.type_url)));
    }
    parse(field, &any.value)
}

/// A duration that is not negative; protobuf's limit is ten thousand years.
fn duration(field: &str, proto: &ProtoDuration) -> Result<Duration, Invalid> {
    let seconds = u64::try_from(proto.seconds).ok().filter(|seconds| *seconds <= 315_576_000_000);
    let nanos = u32::try_from(proto.nanos).ok().filter(|nanos| *nanos < 1_000_000_000);
    match (seconds, nanos) {
        (Some(seconds), Some(nanos)) => Ok(Duration::new(seconds, nanos)),
        _ => Err(Invalid::new(field, format!("{} s {} ns is not a valid duration", proto.seconds, proto.nanos))),
    }
}

/// Converts a required fraction to parts per million, capped at one million.
fn per_million(field: &str, proto: Option<&FractionalPercent>) -> Result<u32, Invalid> {
    let fraction = proto.ok_or_else(|| Invalid::new(field, "must be set"))?;
    let one = match DenominatorType::try_from(fraction.denominator) {
        Ok(DenominatorType::Hundred) => 10_000,
        Ok(DenominatorType::TenThousand) => 100,
        Ok(DenominatorType::Million) => 1,
        Err(_) => return Err(Invalid::new(format!("{field}.denominator"), "is not known")),
    };
    Ok(fraction.numerator.saturating_mul(one).min(1_000_000))
}

/// Rejects a config source other than `ads` or `self`.
fn must_be_this_stream(field: &str, source: Option<&ConfigSource>) -> Result<(), Invalid> {
    match source.and_then(|source| source.config_source_specifier.as_ref()) {
        Some(ConfigSourceSpecifier::Ads(_) | ConfigSourceSpecifier::Self_(_)) => Ok(()),
        _ => Err(Invalid::new(field, "must be ads or self")),
    }
}
