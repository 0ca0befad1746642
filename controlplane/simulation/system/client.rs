//! A model of a stock gRPC client. It speaks ADS and LRS to a replica of its cluster, and reconnects when that fails.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use envoy_types::pb::envoy::config::core::v3::{Locality as XdsLocality, Node};
use envoy_types::pb::envoy::config::endpoint::v3::ClusterStats;
use envoy_types::pb::google::protobuf::value::Kind;
use envoy_types::pb::google::protobuf::{Struct, Value};
use rand::rngs::StdRng;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::balancer::flows;
use super::net::ClusterNet;
use super::resources::{Backend, Resources};
use super::tally::{Forwarded, Tally};
use super::xds;
use crate::history::{Call, Locality, Misbehavior, split};

/// By how much a client that exaggerates multiplies its calls.
const EXAGGERATION: u64 = 1_000_000;

pub struct Client {
    pub number: usize,
    pub host: String,
    pub call: Call,
    pub locality: Locality,
    pub net: ClusterNet,
    /// Calls per second.
    pub rate: Cell<u32>,
    /// The configuration in use. It outlives the connection.
    pub backends: RefCell<Vec<Backend>>,
    /// The replica that it has a connection to.
    pub replica: Cell<Option<usize>>,
    pub misbehavior: watch::Sender<Option<Misbehavior>>,
    pub leave: CancellationToken,
    pub rng: RefCell<StdRng>,
    pub forwarded: Rc<RefCell<Forwarded>>,
}

impl Client {
    pub fn behaves(&self) -> bool {
        self.misbehavior.borrow().is_none()
    }

    pub async fn run(self: Rc<Self>) -> turmoil::Result {
        self.leave.run_until_cancelled(self.stay_connected()).await;
        // Its host must go on, to close the connections.
        std::future::pending().await
    }

    async fn stay_connected(&self) {
        let (mut resources, dialed) = (Resources::default(), self.call.dialed());
        let mut versions = xds::Versions::default();
        let namespace = [("namespace", split(&self.call.service).1)];
        let node = node(self.host.clone(), "gRPC Go", self.locality, namespace);
        loop {
            let replica = self.net.backends.lock().next(self.call.cluster);
            if let Some(replica) = replica
                && let Ok(channel) = xds::connect(&self.net, replica, None).await
            {
                self.replica.set(Some(replica));
                let misbehavior = || *self.misbehavior.borrow();
                let subscribe = xds::subscribe(channel.clone(), node.clone(), &mut versions, misbehavior, |response| {
                    response.into_iter().for_each(|response| resources.accept(response));
                    let names = resources.subscriptions(&dialed);
                    if let Some(backends) = resources.backends() {
                        self.backends.replace(backends);
                    }
                    names
                });
                let report = xds::report(channel, node.clone(), |seconds| self.make_calls(seconds));
                let _ = tokio::try_join!(subscribe, report, self.recover());
                self.replica.set(None);
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }

    /// Ends the connection once the client stops misbehaving. Only a new one brings the resources that it has missed.
    async fn recover(&self) -> turmoil::Result {
        let mut misbehavior = self.misbehavior.subscribe();
        misbehavior.wait_for(Option::is_some).await?;
        misbehavior.changed().await?;
        Err("the client has recovered".into())
    }

    fn make_calls(&self, seconds: u64) -> Vec<ClusterStats> {
        let (world, backends, mut tally) = (self.net.world.lock(), self.backends.borrow(), Tally::default());
        let (flows, calls) = (flows(&world, self.call.cluster, &backends), seconds * u64::from(self.rate.get()));
        tally.call(&flows, calls, &mut self.forwarded.borrow_mut(), &mut self.rng.borrow_mut());
        let mut report = tally.into_report();
        if *self.misbehavior.borrow() == Some(Misbehavior::Exaggerates) {
            for calls in report.iter_mut().flat_map(|cluster| &mut cluster.upstream_locality_stats) {
                calls.total_issued_requests *= EXAGGERATION;
                calls.total_error_requests = calls.total_issued_requests;
            }
        }
        report
    }
}

/// The keys of `metadata` get Portolan's prefix.
pub fn node<'a>(id: String, agent: &str, at: Locality, metadata: impl IntoIterator<Item = (&'a str, &'a str)>) -> Node {
    let field = |(key, text): (&str, &str)| {
        (format!("portolan.dev/{key}"), Value { kind: Some(Kind::StringValue(text.to_owned())) })
    };
    Node {
        id,
        user_agent_name: agent.to_owned(),
        locality: Some(XdsLocality { zone: at.zone_name(), ..XdsLocality::default() }),
        metadata: Some(Struct { fields: metadata.into_iter().map(field).collect() }),
        ..Node::default()
    }
}
