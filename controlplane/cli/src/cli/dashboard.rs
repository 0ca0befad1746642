//! `portolan dashboard`: a read-only loopback proxy between a browser and a control plane's dashboard.
//!
//! The proxy holds the user's port-forward and token. The browser gets a random key instead, which allows only `GET`
//! and is valid until the command exits.

use std::net::Ipv4Addr;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use clap::Args;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Bytes;
use hyper::client::conn::http1::{self, SendRequest};
use hyper::header::{AUTHORIZATION, HOST, ORIGIN};
use hyper::{Method, Uri};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use portolan_core::policy::Refusal;
use portolan_core::policy::refusal::Class;
use portolan_federation::net::{Net as _, TokioNet};
use portolan_server::config::ports::Http;
use ring::digest::{SHA256, digest};
use ring::rand::{SecureRandom as _, SystemRandom};

use super::admin_client::At;
use super::{Failure, output};

/// The timeout of one request, including a new port-forward.
const TIMEOUT: Duration = Duration::from_secs(25);

#[derive(Debug, Args)]
pub(super) struct Dashboard {
    /// The port to listen on, on 127.0.0.1 [default: a free one]
    #[arg(long, value_name = "PORT")]
    port: Option<u16>,
    /// Print the link without opening a browser
    #[arg(long)]
    no_open: bool,
    #[command(flatten)]
    at: At,
}

impl Dashboard {
    pub(super) fn run(self) -> Result<(), Failure> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        Ok(runtime.block_on(self.serve())?)
    }

    async fn serve(self) -> anyhow::Result<()> {
        let overview = self.at.read("/api/v1/dashboard/overview").await?;
        let port = self.port.unwrap_or(0);
        let listener = TokioNet.listen((Ipv4Addr::LOCALHOST, port).into()).await;
        let listener = listener.with_context(|| format!("cannot listen on 127.0.0.1:{port}; choose another --port"))?;
        let address = listener.local_addr()?;
        let mut key = [0; 18];
        SystemRandom::new().fill(&mut key).map_err(|_| anyhow!("the system has no source of random numbers"))?;
        let key = URL_SAFE_NO_PAD.encode(key);
        let link = format!("http://{address}/#token={key}");
        let cluster = overview["cluster"].as_str().unwrap_or_default();
        output::print(&format!("The dashboard of {cluster} is at {link}\nPress Ctrl-C to stop."));
        if !self.no_open {
            tokio::spawn(open(link));
        }
        let proxy = Proxy { at: self.at, key, idle: Mutex::default() };
        Ok(axum::serve(Http(listener), Router::new().fallback(forward).with_state(Arc::new(proxy))).await?)
    }
}

async fn open(link: String) {
    let program = if cfg!(target_os = "macos") { "open" } else { "xdg-open" };
    let mut command = tokio::process::Command::new(program);
    // In its own process group, a browser that this starts survives Ctrl-C.
    command.arg(link).process_group(0).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    if !command.status().await.is_ok_and(|status| status.success()) {
        output::error(&format!("cannot start a browser with {program}; open the link yourself"));
    }
}

struct Proxy {
    at: At,
    key: String,
    /// Connections to reuse: a port-forward takes several requests to the API server.
    idle: Mutex<Vec<SendRequest<Full<Bytes>>>>,
}

async fn forward(State(proxy): State<Arc<Proxy>>, request: Request) -> Result<Response, Refusal> {
    let is_api = admit(&request, &proxy.key)?;
    let uri = request.uri().clone();
    let response = tokio::time::timeout(TIMEOUT, proxy.get(&uri, is_api)).await;
    let response = response.unwrap_or_else(|_| Err(anyhow!("no response within {} s", TIMEOUT.as_secs())));
    response.map_err(|error| Refusal::new(Class::Unavailable, "Unreachable", format!("{}: {error:#}", proxy.at)))
}

