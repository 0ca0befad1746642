//! HTTP request errors and their classification.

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

/// A failed request, or a failure while reading its response body.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum HttpError {
    /// No endpoint is available, too many requests are in flight, or the control plane's drop policy dropped the
    /// request.
    #[error("{service}: {source}")]
    NoEndpoint {
        /// The service.
        service: Arc<str>,
        /// The cause.
        source: PickError,
    },
    /// No route matches the request.
    #[error("{service}: {source}")]
    NoRoute {
        /// The service.
        service: Arc<str>,
        /// The cause.
        source: NoRoute,
    },
    /// Too many requests are already waiting for an endpoint.
    #[error("{service}: {limit} requests are already waiting for an endpoint (the cluster's max_pending_requests)")]
    Pending {
        /// The service.
        service: Arc<str>,
        /// The cluster's `max_pending_requests`.
        limit: u32,
    },
    /// The request URI is invalid.
    #[error("invalid request URI: {0}")]
    Uri(#[from] http::Error),
    /// The response did not finish within the request timeout, or did not start within the per-try timeout.
    #[error("{address}: request timed out after {limit:?}")]
    Timeout {
        /// The endpoint.
        address: SocketAddr,
        /// The timeout, from the route or the layer.
        limit: Duration,
    },
    /// The inner client failed.
    #[error("{address}: {source}")]
    Client {
        /// The endpoint.
        address: SocketAddr,
        /// The inner client's error.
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

/// Whether the inner client failed because its connection was lost or could not be opened.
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

/// Whether hyper or the OS reports a connect failure, which means that the request reached no server.
pub(super) fn is_unconnected(error: &BoxError) -> bool {
    causes(error).any(|cause| {
        cause.downcast_ref::<legacy::Error>().is_some_and(legacy::Error::is_connect)
            || cause.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == ErrorKind::ConnectionRefused)
    })
}

/// Whether the server indicated that it did not process the request.
pub(super) fn is_unprocessed(error: &BoxError) -> bool {
    causes(error).any(|cause| cause.downcast_ref::<h2::Error>().is_some_and(retries::is_unprocessed))
}

/// Iterates over an error and its source chain.
fn causes(error: &BoxError) -> impl Iterator<Item = &(dyn Error + 'static)> {
    let first: Option<&(dyn Error + 'static)> = Some(&**error);
    iter::successors(first, |&error| error.source())
}
