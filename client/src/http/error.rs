//! Why a request has no response, or not the whole of it, and whose fault that is.

use std::error::Error;
use std::io::{self, ErrorKind};
use std::iter;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use hyper_util::client::legacy;
use tower::BoxError;

use crate::balancer::PickError;
use crate::routing::RoutingError;
use crate::upstream::retries;
use crate::xds::routing::NoRoute;

/// Why a request has no response, or why the response's body broke off.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum HttpError {
    /// There is no endpoint to send it to, too many are open, or the control plane has it dropped.
    #[error("{service}: {source}")]
    NoEndpoint {
        /// The service.
        service: Arc<str>,
        /// Why not.
        source: PickError,
    },
    /// No route of the service takes it.
    #[error("{service}: {source}")]
    NoRoute {
        /// The service.
        service: Arc<str>,
        /// Why not.
        source: NoRoute,
    },
    /// Too many requests wait for an endpoint already.
    #[error("{service}: {limit} requests wait for an endpoint already, which is the cluster's max_pending_requests")]
    Pending {
        /// The service.
        service: Arc<str>,
        /// How many may.
        limit: u32,
    },
    /// Its URI cannot be sent to an endpoint.
    #[error("the request's URI: {0}")]
    Uri(#[from] http::Error),
    /// The answer did not end, or one try's did not begin, in the time that the route allows.
    #[error("{address}: no whole answer within {limit:?}")]
    Timeout {
        /// The endpoint.
        address: SocketAddr,
        /// What the route says, or the layer.
        limit: Duration,
    },
    /// The client below failed.
    #[error("{address}: {source}")]
    Client {
        /// The endpoint.
        address: SocketAddr,
        /// What the client said.
        source: BoxError,
    },
}

impl HttpError {
    pub(super) fn nowhere(service: &Arc<str>, why: RoutingError) -> Self {
        let service = Arc::clone(service);
        match why {
            RoutingError::Pick(source) => Self::NoEndpoint { service, source },
            RoutingError::Route(source) => Self::NoRoute { service, source },
        }
    }
}

/// Whether a client failed since its connection is gone, or none could be made.
pub(super) fn is_disconnected(error: &BoxError) -> bool {
    let io = causes(error).find_map(|cause| cause.downcast_ref::<io::Error>());
    io.is_some_and(|error| {
        matches!(
            error.kind(),
            ErrorKind::ConnectionRefused
                | ErrorKind::ConnectionReset
                | ErrorKind::ConnectionAborted
                | ErrorKind::NotConnected
                | ErrorKind::BrokenPipe
                | ErrorKind::HostUnreachable
                | ErrorKind::NetworkUnreachable
                | ErrorKind::TimedOut
                | ErrorKind::UnexpectedEof
        )
    })
}

/// Whether no connection could be made, as hyper's client says it or the system: then the request reached no server.
pub(super) fn is_unconnected(error: &BoxError) -> bool {
    causes(error).any(|cause| {
        cause.downcast_ref::<legacy::Error>().is_some_and(legacy::Error::is_connect)
            || cause.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == ErrorKind::ConnectionRefused)
    })
}

/// Whether the server says that it did nothing for the request.
pub(super) fn is_unprocessed(error: &BoxError) -> bool {
    causes(error).any(|cause| cause.downcast_ref::<h2::Error>().is_some_and(retries::is_unprocessed))
}

/// An error and all that is behind it.
fn causes(error: &BoxError) -> impl Iterator<Item = &(dyn Error + 'static)> {
    let first: Option<&(dyn Error + 'static)> = Some(&**error);
    iter::successors(first, |&error| error.source())
}
