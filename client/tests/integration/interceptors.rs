//! Generated tonic clients accept an interceptor together with a channel.

use portolan_client::channel::Picked;
use tonic::{Code, Request, Status};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

use crate::support::{Backend, assignment, channel, locality};

#[tokio::test]
async fn an_interceptor_sees_each_call_and_may_refuse_it() {
    let backend = Backend::start().await;
    let (channel, _source) = channel(assignment(vec![vec![locality("a", 1, &[backend.address])]]), 1).await;
    let mut health = HealthClient::with_interceptor(channel, |request: Request<()>| {
        if request.metadata().contains_key("token") { Ok(request) } else { Err(Status::unauthenticated("no token")) }
    });
    let status = health.check(HealthCheckRequest::default()).await.unwrap_err();
    assert_eq!(status.code(), Code::Unauthenticated);
    assert_eq!(backend.calls(), 0);

    let mut request = Request::new(HealthCheckRequest::default());
    request.metadata_mut().insert("token", "secret".parse().unwrap());
    let response = health.check(request).await.unwrap();
    assert_eq!(response.extensions().get::<Picked>().unwrap().address, backend.address);
    assert_eq!(backend.calls(), 1);
}
