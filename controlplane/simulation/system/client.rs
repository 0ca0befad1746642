//! A model of a stock gRPC client, or of an ingress Envoy. It speaks ADS and LRS to a replica of its cluster, and reconnects when that fails.

use std::cell::{Cell, RefCell};
use std::net::IpAddr;
use std::rc::Rc;
use std::time::Duration;

use envoy_types::pb::envoy::config::core::v3::{Locality as XdsLocality, Node};
use envoy_types::pb::envoy::config::endpoint::v3::ClusterStats;
use envoy_types::pb::google::protobuf::value::Kind;
use envoy_types::pb::google::protobuf::{Struct, Value};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::balancer::{add_retries, flows};
use super::net::ClusterNet;
use super::resources::{Backend, Group, Resources};
use super::tally::{Chance, Forwarded, Tally};
use super::xds::{self, Accepted, WILDCARD};
use crate::documents::ingress;
use crate::history::{Call, Locality, Misbehavior, Name, split};
use crate::world::World;

/// By how much a client that exaggerates multiplies its calls.
const EXAGGERATION: u64 = 1_000_000;

pub struct Client {
    pub number: usize,
    pub call: Call,
    pub locality: Locality,
    pub net: ClusterNet,
    /// Calls per second.
    pub rate: Cell<u32>,
    pub leave: CancellationToken,
    pub chance: RefCell<Chance>,
    pub forwarded: Rc<RefCell<Forwarded>>,
    pub state: State,
}

#[derive(Default)]
pub struct State {
    /// The configuration in use. It outlives the connection.
    pub backends: RefCell<Vec<Backend>>,
    /// That configuration after each response with endpoints.
    pub received: RefCell<Vec<Vec<Backend>>>,
    /// The replica that it has a connection to.
    pub replica: Cell<Option<usize>>,
    /// The only one that it connects to, instead of any that is ready.
    pub pinned: Cell<Option<usize>>,
    pub disconnects: Cell<u32>,
    pub misbehavior: watch::Sender<Option<Misbehavior>>,
    /// Whether it sends no load reports.
    pub is_mute: Cell<bool>,
    /// The number of streams that it wants, and those that are open.
    pub wanted_streams: Cell<usize>,
    pub streams: RefCell<Vec<(IpAddr, Backend, Group)>>,
}

impl Client {
    pub fn behaves(&self) -> bool {
        self.state.misbehavior.borrow().is_none()
    }

    /// Replaces the streams whose pods have gone. None is opened through a gateway.
    pub fn keep_streams(&self, world: &World) {
        let (mut streams, backends) = (self.state.streams.borrow_mut(), self.state.backends.borrow());
        streams.retain(|(pod, ..)| {
            world.listening(*pod).is_some_and(|it| world.reaches_pods(self.call.cluster, it.locality.cluster))
        });
        streams.truncate(self.state.wanted_streams.get());
        let missing = self.state.wanted_streams.get() - streams.len();
        let flows = if missing > 0 { flows(world, &self.call, &backends) } else { Vec::new() };
        for (flow, count) in
            flows.iter().zip(self.chance.borrow_mut().split(missing as u64, flows.iter().map(|it| it.share)))
        {
            let pods = flow.pods.iter().cycle().take(count as usize);
            streams.extend(pods.map(|pod| (*pod, flow.backend.clone(), flow.group.clone())));
        }
    }

    /// The calls that it sends to each pod in a second, with retries.
    pub fn loads(&self, world: &World) -> Vec<(IpAddr, f64)> {
        let backends = self.state.backends.borrow();
        let mut flows = flows(world, &self.call, &backends);
        let rate = f64::from(self.rate.get()) * add_retries(&mut flows);
        flows.iter().flat_map(|flow| flow.landings()).map(|(pod, share)| (pod, rate * share)).collect()
    }

    pub async fn run(self: Rc<Self>) -> turmoil::Result {
        self.leave.run_until_cancelled(self.stay_connected()).await;
        // Its host must go on, to close the connections.
        std::future::pending().await
    }

    async fn stay_connected(&self) {
        let (Self { call, state, .. }, id) = (self, self.net.host.clone());
        let (dialed, node) = match call.name {
            Name::Ingress => (
                WILDCARD.to_owned(),
                node(id, "envoy", self.locality, [("gateway", &*ingress(&call.service, call.port))]),
            ),
            _ => (call.dialed(), node(id, "gRPC Go", self.locality, [("namespace", split(&call.service).1)])),
        };
        let (mut resources, mut accepted) = (Resources::default(), Accepted::new(call.delta));
        loop {
            let replica = state.pinned.get().or_else(|| self.net.backends.lock().next(call.cluster));
            if let Some(replica) = replica
                && let Ok(channel) = xds::connect(&self.net, replica, None).await
            {
                state.replica.set(Some(replica));
                let misbehavior = || *state.misbehavior.borrow();
                let subscribe = xds::subscribe(channel.clone(), node.clone(), &mut accepted, misbehavior, |update| {
                    update.into_iter().for_each(|update| resources.accept(update));
                    let names = resources.subscriptions(&dialed);
                    if let Some(backends) = resources.backends() {
                        state.received.borrow_mut().extend(update.filter(|it| it.kind == 3).map(|_| backends.clone()));
                        state.backends.replace(backends);
                    }
                    names
                });
                let report = xds::report(channel, node.clone(), |seconds| self.make_calls(seconds));
                let report = async { if state.is_mute.get() { Ok(()) } else { report.await } };
                let _ = tokio::try_join!(subscribe, report, self.recover());
                state.replica.set(None);
                state.disconnects.update(|count| count + 1);
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }

    /// Ends the connection once the client stops misbehaving. Only a new one brings the resources that it has missed.
    async fn recover(&self) -> turmoil::Result {
        let mut misbehavior = self.state.misbehavior.subscribe();
        misbehavior.wait_for(Option::is_some).await?;
        misbehavior.changed().await?;
        Err("the client has recovered".into())
    }

    fn make_calls(&self, seconds: u64) -> Vec<ClusterStats> {
        let (world, backends, mut tally) = (self.net.world.lock(), self.state.backends.borrow(), Tally::default());
        let mut flows = flows(&world, &self.call, &backends);
        // Stock clients report retries as calls.
        let calls = ((seconds * u64::from(self.rate.get())) as f64 * add_retries(&mut flows)).round() as u64;
        tally.call(&flows, (calls, seconds), &mut self.forwarded.borrow_mut(), &mut self.chance.borrow_mut());
        self.state.streams.borrow().iter().for_each(|(_, backend, group)| tally.add_stream(backend, group));
        let mut report = tally.into_report();
        if *self.state.misbehavior.borrow() == Some(Misbehavior::Exaggerates) {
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
