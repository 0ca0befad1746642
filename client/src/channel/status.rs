//! The status that a response carries, whoever sent it: a gRPC server, a proxy that knows nothing of gRPC, or something broken.

use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode};
use tonic::Code;
use tonic::metadata::MetadataMap;

const STATUS: HeaderName = HeaderName::from_static("grpc-status");
const MESSAGE: HeaderName = HeaderName::from_static("grpc-message");
const DETAILS: &str = "grpc-status-details-bin";

/// The code in a head or in trailers, if there is one.
pub(super) fn code(headers: &HeaderMap) -> Option<Code> {
    headers.get(STATUS).map(|code| Code::from_bytes(code.as_bytes()))
}

/// Takes details away that are no base64: tonic panics on them, in the caller's task.
pub(super) fn drop_bad_details(headers: &mut HeaderMap) {
    if headers.contains_key(DETAILS) {
        let metadata = MetadataMap::from_headers(headers.clone());
        if metadata.get_bin(DETAILS).is_some_and(|details| details.to_bytes().is_err()) {
            headers.remove(DETAILS);
        }
    }
}

/// Gives an error of HTTP that has no status of gRPC the one that gRPC's "HTTP to gRPC Status Code Mapping" names.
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
