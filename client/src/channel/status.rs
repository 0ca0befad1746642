//! Extracts the gRPC status from a response of a gRPC server, a non-gRPC proxy or a faulty peer.

use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode};
use tonic::Code;
use tonic::metadata::MetadataMap;

const STATUS: HeaderName = HeaderName::from_static("grpc-status");
const MESSAGE: HeaderName = HeaderName::from_static("grpc-message");
const DETAILS: &str = "grpc-status-details-bin";

/// The `grpc-status` code in headers or trailers, if present.
pub(super) fn code(headers: &HeaderMap) -> Option<Code> {
    headers.get(STATUS).map(|code| Code::from_bytes(code.as_bytes()))
}

/// Removes status details that are not valid base64, because tonic would panic on them in the caller's task.
pub(super) fn drop_bad_details(headers: &mut HeaderMap) {
    if headers.contains_key(DETAILS) {
        let metadata = MetadataMap::from_headers(headers.clone());
        if metadata.get_bin(DETAILS).is_some_and(|details| details.to_bytes().is_err()) {
            headers.remove(DETAILS);
        }
    }
}

/// Adds a gRPC status to an HTTP error response that has none, following gRPC's "HTTP to gRPC Status Code Mapping".
pub(super) fn translate<B>(response: &mut Response<B>) {
    let http = response.status();
    if http == StatusCode::OK || response.headers().contains_key(STATUS) {
        return;
    }
    let code = match http.as_u16() {
        400 => Code::Internal,
        401 => Code::Unauthenticated,
        403 => Code::PermissionDenied,
        404 => Code::Unimplemented,
        429 | 502..=504 => Code::Unavailable,
        _ => Code::Unknown,
    };
    response.headers_mut().insert(STATUS, HeaderValue::from(code as i32));
    if let Ok(message) = HeaderValue::try_from(format!("the endpoint returned HTTP {http} without a gRPC status")) {
        response.headers_mut().insert(MESSAGE, message);
    }
}
