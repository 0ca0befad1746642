//! From a target to a channel, or to a layer for HTTP: the bootstrap, the ADS client, and what else may be chosen.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::watch;

use super::{Channel, Hedge, Options, Retry, Subset};
use crate::ads::XdsClient;
use crate::balancer::{Chosen, PickError};
use crate::connection::{Dial, Tls};
use crate::upstream::Upstream;
use crate::xds::bootstrap::{Bootstrap, BootstrapError};
use crate::xds::model::Resolution;
use crate::xds::target::{Target, TargetError};

/// Why a channel cannot be made.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// The target.
    #[error(transparent)]
    Target(#[from] TargetError),
    /// The bootstrap.
    #[error(transparent)]
    Bootstrap(#[from] BootstrapError),
    /// Nothing would run what keeps its connections.
    #[error("not within a tokio runtime; make the channel in an async function, or after `Runtime::enter`")]
    NoRuntime,
    /// It is not known where to send calls: no control plane answers ([`PickError::NoAnswer`]), say, or the service does not
    /// exist ([`PickError::NotFound`]).
    #[error("{service}: {source}")]
    Unresolved {
        /// The service.
        service: Arc<str>,
        /// Why not.
        source: PickError,
    },
}

/// A [`Channel`] in the making, or a [`BalanceLayer`](crate::http::BalanceLayer): see [`Channel::builder`].
pub struct Builder<C = Channel> {
    target: String,
    bootstrap: Option<Bootstrap>,
    options: Options,
    over: Over<C>,
}

/// Makes one that sends to whatever a name comes to.
type Over<C> = fn(&str, watch::Receiver<Resolution>, Options) -> C;

impl<C> fmt::Debug for Builder<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Builder").field("target", &self.target).field("options", &self.options).finish_non_exhaustive()
    }
}

impl<C> Builder<C> {
    pub(crate) fn new(target: &str, over: Over<C>) -> Self {
        Self { target: target.to_owned(), bootstrap: None, options: Options::default(), over }
    }

    /// This bootstrap, rather than the environment's.
    #[must_use]
    pub fn bootstrap(mut self, bootstrap: Bootstrap) -> Self {
        self.bootstrap = Some(bootstrap);
        self
    }

    /// This ADS client, with its streams and its load reports; no bootstrap is needed then. The target's authority must be one
    /// of its own; Listeners have their default names unless [`Builder::bootstrap`] says otherwise. Without it, the channels
    /// of a process that have the same bootstrap share one.
    #[must_use]
    pub fn xds(mut self, client: &XdsClient) -> Self {
        self.options.xds = Some(client.clone());
        self
    }

    /// The start of all random choices, so that they can be repeated.
    #[must_use]
    pub fn seed(mut self, seed: u64) -> Self {
        self.options.seed = seed;
        self
    }

    /// How an endpoint of a locality is chosen, whatever the control plane says. Without this, its word counts, then the
    /// default: the least busy of a few.
    #[must_use]
    pub fn strategy(mut self, strategy: impl Into<Chosen>) -> Self {
        self.options.strategies = strategy.into().into();
        self
    }

    /// A strategy that the control plane may choose by this name; `make` is called for each cluster that gets it.
    #[must_use]
    pub fn register(mut self, name: &str, make: impl Fn() -> Chosen + Send + Sync + 'static) -> Self {
        self.options.strategies.register(name, make);
        self
    }

    /// Connects to this part of each large locality alone; to all endpoints unless said otherwise.
    #[must_use]
    pub fn subset(mut self, subset: Subset) -> Self {
        self.options.subset = Some(subset);
        self
    }

    /// How long a call may take of which neither its caller nor its route says so; as long as it likes unless said otherwise.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.options.timeout = Some(timeout);
        self
    }

    /// Where connections to endpoints come from; TCP unless said otherwise.
    #[must_use]
    pub fn dial(mut self, dial: Arc<dyn Dial>) -> Self {
        self.options.dial = dial;
        self
    }

    /// What was chosen, without waiting for anybody: it resolves and connects in the background. Must be called within a tokio
    /// runtime.
    ///
    /// # Errors
    /// The target is not one, or the bootstrap is missing or wrong.
    pub fn build(self) -> Result<C, ConnectError> {
        self.build_in(|name| std::env::var(name).ok())
    }

    /// The same in an environment that is handed in: `variable` looks up one of its variables.
    pub(super) fn build_in(self, variable: impl Fn(&str) -> Option<String>) -> Result<C, ConnectError> {
        let target: Target = self.target.parse()?;
        Handle::try_current().map_err(|_| ConnectError::NoRuntime)?;
        let (client, target) = match (self.options.xds, self.bootstrap) {
            (Some(client), Some(bootstrap)) => (client, bootstrap.listened(target)?),
            (Some(client), None) => (client, target),
            (None, bootstrap) => {
                let read = || Bootstrap::from_environment(variable, |path| std::fs::read_to_string(path));
                let bootstrap = bootstrap.map_or_else(read, Ok)?;
                let target = bootstrap.listened(target)?;
                (XdsClient::shared(bootstrap), target)
            }
        };
        let resolutions = client.watch(target.clone());
        let options = Options { load: client.load().clone(), xds: Some(client), ..self.options };
        Ok((self.over)(target.name(), resolutions, options))
    }
}

impl Builder<Channel> {
    /// Whether calls get a second attempt when the first takes long, unless their
    /// [`RequestHints`](super::RequestHints) say otherwise. Only for services all of whose methods may be called twice.
    #[must_use]
    pub fn hedge(mut self, hedge: Hedge) -> Self {
        self.options.hedge = hedge;
        self
    }

    /// When a call is tried again whose route does not say so; never unless said otherwise.
    #[must_use]
    pub fn retry(mut self, retry: Retry) -> Self {
        self.options.retry = Some(retry);
        self
    }

    /// How long an endpoint that owes an answer may be silent: then its connection is given up, with all calls on it; 2 s unless
    /// said otherwise. A server that has work to do answers a PING meanwhile, but not if it computes on its only thread: it
    /// needs more than that takes.
    #[must_use]
    pub fn silence(mut self, limit: Duration) -> Self {
        self.options.silence = limit;
        self
    }

    /// TLS to endpoints, over the connections of [`Builder::dial`]; plain text unless said otherwise.
    #[must_use]
    pub fn tls(mut self, tls: Tls) -> Self {
        self.options.tls = Some(tls);
        self
    }

    /// The channel, once a control plane has said where calls go: see [`Channel::connect`].
    ///
    /// # Errors
    /// As [`Builder::build`], and no control plane answers within 16 s, or the service does not exist.
    pub async fn connect(self) -> Result<Channel, ConnectError> {
        let channel = self.build()?;
        known(&channel.core.upstream).await?;
        Ok(channel)
    }
}

pub(crate) async fn known<T: Default + Send + Sync + 'static>(upstream: &Upstream<T>) -> Result<(), ConnectError> {
    let unresolved = |source| ConnectError::Unresolved { service: Arc::clone(&upstream.service), source };
    upstream.known().await.map_err(unresolved)
}
