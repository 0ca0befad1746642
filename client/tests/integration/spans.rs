//! The fields of each attempt's span.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use http_body_util::Empty;
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use portolan_client::http::BalanceLayer;
use portolan_client::xds::model::Retry;
use portolan_client::xds::routing::Routing;
use tower::{Layer, ServiceExt};
use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Dispatch, Event, Metadata, Subscriber};

use crate::support::{Backend, assignment, call, channel, locality, soon};

/// The fields of a span, as they are printed.
#[derive(Debug, Default)]
struct Fields(BTreeMap<&'static str, String>);

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.0.insert(field.name(), format!("{value:?}"));
    }
}

/// Remembers the spans of attempts.
#[derive(Debug, Clone, Default)]
struct Attempts(Arc<Mutex<Vec<Fields>>>);

impl Subscriber for Attempts {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_span() && metadata.name() == "attempt"
    }

    fn new_span(&self, span: &Attributes<'_>) -> Id {
        let mut fields = Fields::default();
        span.record(&mut fields);
        let mut spans = self.0.lock().unwrap();
        spans.push(fields);
        Id::from_u64(spans.len() as u64)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn event(&self, _: &Event<'_>) {}
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}

impl Attempts {
    /// Records this thread's spans until the returned guard is dropped.
    fn subscribe() -> (Self, impl Sized) {
        let attempts = Self::default();
        // With only one subscriber, tracing asks the first thread to reach a callsite, possibly another test's, whether
        // the span is enabled, and caches the result for all threads. A second subscriber prevents that.
        let another = Dispatch::new(attempts.clone());
        let subscribed = tracing::subscriber::set_default(attempts.clone());
        (attempts, (subscribed, another))
    }

    /// The last `N` attempts: the address, locality, priority and number of each, and its reason.
    fn last<const N: usize>(&self) -> [(String, String); N] {
        let spans = self.0.lock().unwrap();
        let describe = |Fields(fields): &Fields| {
            assert_eq!(fields["service"], "\"checkout.shop\"");
            let target = ["address", "locality", "priority", "attempts"].map(|field| fields[field].as_str());
            (target.join(" "), fields["reason"].clone())
        };
        let last = spans.last_chunk::<N>().expect("there are so many");
        last.each_ref().map(describe)
    }
}

#[tokio::test]
async fn each_attempt_has_a_span_with_its_endpoint_and_reason() {
    let backends = Backend::start_many(2).await;
    backends[0].behaviour.code.store(tonic::Code::Unavailable as i32, std::sync::atomic::Ordering::Relaxed);
    let addresses = [backends[0].address, backends[1].address];
    let assignment = assignment(vec![vec![locality("a", 1, &addresses)]]);
    let routing = Routing::with(assignment, |forward| forward.retry = Some(Retry::new(1)));
    let (channel, _source) = channel(routing, 2).await;
    let (attempts, _subscribed) = Attempts::subscribe();
    let repeated = async { while call(&channel).await.unwrap().attempts < 2 {} };
    soon("a call is tried again", repeated).await;
    let [(first, why), (second, why_again)] = attempts.last::<2>();
    assert_eq!(first, format!("{} region/a/cluster 0 1", addresses[0]));
    assert!(why.starts_with("first attempt: 1 in flight"), "{why}");
    assert_eq!(second, format!("{} region/a/cluster 0 2", addresses[1]));
    assert!(why_again.starts_with("retry: 1 in flight"), "{why_again}");
}

#[tokio::test]
async fn the_layer_for_http_records_the_same_fields() {
    let backend = Backend::start().await;
    let layer = BalanceLayer::to("checkout.shop", [backend.address]);
    layer.ready().await.unwrap();
    let (attempts, _subscribed) = Attempts::subscribe();
    // A gRPC server also responds to unknown paths.
    let client = layer.layer(Client::builder(TokioExecutor::new()).http2_only(true).build_http());
    let request = http::Request::get("/cart").body(Empty::<Bytes>::new()).unwrap();
    client.oneshot(request).await.unwrap();
    let [(attempt, why)] = attempts.last::<1>();
    assert_eq!(attempt, format!("{} // 0 1", backend.address));
    assert_eq!(why, "first attempt: 1 in flight; no other endpoint compared");
}
