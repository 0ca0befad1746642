//! Route matches and filters on a real Envoy, over plain HTTP, with a backend that echoes the request.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Context;
use http::{HeaderMap, Uri};
use portolan_workload::echo::CallRequest;
use portolan_workload::echo::echo_client::EchoClient;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;
use tonic::transport::Channel;

use super::objects::{route_with, web_server};
use super::{Gateway, LOOK_EVERY};
use crate::poll::Poller;
use crate::sockets;
use crate::suites::interop::cases::WITHIN;
use crate::suites::interop::federation::{Federation, PORT};

const FILE: &str = "rules.yaml";
const ANSWERS_WITHIN: Duration = Duration::from_secs(5);

const RULES: &str = r"
  - matches:
    - path: {type: Exact, value: /exact}
    - path: {type: PathPrefix, value: /prefix}
    - path: {type: RegularExpression, value: '/a--\d+'}
    - {path: {value: /method}, method: DELETE}
    - {path: {value: /query}, queryParams: [{name: colour, value: blue}]}
    backendRefs: [{name: mirror, port: 80}]
  - matches: [{path: {value: /moved}}]
    filters: [{type: RequestRedirect, requestRedirect: {scheme: https, statusCode: 301}}]
  - matches: [{path: {value: /old}}]
    filters:
    - type: URLRewrite
      urlRewrite: {hostname: inner.test, path: {type: ReplacePrefixMatch, replacePrefixMatch: /new}}
    backendRefs: [{name: mirror, port: 80}]
  - matches: [{path: {value: /headers}}]
    filters:
    - type: RequestHeaderModifier
      requestHeaderModifier: {set: [{name: x-set, value: '100%'}], add: [{name: x-add, value: new}], remove: [x-remove]}
    - type: ResponseHeaderModifier
      responseHeaderModifier: {set: [{name: x-answer, value: changed}]}
    backendRefs: [{name: mirror, port: 80}]";

/// Not valid RE2. If it were sent, Envoy would NACK all routes of the listener.
const NOT_RE2: &str = "
  - matches: [{path: {type: RegularExpression, value: '/static/**'}}]
    backendRefs: [{name: mirror, port: 80}]";

/// A request, the expected status, and text that the response must contain.
type Case = (&'static str, u16, &'static str);

const CHECKS: [(&str, &[Case]); 4] = [
    ("a route with an invalid regular expression does not affect others", &[("GET /exact", 200, "")]),
    ("the gateway redirects plain HTTP", &[("GET /moved/a", 301, "location: https://rules.test/moved/a\r\n")]),
    (
        "matches by path, regular expression, method and query",
        &[
            ("GET /exact/a", 404, ""),
            ("GET /prefix/a", 200, ""),
            ("GET /prefixed", 404, ""),
            ("GET /a--12", 200, ""),
            ("GET /a--12b", 404, ""),
            ("DELETE /method", 200, ""),
            ("GET /method", 404, ""),
            ("GET /query?colour=blue", 200, ""),
            ("GET /query?colour=red", 404, ""),
        ],
    ),
    (
        "filters change headers, host and path",
        &[
            ("GET /old/a?b=c", 200, "/new/a?b=c host=inner.test;"),
            ("GET /headers", 200, "x-set=100%;x-add=old,new;x-remove=;"),
            ("GET /headers", 200, "x-answer: changed\r\n"),
        ],
    ),
];

/// Publishes the routes to running gateways, records each gateway's results, and deletes the routes.
pub(super) async fn play(federation: &mut Federation, gateways: &mut [Gateway]) -> anyhow::Result<()> {
    let host = federation.addresses.host();
    let address = federation.addresses.port(host, None)?;
    let listener = sockets::listen(address).context("cannot listen as a gateway's backend")?;
    let router: axum::Router = axum::Router::new().fallback(mirror);
    let _mirror = AbortOnDropHandle::new(tokio::spawn(async move { axum::serve(listener, router).await }));
    let anchored = format!(
        "
  - matches: [{{method: {{type: RegularExpression, service: '^portolan.*Echo$', method: '^Ca.*$'}}}}]
    backendRefs: [{{name: near, port: {PORT}}}]"
    );
    let objects = [
        web_server("mirror", address),
        route_with("HTTPRoute", "rules", RULES, gateways),
        route_with("HTTPRoute", "static", NOT_RE2, gateways),
        route_with("GRPCRoute", "anchored", &anchored, gateways),
    ];
    federation.publish(FILE, objects.concat())?;
    let poller = Poller::new(WITHIN, LOOK_EVERY);
    for gateway in gateways {
        let plain = gateway.plain;
        // All routes of a listener arrive in one update, so waiting for one is enough.
        while ask(plain, &[("GET /exact", 200, "")]).await.is_err() && poller.again().await {}
        for (check, cases) in CHECKS {
            note(gateway, check, ask(plain, cases).await);
        }
        note(gateway, "a GRPCRoute's anchored regular expression matches", call(plain).await);
    }
    federation.unpublish(FILE)
}

fn note(gateway: &mut Gateway, check: &'static str, outcome: anyhow::Result<()>) {
    match outcome {
        Ok(()) => gateway.found(check, true, "responses match the route".to_owned()),
        Err(error) => gateway.found(check, false, format!("{error:#}")),
    }
}

async fn mirror(uri: Uri, headers: HeaderMap) -> String {
    let shown = ["host", "x-set", "x-add", "x-remove"].map(|name| {
        let values: Vec<&str> = headers.get_all(name).iter().filter_map(|value| value.to_str().ok()).collect();
        format!("{name}={};", values.join(","))
    });
    format!("{uri} {}", shown.concat())
}

async fn ask(address: SocketAddr, cases: &[Case]) -> anyhow::Result<()> {
    for (request, status, text) in cases {
        let answer = timeout(ANSWERS_WITHIN, answer(address, request)).await.context("no response within 5 s")??;
        let fits = answer.starts_with(&format!("HTTP/1.1 {status} ")) && answer.contains(*text);
        anyhow::ensure!(fits, "{request}: expected {status} with {text:?}, got {answer:?}");
    }
    Ok(())
}

async fn answer(address: SocketAddr, request: &str) -> anyhow::Result<String> {
    let mut stream = sockets::connect(address, ANSWERS_WITHIN).await?;
    let headers = "host: rules.test\r\nconnection: close\r\nx-set: old\r\nx-add: old\r\nx-remove: old\r\n";
    stream.write_all(format!("{request} HTTP/1.1\r\n{headers}\r\n").as_bytes()).await?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await?;
    Ok(answer)
}

async fn call(address: SocketAddr) -> anyhow::Result<()> {
    let endpoint = Channel::from_shared(format!("http://{address}"))?.origin(Uri::from_static("http://anchored.test"));
    let mut client = EchoClient::new(endpoint.connect_lazy());
    timeout(ANSWERS_WITHIN, client.call(CallRequest {})).await.context("no response within 5 s")??;
    Ok(())
}
