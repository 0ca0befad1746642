//! A client of the test service, built on `portolan-client`. Used by a scenario's clients and by backends that call
//! another service.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use portolan_client::channel::{CallObserver, Channel};
use portolan_client::xds::bootstrap::{Bootstrap, Origin};
use tokio::time::Instant;
use tonic::{Request, Status};

use crate::echo::echo_client::EchoClient;
use crate::echo::{CallReply, CallRequest};
use crate::method::{METHOD, Method};

/// Calls one service.
#[derive(Debug, Clone)]
pub struct Caller {
    client: EchoClient<Channel>,
}

/// One attempt of a call.
#[derive(Debug, Clone, Copy)]
pub struct Sent {
    /// The backend's address.
    pub address: SocketAddr,
    /// When the attempt was sent.
    pub at: Instant,
}

/// Formats a failed call's status for the run's output.
pub fn describe(status: &Status) -> String {
    format!("{:?}: {}", status.code(), status.message())
}

impl Caller {
    /// Creates a caller for an xDS target from a bootstrap file. Needs a tokio runtime.
    pub fn connect(target: &str, bootstrap: &Path) -> anyhow::Result<Self> {
        let text = std::fs::read_to_string(bootstrap).with_context(|| bootstrap.display().to_string())?;
        let bootstrap = Bootstrap::parse(&text, Origin::File(bootstrap.to_owned()))?;
        let channel = Channel::builder(target).bootstrap(bootstrap).build()?;
        Ok(Self { client: EchoClient::new(channel) })
    }

    /// Like [`Caller::connect`], with the bootstrap that the environment provides.
    pub fn from_environment(target: &str) -> anyhow::Result<Self> {
        Ok(Self { client: EchoClient::new(Channel::builder(target).build()?) })
    }

    /// One call.
    pub async fn call(&self, timeout: Duration) -> Result<CallReply, Status> {
        self.send(Request::new(CallRequest {}), timeout).await
    }

    /// One call of a job.
    pub async fn call_method(&self, method: Method, timeout: Duration) -> anyhow::Result<CallReply> {
        let mut request = Request::new(CallRequest {});
        request.metadata_mut().insert(METHOD, serde_json::to_string(&method)?.parse()?);
        Ok(self.send(request, timeout).await?)
    }

    /// Makes one call, and also returns all of its attempts.
    pub async fn call_observed(&self, timeout: Duration) -> (Result<CallReply, Status>, Vec<Sent>) {
        let attempts = Arc::new(Mutex::new(Vec::with_capacity(1)));
        let seen = Arc::clone(&attempts);
        let mut request = Request::new(CallRequest {});
        request.extensions_mut().insert(CallObserver::new(move |picked| {
            seen.lock().push(Sent { address: picked.address, at: Instant::now() });
        }));
        let result = self.send(request, timeout).await;
        let attempts = std::mem::take(&mut *attempts.lock());
        (result, attempts)
    }

    fn send(
        &self,
        mut request: Request<CallRequest>,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<CallReply, Status>> {
        request.set_timeout(timeout);
        // Generated clients need `&mut self`. A clone shares the connections.
        let mut client = self.client.clone();
        Box::pin(async move { client.call(request).await.map(tonic::Response::into_inner) })
    }
}
