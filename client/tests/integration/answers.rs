//! What a channel observes about responses: their start, their cancellation, and their trailers.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use h2::server::SendResponse;
use http::{HeaderMap, Response};
use http_body_util::BodyExt;
use portolan_client::Channel;
use portolan_client::balancer::{Cost, Member, RequestInfo, Strategy};
use portolan_client::channel::{Options, Picked, RequestHints};
use portolan_client::load::{LoadRecorder, MetricSum};
use portolan_client::orca::OrcaReport;
use portolan_client::xds::model::{Assignment, Resolution};
use prost::Message;
use tokio::sync::watch;
use tonic::Request;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

use crate::hedges::hedged;
use crate::support::{Backend, assignment, balancer, call, channel, connected, locality, soon, until};
use crate::wire::{post, server};

/// Responds with an empty message, these trailers, and the status OK.
fn answer(mut respond: SendResponse<Bytes>, mut trailers: HeaderMap) {
    let mut answer = respond.send_response(Response::new(()), false).unwrap();
    answer.send_data(Bytes::from_static(&[0; 5]), false).unwrap();
    trailers.insert("grpc-status", "0".parse().unwrap());
    answer.send_trailers(trailers).unwrap();
}

fn over(addresses: &[SocketAddr]) -> Assignment {
    assignment(vec![vec![locality("a", 1, addresses)]])
}

/// Counts the responses that have started.
#[derive(Debug)]
struct Begun(Arc<AtomicU64>);

impl Strategy for Begun {
    type Node = ();
    type Table = ();

    fn node(&self, _: SocketAddr) {}
    fn table(&self, _: &[Member<()>]) {}
    fn answered(&self, _: &(), _: Duration, _: Cost) {
        self.0.fetch_add(1, Relaxed);
    }
}

#[tokio::test]
async fn an_answer_begins_with_its_first_message_not_with_its_head() {
    let (release, released) = watch::channel(false);
    let address = server(move |_, mut respond| {
        let mut released = released.clone();
        async move {
            let mut answer = respond.send_response(Response::new(()), false).unwrap();
            released.wait_for(|released| *released).await.unwrap();
            answer.send_data(Bytes::from_static(b"token"), false).unwrap();
            answer.send_trailers(HeaderMap::new()).unwrap();
        }
    })
    .await;
    let begun = Arc::new(AtomicU64::new(0));
    let (_source, resolutions) = watch::channel(Resolution::from(over(&[address])));
    let options = Options { strategies: Begun(Arc::clone(&begun)).into(), ..Options::new(1) };
    let mut channel = Channel::over("checkout.shop", resolutions, options);
    let mut response = post(&mut channel, tonic::body::Body::empty()).await.into_body();
    assert_eq!(begun.load(Relaxed), 0, "the head is all that came");
    release.send_replace(true);
    assert_eq!(response.frame().await.unwrap().unwrap().into_data().unwrap(), "token");
    assert_eq!(begun.load(Relaxed), 1);
    assert!(response.frame().await.unwrap().unwrap().is_trailers());
    assert_eq!(begun.load(Relaxed), 1, "once");
}

