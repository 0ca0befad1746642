//! The port that xDS clients connect to: tonic's services over HTTP/2, with one task for each connection.
//!
//! It replaces tonic's `Server`, which also spawns a task per call and writes each frame separately
//! (docs/performance.md compares the two). Both use h2 for HTTP/2. This module does not interpret messages.

mod call;
mod connection;
mod corked;
pub(super) mod messages;
#[cfg(test)]
mod tests;
#[doc(hidden)]
pub mod tokens;
mod wakeup;

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::{Stream, StreamExt};
use http::{Request, Response};
use portolan_federation::net;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::body::Body;
use tonic::server::NamedService;
use tonic::transport::server::Connected;
use tower::util::BoxCloneSyncService;
use tower::{Service, ServiceExt};

use self::tokens::Tokens;
use super::counters::Counters;
use crate::xds_common::budget::Budgets;
use crate::xds_common::options::XdsOptions;
use crate::xds_common::principal::Principal;

/// The gRPC services of a port.
#[derive(Debug, Clone)]
pub struct Port {
    services: Vec<(&'static str, AnyService)>,
    counters: Arc<Counters>,
    budgets: Arc<Budgets>,
    tokens: Option<Arc<Tokens>>,
}

type AnyService = BoxCloneSyncService<Request<Body>, Response<Body>, Infallible>;
/// A future of a response's headers and streaming body.
pub(super) type Answer = BoxFuture<'static, Result<Response<Body>, Infallible>>;

impl Port {
    /// Creates a port without services. Clients' protocol errors are counted in `counters`.
    #[must_use]
    pub fn new(counters: Arc<Counters>) -> Self {
        Self::with_budgets(counters, Arc::new(Budgets::new(XdsOptions::default().client_memory)))
    }

    pub(super) fn with_budgets(counters: Arc<Counters>, budgets: Arc<Budgets>) -> Self {
        Self { services: Vec::new(), counters, budgets, tokens: None }
    }

    /// The same port, which checks calls without a client certificate against `tokens`.
    #[doc(hidden)]
    pub fn with_tokens(&self, tokens: Option<Tokens>) -> Self {
        Self { tokens: tokens.map(Arc::new), ..self.clone() }
    }

    /// Adds a service.
    #[must_use]
    pub fn with<S>(mut self, service: S) -> Self
    where
        S: Service<Request<Body>, Response = Response<Body>, Error = Infallible, Future: Send>,
        S: NamedService + Clone + Send + Sync + 'static,
    {
        self.services.push((S::NAME, BoxCloneSyncService::new(service)));
        self
    }

    /// Serves the connections of `incoming`. At `shutdown` it sends GOAWAY, and returns once all have closed. Dropping
    /// the future aborts them.
    pub async fn serve<T>(self, incoming: impl Stream<Item = std::io::Result<T>>, shutdown: CancellationToken)
    where
        T: net::Stream + Connected,
    {
        let port = Arc::new(self);
        let mut connections = JoinSet::new();
        let accepting = async {
            let mut incoming = pin!(incoming);
            loop {
                tokio::select! {
                    biased;
                    Some(_) = connections.join_next() => {}
                    accepted = incoming.next() => match accepted {
                        Some(Ok(io)) => drop(connections.spawn(connection::serve(io, port.clone(), shutdown.clone()))),
                        Some(Err(error)) => tracing::warn!(%error, "cannot accept an xDS connection"),
                        None => return,
                    },
                }
            }
        };
        shutdown.run_until_cancelled(accepting).await;
        while connections.join_next().await.is_some() {}
    }

    /// Hands a request to its service. Its path is `/SERVICE/METHOD`.
    fn route(&self, request: Request<Body>) -> Answer {
        let wanted = request.uri().path().split('/').nth(1);
        let Some((_, service)) = self.services.iter().find(|(name, _)| wanted == Some(name)) else {
            return self.refuse(Status::unimplemented("no such service"));
        };
        let (service, principal) = (service.clone(), Principal::of(request.extensions()));
        let Some(tokens) = self.tokens.clone().filter(|_| principal.expires.is_none()) else {
            return Box::pin(service.oneshot(request));
        };
        let counters = self.counters.clone();
        Box::pin(async move {
            let (mut head, body) = request.into_parts();
            match tokens.authenticate(&head.headers, &principal).await {
                Ok(principal) => drop(head.extensions.insert(Arc::new(principal))),
                Err(status) => return Ok(counters.refuse(status).into_http()),
            }
            service.oneshot(Request::from_parts(head, body)).await
        })
    }

    fn refuse(&self, status: Status) -> Answer {
        Box::pin(std::future::ready(Ok(self.counters.refuse(status).into_http())))
    }
}
