//! The layer's inner HTTP client: either one that connects to the URI's address, or one per endpoint.

use std::collections::HashMap;
use std::fmt;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use http::header::HOST;
use http::uri::{Authority, Scheme};
use http::{HeaderValue, Request, Uri};

use super::Probe;
use crate::balancer::Endpoint;

/// The client or clients that send requests to endpoints.
#[derive(Debug, Clone)]
pub(super) enum Clients<S> {
    /// One client. The URI is rewritten to the endpoint's address, and the `Host` header names the service.
    One(S),
    /// One client per endpoint. Requests keep their URI.
    Each(Arc<Each<S>>),
}

/// A client for each endpoint, created on the endpoint's first request.
pub(super) struct Each<S> {
    make: Box<dyn Fn(SocketAddr) -> S + Send + Sync>,
    made: Mutex<Made<S>>,
}

/// Keyed by the endpoint's pointer, since two clusters may share a socket address. The `Weak` prevents reuse of the
/// allocation.
type Made<S> = HashMap<usize, (Weak<Endpoint<Probe>>, S)>;

impl<S> fmt::Debug for Each<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Each").finish_non_exhaustive()
    }
}

impl<S> Each<S> {
    pub(super) fn new(make: impl Fn(SocketAddr) -> S + Send + Sync + 'static) -> Self {
        Self { make: Box::new(make), made: Mutex::default() }
    }
}

impl<S: Clone> Clients<S> {
    /// Returns the client for `endpoint`, and adapts the request to that client.
    pub(super) fn to<B>(
        &self,
        endpoint: &Arc<Endpoint<Probe>>,
        service: &str,
        request: &mut Request<B>,
    ) -> Result<S, http::Error> {
        let address = endpoint.address();
        let mut uri = std::mem::take(request.uri_mut()).into_parts();
        uri.scheme.get_or_insert(Scheme::HTTP);
        let client = match self {
            Self::One(client) => {
                let host = uri.authority.as_ref().map_or(service, Authority::as_str);
                if !request.headers().contains_key(HOST) {
                    let host = HeaderValue::from_str(host)?;
                    request.headers_mut().insert(HOST, host);
                }
                uri.authority = Some(address.to_string().parse()?);
                client.clone()
            }
            Self::Each(each) => {
                if uri.authority.is_none() {
                    uri.authority = Some(service.parse()?);
                }
                each.client(endpoint)
            }
        };
        *request.uri_mut() = Uri::from_parts(uri)?;
        Ok(client)
    }
}

impl<S: Clone> Each<S> {
    fn client(&self, endpoint: &Arc<Endpoint<Probe>>) -> S {
        let mut made = self.made.lock().unwrap_or_else(PoisonError::into_inner);
        let key = Arc::as_ptr(endpoint).addr();
        if let Some((_, client)) = made.get(&key) {
            return client.clone();
        }
        // Drop the clients of removed endpoints, which closes their idle connections.
        made.retain(|_, (of, _)| of.strong_count() > 0);
        let client = (self.make)(endpoint.address());
        made.insert(key, (Arc::downgrade(endpoint), client.clone()));
        client
    }
}
