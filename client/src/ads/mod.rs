//! The ADS client. It keeps one stream to each server list in the bootstrap, shares it among all targets in the
//! process, and reconnects after failures.
//!
//! [`XdsClient`] is a handle to a background task that runs the protocol state machine, selects a server and reports
//! load over LRS. [`dial`] opens the connections. [`crate::xds`] interprets the resources.

mod backoff;
pub mod dial;
mod driver;
mod greeting;
mod lrs;
mod shared;
mod status;
mod token;

#[cfg(test)]
mod tests;

use std::sync::Arc;

pub use envoy_types::pb::envoy::service::status::v3::{
    ClientStatusResponse, client_status_discovery_service_server::ClientStatusDiscoveryServiceServer,
};
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::sync::{mpsc, oneshot, watch};

use crate::load::LoadRecorder;
use crate::xds::bootstrap::Bootstrap;
use crate::xds::model::Resolution;
use crate::xds::target::Target;
use dial::{Connect, Tcp};
use driver::{Ask, Driver, Watch};

/// Watches targets over ADS. Clones share the stream, which closes when the last handle and the last receiver are
/// dropped.
#[derive(Clone)]
pub struct XdsClient {
    asks: mpsc::UnboundedSender<Ask>,
    load: LoadRecorder,
}

impl XdsClient {
    /// Creates a client for the servers in the bootstrap. It connects when the first target is watched. Must be called
    /// within a tokio runtime.
    #[must_use]
    pub fn new(bootstrap: Bootstrap) -> Self {
        Self::with(bootstrap, Arc::new(Tcp), StdRng::from_rng(&mut rand_at_the_edge()))
    }

    /// Returns the existing client for this bootstrap and the current runtime, or creates one. This lets all channels
    /// to a control plane share one stream.
    #[must_use]
    pub fn shared(bootstrap: Bootstrap) -> Self {
        shared::client(bootstrap)
    }

    /// Like [`XdsClient::new`], with a custom connector and random number generator.
    #[must_use]
    pub fn with(bootstrap: Bootstrap, connect: Arc<dyn Connect>, random: StdRng) -> Self {
        let (asks, receiver) = mpsc::unbounded_channel();
        let load = LoadRecorder::new();
        tokio::spawn(Driver::new(bootstrap, connect, random, load.clone(), receiver).run());
        Self { asks, load }
    }

    /// Returns a receiver that holds the current resolution of `target`. The subscription lasts until the receiver is
    /// dropped.
    #[must_use]
    pub fn watch(&self, target: Target) -> watch::Receiver<Resolution> {
        let (slot, receiver) = watch::channel(Resolution::Pending);
        // The driver runs until the last handle is dropped, and this is a live handle.
        let _ = self.asks.send(Ask::Watch(Watch { target, slot }));
        receiver
    }

    /// Returns the accepted, requested and NACKed resources in Client Status Discovery Service (CSDS) format, without
    /// timestamps. To let CSDS tools query it, add the client to a gRPC server:
    ///
    /// ```no_run
    /// use portolan_client::ads::{ClientStatusDiscoveryServiceServer, XdsClient};
    ///
    /// # fn mount(client: &XdsClient) -> tonic::transport::server::Router {
    /// tonic::transport::Server::builder().add_service(ClientStatusDiscoveryServiceServer::new(client.clone()))
    /// # }
    /// ```
    pub async fn status(&self) -> ClientStatusResponse {
        let (answer, answered) = oneshot::channel();
        // This fails only during runtime shutdown, in which case the status is empty.
        let _ = self.asks.send(Ask::Status(answer));
        answered.await.unwrap_or_default()
    }

    /// Returns the recorder in which balancers count requests for clusters with `report_load`.
    #[must_use]
    pub fn load(&self) -> &LoadRecorder {
        &self.load
    }
}

impl std::fmt::Debug for XdsClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("XdsClient").finish_non_exhaustive()
    }
}

#[expect(clippy::disallowed_methods, reason = "the one place where a client that was given no randomness takes some")]
fn rand_at_the_edge() -> rand::rngs::ThreadRng {
    rand::rng()
}
