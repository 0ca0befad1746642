//! Channel options.

use std::sync::Arc;
use std::time::Duration;

use rand::RngExt as _;

use super::{Hedge, Retry};
use crate::ads::XdsClient;
use crate::connection::{Dial, Tcp, Tls};
use crate::load::LoadRecorder;
use crate::routing::{Strategies, Subset};

/// Options for [`Channel::over`](super::Channel::over) and [`BalanceLayer::over`](crate::http::BalanceLayer::over).
///
/// ```
/// # use std::time::Duration;
/// # use portolan_client::channel::Options;
/// let options = Options { timeout: Some(Duration::from_secs(5)), ..Options::default() };
/// ```
#[derive(Debug)]
pub struct Options {
    /// Opens connections to endpoints.
    pub dial: Arc<dyn Dial>,
    /// TLS settings, or `None` for plaintext. With the HTTP layer, the inner client handles TLS.
    pub tls: Option<Tls>,
    /// A fixed strategy, or the strategies that the control plane can select.
    pub strategies: Strategies,
    /// The seed for all random choices.
    pub seed: u64,
    /// Counts calls for load reports.
    pub load: LoadRecorder,
    /// The subset of each large locality to use, or `None` for all endpoints.
    pub subset: Option<Subset>,
    /// The hedging policy for calls that set none. gRPC only.
    pub hedge: Hedge,
    /// The timeout for calls that get none from the caller or the route. `None` means no timeout.
    pub timeout: Option<Duration>,
    /// The retry policy for calls whose route has none. `None` disables these retries. gRPC only.
    pub retry: Option<Retry>,
    /// How long an endpoint may send nothing while a response is outstanding, before the connection is closed and its
    /// calls fail. A PING is sent after half of this time. From 100 ms to one day; the default is 2 s. gRPC only.
    pub silence: Duration,
    /// The ADS client that [`Channel::xds`](super::Channel::xds) returns.
    pub xds: Option<XdsClient>,
}

impl Options {
    /// Returns the defaults: plaintext TCP, the default strategy, no call timeout, and a load recorder that is not
    /// reported.
    pub fn new(seed: u64) -> Self {
        Self {
            dial: Arc::new(Tcp),
            tls: None,
            strategies: Strategies::default(),
            seed,
            load: LoadRecorder::new(),
            subset: None,
            hedge: Hedge::Never,
            timeout: None,
            retry: None,
            silence: Duration::from_secs(2),
            xds: None,
        }
    }

    /// The timeout, capped at a century so that computing a deadline cannot overflow the clock.
    pub(crate) fn capped_timeout(&self) -> Option<Duration> {
        self.timeout.map(|timeout| timeout.min(Duration::from_secs(100 * 365 * 86_400)))
    }

    /// The silence limit, clamped to be long enough for a peer to respond and short enough for the OS to represent.
    pub(crate) fn capped_silence(&self) -> Duration {
        self.silence.clamp(Duration::from_millis(100), Duration::from_secs(86_400))
    }
}

impl Default for Options {
    /// Like [`Options::new`], with a random seed.
    fn default() -> Self {
        #[expect(clippy::disallowed_methods, reason = "the seed of whoever hands in none")]
        Self::new(rand::rng().random())
    }
}
