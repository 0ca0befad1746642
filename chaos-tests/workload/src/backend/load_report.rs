//! A backend's ORCA load report, sent in the response trailers.

use http::Response;
use http_body_util::BodyExt;
use portolan_client::orca::OrcaReport;
use prost::Message;
use tonic::body::Body;
use tonic::metadata::{BinaryMetadataValue, MetadataMap};

const TRAILER: &str = "endpoint-load-metrics-bin";
/// The named metric in every report: the number of calls in flight at the backend, including this one.
pub const IN_FLIGHT: &str = "in_flight";

/// A report of `in_flight` calls in flight.
pub(super) fn report(in_flight: usize) -> OrcaReport {
    let in_flight = u32::try_from(in_flight).unwrap_or(u32::MAX);
    OrcaReport { named_metrics: [(IN_FLIGHT.to_owned(), f64::from(in_flight))].into(), ..OrcaReport::default() }
}

/// Moves the report from the response's extensions to its trailers.
pub(super) fn attach(mut response: Response<Body>) -> Response<Body> {
    let Some(report) = response.extensions_mut().remove::<OrcaReport>() else { return response };
    let mut metadata = MetadataMap::new();
    metadata.insert_bin(TRAILER, BinaryMetadataValue::from_bytes(&report.encode_to_vec()));
    let metadata = metadata.into_headers();
    response.map(|body| {
        Body::new(body.map_frame(move |mut frame| {
            if let Some(trailers) = frame.trailers_mut() {
                trailers.extend(metadata.clone());
            }
            frame
        }))
    })
}

#[cfg(test)]
mod tests {
    use http::{HeaderMap, HeaderValue};
    use http_body_util::{Empty, Full};
    use tonic::codegen::Bytes;

    use super::*;

    #[tokio::test]
    async fn a_response_ends_with_the_load_report_and_keeps_its_other_trailers() {
        let mut status = HeaderMap::new();
        status.insert("grpc-status", HeaderValue::from_static("0"));
        let answer = Full::new(Bytes::from_static(b"answer")).with_trailers(async move { Some(Ok(status)) });
        let mut response = Response::new(Body::new(answer));
        response.extensions_mut().insert(report(3));
        let answer = attach(response).into_body().collect().await.unwrap();
        let trailers = answer.trailers().unwrap().clone();
        assert_eq!(trailers["grpc-status"], "0");
        assert_eq!(OrcaReport::of(&trailers).unwrap().named_metrics[IN_FLIGHT], 3.0);
        assert_eq!(answer.to_bytes(), "answer");

        let silent = attach(Response::new(Body::new(Empty::new()))).into_body().collect().await.unwrap();
        assert!(silent.trailers().is_none());
    }
}
