//! Statuses that the channel generates, and their source errors.

use std::error::Error;
use std::sync::Arc;

use tonic::{Code, Status};

use super::Picked;
use crate::balancer::PickError;
use crate::routing::RoutingError;

/// The source error of a status that the channel generated, as opposed to one from a server.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{what}")]
pub struct CallError {
    /// The kind of failure.
    pub failure: Failure,
    /// The endpoint of the last attempt, if there was one.
    pub picked: Option<Picked>,
    what: String,
}

/// The kind of a [`CallError`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Failure {
    /// No route matches the call, or the matching route has no destination.
    NoRoute,
    /// No endpoint was available, too many calls were in flight, or the control plane's drop policy dropped the call.
    NoEndpoint,
    /// Too many calls were already waiting for an endpoint.
    Pending,
    /// The connection failed, or the request could not be sent.
    Broken,
    /// The server ended the stream without a status.
    Reset,
    /// The deadline was exceeded.
    Deadline,
}

impl Picked {
    /// Returns the endpoint of the last attempt of a call that failed in the channel. Returns `None` if there was no
    /// attempt or the status came from a server.
    pub fn of(status: &tonic::Status) -> Option<&Self> {
        CallError::of(status)?.picked.as_ref()
    }
}

impl CallError {
    /// Returns the error behind a status, if the channel generated it.
    pub fn of(status: &Status) -> Option<&Self> {
        status.source()?.downcast_ref()
    }
}

/// A status with its [`CallError`].
pub(super) fn status(code: Code, failure: Failure, picked: Option<Picked>, what: String) -> Status {
    let mut status = Status::new(code, what.clone());
    status.set_source(Arc::new(CallError { failure, picked, what }));
    status
}

/// The status for a call that routing could not assign to a cluster.
pub(super) fn no_way(service: &str, error: &RoutingError) -> Status {
    match error {
        RoutingError::Route(why) => status(Code::Unavailable, Failure::NoRoute, None, format!("{service}: {why}")),
        RoutingError::Pick(why) => no_endpoint(service, why),
    }
}

pub(super) fn no_endpoint(service: &str, error: &PickError) -> Status {
    status(Code::Unavailable, Failure::NoEndpoint, None, format!("{service}: {error}"))
}

/// The status for a deadline that expired before an endpoint was ready.
pub(super) fn too_late(service: &str, why: Option<&PickError>) -> Status {
    let why = why.map_or_else(String::new, |why| format!(": {why}"));
    let what = format!("{service}: deadline exceeded before an endpoint was ready{why}");
    status(Code::DeadlineExceeded, Failure::Deadline, None, what)
}

/// The deadline passed before the endpoint of the last attempt answered.
pub(super) fn no_answer(service: &str, picked: &Picked) -> Status {
    let what = format!("{service}: deadline exceeded waiting for a response from {}", picked.address);
    status(Code::DeadlineExceeded, Failure::Deadline, Some(picked.clone()), what)
}

pub(super) fn too_many_wait(service: &str, limit: u32) -> Status {
    let what =
        format!("{service}: {limit} calls are already waiting for an endpoint (the cluster's max_pending_requests)");
    status(Code::Unavailable, Failure::Pending, None, what)
}

/// Maps an HTTP/2 error to a status as the gRPC protocol specifies. Connection failures are UNAVAILABLE.
pub(super) fn broken(error: &h2::Error, picked: &Picked) -> Status {
    let address = picked.address;
    let (code, failure, what) = match error.reason() {
        Some(reason) if error.is_reset() => {
            let code = match reason {
                h2::Reason::REFUSED_STREAM => Code::Unavailable,
                h2::Reason::CANCEL => Code::Cancelled,
                h2::Reason::ENHANCE_YOUR_CALM => Code::ResourceExhausted,
                h2::Reason::INADEQUATE_SECURITY => Code::PermissionDenied,
                _ => Code::Internal,
            };
            (code, Failure::Reset, format!("{address}: stream reset: {reason}"))
        }
        _ => (Code::Unavailable, Failure::Broken, format!("{address}: connection lost: {error}")),
    };
    status(code, failure, Some(picked.clone()), what)
}

/// Whether a status code indicates a fault of the endpoint rather than of the request.
pub(crate) fn is_the_endpoints_fault(code: Code) -> bool {
    use Code::{DataLoss, DeadlineExceeded, Internal, ResourceExhausted, Unavailable, Unknown};
    matches!(code, DataLoss | DeadlineExceeded | Internal | ResourceExhausted | Unavailable | Unknown)
}