#[tokio::test]
async fn other_calls_go_to_a_new_endpoint_beside_a_stream_of_which_only_the_head_has_come() {
    let old = Backend::start().await;
    let new = server(|_, mut respond| async move {
        let _answer = respond.send_response(Response::new(()), false).unwrap();
        std::future::pending().await
    })
    .await;
    let at_once = |addresses: &[SocketAddr]| {
        let mut assignment = over(addresses);
        assignment.warmup.window = Duration::ZERO;
        assignment
    };
    let (mut channel, source) = channel(at_once(&[old.address]), 1).await;
    source.send_replace(Resolution::from(at_once(&[old.address, new])));
    connected(&channel, 2).await;
    let first = async {
        loop {
            let response = post(&mut channel, tonic::body::Body::empty()).await;
            if response.extensions().get::<Picked>().unwrap().address == new {
                break response;
            }
        }
    };
    let _stream = soon("the new one is asked", first).await;
    let balancer = balancer(&channel);
    let held_there = || {
        let held: Vec<_> = (0..10).map(|_| balancer.pick(&RequestInfo::default()).unwrap().hold()).collect();
        held.iter().any(|pick| pick.endpoint().address() == new)
    };
    let others = until(held_there);
    soon("it is asked by others, too", others).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_endpoint_that_answers_no_call_is_avoided_by_callers_that_time_out() {
    let backends = Backend::start_many(2).await;
    let (channel, _source) = channel(over(&[backends[0].address, backends[1].address]), 2).await;
    let both = async {
        while backends.iter().any(|backend| backend.calls() < 3) {
            call(&channel).await.unwrap();
        }
    };
    soon("both are asked", both).await;
    // The backend still answers PINGs, so its connection stays healthy.
    backends[0].behaviour.latency.store(600_000, Relaxed);
    let avoided = async {
        let mut in_a_row = 0;
        while in_a_row < 50 {
            let answered = tokio::time::timeout(Duration::from_millis(50), call(&channel)).await;
            in_a_row = if answered.is_ok() { in_a_row + 1 } else { 0 };
        }
    };
    soon("hardly anybody goes there", avoided).await;
    let endpoints = balancer(&channel).wanted();
    assert!(endpoints.iter().all(|endpoint| endpoint.outcomes().1 == 0), "who gives up reports no failure");
}

#[tokio::test]
async fn an_abandoned_call_is_neither_a_success_nor_an_error_in_load_reports() {
    let backend = Backend::start().await;
    backend.behaviour.latency.store(600_000, Relaxed);
    let load = LoadRecorder::new();
    let reported = Assignment { report_load: true, ..over(&[backend.address]) };
    let (_source, resolutions) = watch::channel(Resolution::from(reported));
    let channel = Channel::over("checkout.shop", resolutions, Options { load: load.clone(), ..Options::new(1) });
    let open = tokio::spawn(async move { call(&channel).await });
    soon("the call begins", until(|| backend.calls() > 0)).await;
    open.abort();
    assert!(open.await.unwrap_err().is_cancelled());
    let line = load.drain(|_| true).into_values().flat_map(|cluster| cluster.localities).next().unwrap();
    assert_eq!((line.issued, line.succeeded, line.failed, line.in_progress), (1, 0, 0, 0));
}

#[tokio::test]
async fn load_in_trailers_is_reported_and_garbage_fails_no_call() {
    let report = OrcaReport { cpu_utilization: 0.5, ..OrcaReport::default() }.encode_to_vec();
    let mut good = MetadataMap::new();
    good.insert_bin("endpoint-load-metrics-bin", MetadataValue::from_bytes(&report));
    let garbage =
        |text: &str| HeaderMap::from_iter([("endpoint-load-metrics-bin".parse().unwrap(), text.parse().unwrap())]);
    // Invalid base64; an invalid message in valid base64; a utilization of NaN.
    let mut remaining = vec![good.into_headers(), garbage("%%%"), garbage("/////w"), garbage("CQAAAAAAAPh/")];
    let calls = remaining.len();
    remaining.reverse();
    let remaining = Arc::new(Mutex::new(remaining));
    let address = server(move |_, respond| {
        let trailers = remaining.lock().unwrap().pop().unwrap();
        async move { answer(respond, trailers) }
    })
    .await;
    let load = LoadRecorder::new();
    let reported = Assignment { report_load: true, ..over(&[address]) };
    let (_source, resolutions) = watch::channel(Resolution::from(reported));
    let channel = Channel::over("checkout.shop", resolutions, Options { load: load.clone(), ..Options::new(1) });
    for _ in 0..calls {
        call(&channel).await.unwrap();
    }
    let line = load.drain(|_| true).into_values().flat_map(|cluster| cluster.localities).next().unwrap();
    assert_eq!(line.succeeded, calls as u64);
    assert_eq!(line.metrics, BTreeMap::from([("cpu_utilization".to_owned(), MetricSum { requests: 1, total: 0.5 })]));
}

#[tokio::test]
async fn each_attempt_sends_the_remaining_deadline() {
    let timeouts = Arc::new(Mutex::new(Vec::<u64>::new()));
    let seen = Arc::clone(&timeouts);
    let refusing = server(move |request, mut respond| {
        let timeout = request.headers()["grpc-timeout"].to_str().unwrap().strip_suffix('u').unwrap().parse().unwrap();
        seen.lock().unwrap().push(timeout);
        async move { respond.send_reset(h2::Reason::REFUSED_STREAM) }
    })
    .await;
    let (channel, _source) = channel(over(&[refusing]), 1).await;
    let mut request = Request::new(HealthCheckRequest::default());
    request.set_timeout(Duration::from_secs(60));
    HealthClient::new(channel).check(request).await.unwrap_err();
    let timeouts = timeouts.lock().unwrap();
    assert!(timeouts.len() > 1 && timeouts[0] <= 60_000_000, "{timeouts:?}");
    assert!(timeouts.windows(2).all(|pair| pair[1] < pair[0]), "{timeouts:?}");
}

#[tokio::test]
async fn a_call_whose_first_attempt_was_refused_still_gets_a_second_one_beside_a_slow_one() {
    // The first attempt is refused, the second gets no response, and the third succeeds.
    let asked = Arc::new(AtomicU64::new(0));
    let one = || {
        let asked = Arc::clone(&asked);
        server(move |_, mut respond| {
            let turn = asked.fetch_add(1, Relaxed);
            async move {
                match turn {
                    0 => respond.send_reset(h2::Reason::REFUSED_STREAM),
                    1 => std::future::pending().await,
                    _ => answer(respond, HeaderMap::new()),
                }
            }
        })
    };
    let addresses = [one().await, one().await, one().await];
    let (channel, _source) = channel(over(&addresses), 3).await;
    connected(&channel, 3).await;
    // The refusal must arrive before the delay ends, also on a busy machine.
    let picked = soon("the third answers", hedged(&channel, 300)).await.unwrap();
    assert_eq!(picked.attempts, 3);
}

#[tokio::test]
async fn details_that_are_no_base64_leave_a_call_its_status() {
    for in_the_head in [true, false] {
        let address = server(move |_, mut respond| async move {
            let status = Response::builder().header("grpc-status", "5").header("grpc-status-details-bin", "!!!");
            let status = status.body(()).unwrap();
            if in_the_head {
                respond.send_response(status, true).unwrap();
            } else {
                let mut answer = respond.send_response(Response::new(()), false).unwrap();
                answer.send_trailers(status.headers().clone()).unwrap();
            }
        });
        let (channel, _source) = channel(over(&[address.await]), 1).await;
        assert_eq!(call(&channel).await.unwrap_err().code(), tonic::Code::NotFound);
    }
}

/// Keeps the cost and the prompt of the last request.
#[derive(Debug)]
struct LastRequest(watch::Sender<(Cost, Vec<u64>)>);

impl Strategy for LastRequest {
    type Node = ();
    type Table = ();

    fn node(&self, _: SocketAddr) {}
    fn table(&self, _: &[Member<()>]) {}
    fn started(&self, _: &(), request: &RequestInfo<'_>) {
        self.0.send_replace((request.cost, request.prefix.to_vec()));
    }
}

#[tokio::test]
async fn a_calls_cost_and_prompt_reach_the_strategy() {
    let (backend, recorded) = (Backend::start().await, watch::Sender::default());
    let (_source, resolutions) = watch::channel(Resolution::from(over(&[backend.address])));
    let options = Options { strategies: LastRequest(recorded.clone()).into(), ..Options::new(1) };
    let cost = Cost { first: 900, rest: 40 };
    let mut request = Request::new(HealthCheckRequest::default());
    request.extensions_mut().insert(RequestHints { cost, prefix: Some([7, 8].into()), ..RequestHints::default() });
    HealthClient::new(Channel::over("checkout.shop", resolutions, options)).check(request).await.unwrap();
    assert_eq!(*recorded.borrow(), (cost, vec![7, 8]));
}
