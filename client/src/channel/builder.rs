//! Builds a channel or an HTTP layer from a target, a bootstrap or ADS client, and options.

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
use crate::xds::bootstrap::{Bootstrap, BootstrapError, decode};
use crate::xds::model::Resolution;
use crate::xds::target::{Target, TargetError};

/// A failure to create a channel or an HTTP layer.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// The target is invalid.
    #[error(transparent)]
    Target(#[from] TargetError),
    /// The bootstrap is missing or invalid.
    #[error(transparent)]
    Bootstrap(#[from] BootstrapError),
    /// There is no tokio runtime to run the background tasks.
    #[error("no tokio runtime is running; create the channel in an async function or after `Runtime::enter`")]
    NoRuntime,
    /// The target could not be resolved, for example because no control plane responds ([`PickError::NoAnswer`]) or the
    /// service does not exist ([`PickError::NotFound`]).
    #[error("{service}: {source}")]
    Unresolved {
        /// The service.
        service: Arc<str>,
        /// The cause.
        source: PickError,
    },
}

/// Configures a [`Channel`] or a [`BalanceLayer`](crate::http::BalanceLayer). Created by [`Channel::builder`] or
/// [`BalanceLayer::builder`](crate::http::BalanceLayer::builder).
pub struct Builder<C = Channel> {
    target: String,
    bootstrap: Option<Bootstrap>,
    options: Options,
    over: Over<C>,
}

/// Constructs the channel or layer from a service name, its resolutions and the options.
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

    /// Uses this bootstrap instead of the one from the environment.
    #[must_use]
    pub fn bootstrap(mut self, bootstrap: Bootstrap) -> Self {
        self.bootstrap = Some(bootstrap);
        self
    }

    /// Uses this ADS client, including its streams and load reports, so that no bootstrap is needed. The client must
    /// know the target's authority. Listeners have their default names unless [`Builder::bootstrap`] sets a template.
    /// By default, channels with the same bootstrap share one client.
    #[must_use]
    pub fn xds(mut self, client: &XdsClient) -> Self {
        self.options.xds = Some(client.clone());
        self
    }

    /// Seeds all random choices, to make them reproducible.
    #[must_use]
    pub fn seed(mut self, seed: u64) -> Self {
        self.options.seed = seed;
        self
    }

    /// Sets the strategy that picks an endpoint within a locality, overriding the control plane. By default, the
    /// control plane's choice applies, or least request if it makes none.
    #[must_use]
    pub fn strategy(mut self, strategy: impl Into<Chosen>) -> Self {
        self.options.strategies = strategy.into().into();
        self
    }

    /// Registers a strategy that the control plane can select by name. `make` is called once for each cluster that uses
    /// it.
    #[must_use]
    pub fn register(mut self, name: &str, make: impl Fn() -> Chosen + Send + Sync + 'static) -> Self {
        self.options.strategies.register(name, make);
        self
    }

    /// Connects only to a subset of each large locality. By default, all endpoints are used.
    #[must_use]
    pub fn subset(mut self, subset: Subset) -> Self {
        self.options.subset = Some(subset);
        self
    }

    /// Sets the timeout for calls that get none from the caller or the route. By default, there is no timeout.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.options.timeout = Some(timeout);
        self
    }

    /// Sets how connections to endpoints are opened. The default is TCP.
    #[must_use]
    pub fn dial(mut self, dial: Arc<dyn Dial>) -> Self {
        self.options.dial = dial;
        self
    }

    /// Returns immediately, then resolves and connects in the background. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// Fails if the target is invalid, or the bootstrap is missing or invalid.
    pub fn build(self) -> Result<C, ConnectError> {
        self.build_in(|name| std::env::var(name).ok())
    }

    /// Like `build`, but looks up environment variables with `variable`.
    pub(super) fn build_in(self, variable: impl Fn(&str) -> Option<String>) -> Result<C, ConnectError> {
        let target: Target = self.target.parse()?;
        Handle::try_current().map_err(|_| ConnectError::NoRuntime)?;
        let (client, target) = match (self.options.xds, self.bootstrap) {
            (Some(client), Some(bootstrap)) => (client, bootstrap.listened(target)?),
            (Some(client), None) => (client, target),
            (None, bootstrap) => {
                let read = || Bootstrap::from_environment(variable, |path| decode(&std::fs::read(path)?));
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
    /// Sets the hedging policy for calls whose [`RequestHints`](super::RequestHints) have none. Use it only if every
    /// method of the service is idempotent.
    #[must_use]
    pub fn hedge(mut self, hedge: Hedge) -> Self {
        self.options.hedge = hedge;
        self
    }

    /// Sets the retry policy for calls whose route has none. By default, such calls are not retried.
    #[must_use]
    pub fn retry(mut self, retry: Retry) -> Self {
        self.options.retry = Some(retry);
        self
    }

    /// Sets how long an endpoint may send nothing while a response is outstanding. After that, the connection is closed
    /// and its calls fail. The default is 2 s. A busy server normally still answers PINGs. If it blocks its only
    /// thread, set a limit above its longest computation.
    #[must_use]
    pub fn silence(mut self, limit: Duration) -> Self {
        self.options.silence = limit;
        self
    }

    /// Enables TLS to endpoints, on top of the connections from [`Builder::dial`]. The default is plaintext.
    #[must_use]
    pub fn tls(mut self, tls: Tls) -> Self {
        self.options.tls = Some(tls);
        self
    }

    /// Builds the channel and waits until the target is resolved. See [`Channel::connect`].
    ///
    /// # Errors
    /// Fails like [`Builder::build`], and also if no control plane responds within 16 s or the service does not exist.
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