/// Refuses writes, other sites, and API requests without the key. Returns whether the request is for the API.
fn admit(request: &Request, key: &str) -> Result<bool, Refusal> {
    let header = |name| request.headers().get(name).map(|value| value.to_str().unwrap_or_default());
    let host = header(HOST).unwrap_or_default();
    if !matches!(host.split(':').next(), Some("127.0.0.1" | "localhost")) {
        return Err(Refusal::new(Class::Forbidden, "ForeignHost", "`portolan dashboard` answers only at 127.0.0.1"));
    }
    if header(ORIGIN).is_some_and(|origin| origin.strip_prefix("http://") != Some(host)) {
        return Err(Refusal::new(Class::Forbidden, "ForeignOrigin", "`portolan dashboard` refuses other sites"));
    }
    if request.method() != Method::GET {
        return Err(Refusal::new(Class::Forbidden, "ReadOnlyToken", "`portolan dashboard` is read-only"));
    }
    let is_api = request.uri().path() != "/" && !request.uri().path().starts_with("/assets/");
    let given = header(AUTHORIZATION).and_then(|value| value.strip_prefix("Bearer ")).unwrap_or_default();
    // Comparing digests does not reveal how much of the key was right.
    if is_api && digest(&SHA256, given.as_bytes()).as_ref() != digest(&SHA256, key.as_bytes()).as_ref() {
        let error = "open the whole link that `portolan dashboard` printed, or enter the token at its end";
        return Err(Refusal::new(Class::Unauthenticated, "Unauthenticated", error));
    }
    Ok(is_api)
}

impl Proxy {
    async fn get(&self, uri: &Uri, with_token: bool) -> anyhow::Result<Response> {
        let path = uri.path_and_query().map_or("/", |path| path.as_str());
        let mut request = hyper::Request::get(path).header(HOST, "portolan").body(Full::default())?;
        if with_token {
            self.at.authorize(&mut request)?;
        }
        let idle = self.idle.lock().pop();
        if let Some(connection) = idle
            && let Ok(response) = self.send(connection, request.clone()).await
        {
            return Ok(response);
        }
        let (connection, driver) = http1::handshake(TokioIo::new(self.at.connect().await?)).await?;
        tokio::spawn(driver);
        self.send(connection, request).await.context("the connection broke")
    }

    async fn send(
        &self,
        mut connection: SendRequest<Full<Bytes>>,
        request: hyper::Request<Full<Bytes>>,
    ) -> hyper::Result<Response> {
        connection.ready().await?;
        let (head, body) = connection.send_request(request).await?.into_parts();
        let body = body.collect().await?.to_bytes();
        self.idle.lock().push(connection);
        Ok(Response::from_parts(head, Body::from(body)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_reads_of_the_own_page_with_the_key_are_forwarded() {
        let own = "127.0.0.1:9000";
        for (method, path, host, origin, key, expected) in [
            ("GET", "/", own, "", "", Ok(false)),
            ("GET", "/assets/main.js", own, "http://127.0.0.1:9000", "", Ok(false)),
            ("GET", "/api/v1/status", "localhost:9000", "", "Bearer key", Ok(true)),
            ("GET", "/api/v1/status", own, "", "", Err("Unauthenticated")),
            ("GET", "/metrics", own, "", "Bearer ke", Err("Unauthenticated")),
            ("POST", "/api/v1/drains", own, "", "Bearer key", Err("ReadOnlyToken")),
            ("GET", "/", "site.example:9000", "", "", Err("ForeignHost")),
            ("GET", "/", "", "", "", Err("ForeignHost")),
            ("GET", "/api/v1/status", own, "http://127.0.0.1:3000", "Bearer key", Err("ForeignOrigin")),
        ] {
            let mut request = Request::builder().method(method).uri(path);
            for (name, value) in [(HOST, host), (ORIGIN, origin), (AUTHORIZATION, key)] {
                request = if value.is_empty() { request } else { request.header(name, value) };
            }
            let admitted = admit(&request.body(Body::empty()).unwrap(), "key");
            assert_eq!(admitted.map_err(|refusal| refusal.reason()), expected, "{method} {path} {host} {origin}");
        }
    }
}
