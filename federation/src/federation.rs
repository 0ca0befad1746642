//! Starts a federation: the peer port, the connections to peers and replicas, and the coordinator that owns their state.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use envoy_types::pb::envoy::service::discovery::v3::aggregated_discovery_service_server::AggregatedDiscoveryServiceServer;
use futures::StreamExt;
use portolan_topology::names::{ClusterName, NodeName, ServiceId, ServicePort};
use portolan_topology::service::LocalServices;
use portolan_topology::topology::{Extension, FullTopology, Topology};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::AbortOnDropHandle;
use tonic::transport::Server;

use crate::addressing::{self, RemoteHosts};
use crate::compat::RemoteSender;
use crate::coordinator::{Command, Coordinator, Inputs, Memory};
use crate::disk::Disk;
use crate::error::StartError;
use crate::exchange::Exchange;
use crate::fleet::Fleet;
use crate::gossip::node::GossipContext;
use crate::lists::serve::ListService;
use crate::model::{Demand, Local, NodeShown, Part, Remote, Unreachable, Wanted};
use crate::net::{Listener, Net};
use crate::nodes::{self, Inbound, NodeService, Nodes, RaftMemberCourier, RelayLayer, origin_of};
use crate::peers::budget::{Budget, GOSSIP_FRAME};
use crate::peers::{self, Links, PeerCourier, PeerService, PolicyService, Shared};
use crate::policy::{self, Policy};
use crate::proto::node_server::NodeServer;
use crate::proto::peer_server::PeerServer;
use crate::proto::policy_group_server::PolicyGroupServer;
use crate::replicas::Replicas;
use crate::store::Records;
use crate::supervisor::{Progress, Supervisor, TaskFailure};
use crate::tls::{Accepted, Credentials, Incoming, KEEPALIVE, KEEPALIVE_TIMEOUT, Refusals, Rule};
use crate::tracked;

/// Where the peer port is.
pub enum PeerPort {
    /// To be opened at this address.
    At(SocketAddr),
    /// Opened already: tests must know their ports before they can write a topology.
    Open(Box<dyn Listener>),
}

/// The required settings of a federation.
pub struct Config {
    /// The cluster that it is in.
    pub cluster: ClusterName,
    /// The name of this replica.
    pub node: NodeName,
    /// The topology; may change.
    pub topology: watch::Receiver<Arc<Topology>>,
    /// The cluster's certificate and CA.
    pub credentials: Arc<Credentials>,
    /// The peer port.
    pub port: PeerPort,
    /// The replicas of the cluster.
    pub nodes: Nodes,
}

/// The settings that have defaults. It extends [`Config`].
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Options {
    /// The fields of the topology that [`Topology`] does not hold. They limit which clusters may write policy.
    pub topology: watch::Receiver<Arc<Extension>>,
    /// The topology with all fields. It replaces [`Self::topology`].
    #[doc(hidden)]
    pub full_topology: Option<watch::Receiver<Arc<FullTopology>>>,
    /// The IP families and hostnames of the local services.
    #[doc(hidden)]
    pub addressing: addressing::Changes,
}

// These impls are public API. The locks on the changed keys prevent the auto impls, but a panic leaves the keys valid.
impl std::panic::UnwindSafe for Options {}
impl std::panic::RefUnwindSafe for Options {}

impl Default for Options {
    fn default() -> Self {
        Self { topology: watch::Sender::default().subscribe(), full_topology: None, addressing: addressing::unknown() }
    }
}

/// A running federation. Dropping it ends it.
pub struct Federation {
    commands: mpsc::UnboundedSender<Command>,
    remote: Arc<RemoteSender>,
    hosts: tracked::Receiver<RemoteHosts, ServiceId>,
    peer_addr: SocketAddr,
    refusals: Arc<Refusals>,
    policy: Policy,
    demand: watch::Receiver<Arc<Demand>>,
    nacked: watch::Receiver<u32>,
    caught_up: watch::Receiver<bool>,
    other_publisher: watch::Receiver<Option<bool>>,
    inbound: Inbound,
    rights: policy::Rights,
    progress: Progress,
    shared: Arc<Shared>,
    _stop: DropGuard,
    _tasks: Vec<AbortOnDropHandle<()>>,
}

impl Federation {
    /// Publishes the current and future values of `local` to the other clusters. A later call replaces an earlier one.
    pub fn publish(&self, local: watch::Receiver<Arc<Local>>) {
        // The coordinator runs until `self` is dropped.
        let _ = self.commands.send(Command::Publish(local));
    }

    /// Publishes these services instead of those given to [`Federation::publish`], which must be called as well. A change
    /// then costs the same however many services there are.
    pub fn publish_services(&self, services: tracked::Receiver<LocalServices, ServiceId>) {
        let _ = self.commands.send(Command::PublishServices(services));
    }

    /// The time of day that the federation agrees on.
    #[must_use]
    #[doc(hidden)]
    pub fn clock(&self) -> &crate::clock::Agreed {
        &self.shared.clock
    }

    /// The latest state received from the other clusters.
    #[must_use]
    pub fn remote(&self) -> watch::Receiver<Arc<Remote>> {
        self.remote_changes().snapshots()
    }

    /// Like [`Federation::remote`], with the parts that have changed.
    #[must_use]
    pub fn remote_changes(&self) -> tracked::Receiver<Remote, Part> {
        self.remote.subscribe_released()
    }

    /// Like [`Federation::remote_changes`], without a second copy of the state.
    #[doc(hidden)]
    #[must_use]
    pub fn remote_state(&self) -> tracked::Receiver<crate::remote_state::Remote, Part> {
        self.remote.subscribe()
    }

    /// The hostnames in the endpoint lists of [`Federation::remote`]. They are updated before their lists.
    #[doc(hidden)]
    #[must_use]
    pub fn remote_hosts(&self) -> tracked::Receiver<RemoteHosts, ServiceId> {
        self.hosts.clone()
    }

    /// Asks for the endpoint lists of these service ports wherever they are, and no others. A later call replaces an
    /// earlier one.
    pub fn want(&self, wanted: watch::Receiver<BTreeSet<ServicePort>>) {
        let _ = self.commands.send(Command::Want(wanted));
    }

    /// Like [`Federation::want`], for the lists of some regions only. A later call of either replaces an earlier one.
    pub fn want_from(&self, wanted: watch::Receiver<Wanted>) {
        let _ = self.commands.send(Command::WantFrom(wanted));
    }

    /// Watches the clusters in which clients' calls hang, according to load reports. Such a cluster may be marked
    /// failed when its control plane is silent, even if it accepts connections. A later call replaces an earlier one.
    pub fn heed(&self, hanging: watch::Receiver<BTreeSet<ClusterName>>) {
        let _ = self.commands.send(Command::WatchHanging(hanging));
    }

    /// Records that this cluster's clients have just reported successful calls to `clusters`, in reports that cover at most
    /// the last 2 seconds. A cluster whose control plane is silent is not marked failed while such reports arrive, whatever
    /// the probes find. On the publisher, include the clients of every replica.
    pub fn calls_succeeded(&self, clusters: BTreeSet<ClusterName>) {
        let _ = self.commands.send(Command::Succeeded(clusters));
    }

    /// Access to the policy that this replica has applied, and to policy writes.
    #[must_use]
    pub fn policy(&self) -> &Policy {
        &self.policy
    }

    /// The demand of all clients of the cluster, whichever replica they report to.
    #[must_use]
    pub fn demand(&self) -> watch::Receiver<Arc<Demand>> {
        self.demand.clone()
    }

    /// How many clients of the whole cluster NACK their configuration, whichever replica they are connected to.
    #[must_use]
    pub fn nacked(&self) -> u32 {
        *self.nacked.borrow()
    }

    /// The replicas of this cluster, in list order.
    #[must_use]
    pub fn nodes(&self) -> Vec<NodeShown> {
        self.shared.replicas.shown()
    }

    /// Whether heartbeats arrive on a connection that `replica` opened to this one. [`Federation::nodes`] covers the other
    /// direction.
    #[must_use]
    pub fn hears_from(&self, replica: &NodeName) -> bool {
        self.inbound.hears(replica)
    }

    /// The clusters that this replica cannot dial. Their endpoint lists update only through [`Federation::tunnels`].
    #[must_use]
    pub fn unreachable(&self) -> BTreeMap<ClusterName, Unreachable> {
        self.shared.links.unreachable()
    }

    /// The unreachable clusters whose endpoint lists arrive through another cluster, and that cluster.
    #[must_use]
    pub fn tunnels(&self) -> BTreeMap<ClusterName, ClusterName> {
        self.shared.links.tunnels()
    }

    /// The current topology with all fields.
    #[doc(hidden)]
    #[must_use]
    pub fn full_topology(&self) -> Arc<FullTopology> {
        self.rights.topology()
    }

    /// The current value of [`Options::topology`].
    #[must_use]
    pub fn topology_extension(&self) -> Arc<Extension> {
        Arc::new(self.rights.topology().extension())
    }

    /// Resolves once this replica is the publisher, or has replaced what it read from disk with the publisher's state and
    /// the publisher has reached it at its own address.
    pub fn caught_up(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut caught_up = self.caught_up.clone();
        async move {
            if caught_up.wait_for(|caught_up| *caught_up).await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Whether another process publishes for this cluster, or once did. `None` until a replica or another cluster has told.
    #[doc(hidden)]
    #[must_use]
    pub fn other_publisher(&self) -> watch::Receiver<Option<bool>> {
        self.other_publisher.clone()
    }

    /// Returns once this replica is not its cluster's publisher.
    pub async fn stepped_down(&self) {
        self.shared.replicas.stepped_down().await;
    }

    /// The version, features and gossip lag of every cluster. Available on every replica.
    #[must_use]
    pub fn fleet(&self) -> watch::Receiver<Arc<Fleet>> {
        self.shared.fleet.subscribe()
    }

    /// Messages and shared state between this cluster's replicas, and the records that clusters gossip.
    #[must_use]
    pub fn exchange(&self) -> &Exchange {
        &self.shared.replicas.exchange
    }

    /// Resolves when a core task panics or exits. State is then no longer updated, so the process should exit.
    ///
    /// The gossip library's task is an exception. A peer's malformed message can end it, so it is restarted instead.
    pub fn failed(&self) -> impl Future<Output = TaskFailure> + Send + use<> {
        self.shared.supervisor.failed()
    }

    /// The time since the coordinator last completed an iteration. It runs at least four times a second and never waits for
    /// a peer, so a value of many seconds means that it has stalled.
    #[must_use]
    pub fn stalled_for(&self) -> Duration {
        self.progress.stalled_for()
    }

    /// Where the peer port is.
    #[must_use]
    pub fn peer_addr(&self) -> SocketAddr {
        self.peer_addr
    }

    /// The refused connections and requests of the peer port.
    #[must_use]
    pub fn refusals(&self) -> &Arc<Refusals> {
        &self.refusals
    }
}

/// Opens the peer port, connects to every other cluster of the topology, and serves what is on disk at once.
pub async fn start(
    config: Config,
    net: Arc<dyn Net>,
    disk: Arc<dyn Disk>,
    rng: StdRng,
) -> Result<Federation, StartError> {
    start_with(config, Options::default(), net, disk, rng).await
}

/// Like [`start`], with `options`.
pub async fn start_with(
    config: Config,
    options: Options,
    net: Arc<dyn Net>,
    disk: Arc<dyn Disk>,
    mut rng: StdRng,
) -> Result<Federation, StartError> {
    let Config { cluster, node, topology, credentials, port, nodes } = config;
    let (replica_events, replica_event_queue) = mpsc::channel(256);
    let replicas = Replicas::new(node.clone(), nodes.all)?;
    let trust_domain = {
        let topology = topology.borrow();
        if topology.cluster(&cluster).is_none() {
            let known = topology.clusters().map(|cluster| cluster.name.to_string()).collect::<Vec<_>>().join(", ");
            return Err(StartError::UnknownCluster { cluster, topology: topology.name.clone(), known });
        }
        topology.name.clone()
    };
    credentials.check(&trust_domain, &cluster)?;
    let listener = match port {
        PeerPort::Open(listener) => listener,
        PeerPort::At(address) => net.listen(address).await.map_err(|source| StartError::Listen { address, source })?,
    };
    let peer_addr = listener.local_addr().map_err(StartError::Address)?;
    let refusals = Arc::new(Refusals::new("peer"));
    let rule = Rule::Peers { tls: credentials.peer_server()?, trust_domain: trust_domain.into() };
    let incoming = Incoming::new(listener, rule, refusals.clone());

    let (events, peer_events) = mpsc::channel(256);
    let (gossip, messages) = mpsc::channel(256);
    let memory = Memory::default();
    let stop = CancellationToken::new();
    let shared = Arc::new(Shared {
        cluster,
        node,
        replicas,
        topology: topology.clone(),
        addressing: options.addressing,
        links: Links::default(),
        events,
        gossip,
        refusals: refusals.clone(),
        usage: Arc::default(),
        clock: Default::default(),
        remembered: memory.lookup(),
        stop: stop.clone(),
        fleet: watch::Sender::default(),
        supervisor: Supervisor::default(),
        progress: Default::default(),
    });
    let released = || policy::Rights::Released(topology.clone(), options.topology);
    let rights = options.full_topology.map_or_else(released, policy::Rights::Full);
    let policy = if shared.replicas.is_raft_member() {
        let seat = policy::Config {
            cluster: shared.cluster.clone(),
            topology: topology.clone(),
            heartbeat_floor: policy::HEARTBEAT_FLOOR,
        };
        let courier = Arc::new(PeerCourier::new(shared.clone()));
        Policy::Seat(policy::Seat::start_with(seat, rights.clone(), &*disk, courier, &mut rng).await?)
    } else {
        let way = Arc::new(RaftMemberCourier::new(shared.clone()));
        let copy = policy::Copy::open(shared.replicas.raft_member().clone(), way, disk.clone());
        Policy::Copy(copy.map_err(policy::StartError::Store)?)
    };
    let (commands, command_queue) = mpsc::unbounded_channel();
    let coordinator_rng = StdRng::seed_from_u64(rng.random());
    let (coordinator, remote) =
        Coordinator::new(shared.clone(), net.clone(), Records::new(disk.clone()), memory, coordinator_rng)?;
    let catch_up = policy.catch_up(disk, {
        let (shared, rights, remote, own) =
            (shared.clone(), rights.clone(), remote.subscribe().snapshots(), policy.standing());
        move || {
            let (remote, revision) = (remote.borrow().clone(), own.borrow().revision);
            shared.policy_sources(&rights, &remote, revision)
        }
    });
    let inputs = Inputs {
        commands: command_queue,
        peers: peer_events,
        gossip: GossipContext::new(shared.clone(), messages),
        nodes: replica_event_queue,
        election: nodes.election,
    };
    let outputs = &coordinator.outputs;
    let (demand, nacked, needs) = (outputs.demand.subscribe(), outputs.nacked.subscribe(), outputs.needs.subscribe());
    let (caught_up, hosts) = (outputs.caught_up.subscribe(), outputs.hosts.subscribe());
    let other_publisher = outputs.other_publisher.subscribe();
    let origin = origin_of(&topology.borrow(), &shared.cluster);
    let lists = ListService::new(shared.clone(), outputs.published.subscribe(), origin);

    let inbound = Inbound::default();
    let accounts = shared.clone();
    let incoming = incoming.filter_map(move |accepted| {
        let charged = |accepted: Accepted| {
            let charge = accounts.charge(accepted.peer(), Budget::Connections, 1).ok()?;
            Some(accepted.holding(charge))
        };
        std::future::ready(accepted.map(charged).transpose())
    });
    let server = Server::builder()
        .http2_keepalive_interval(Some(KEEPALIVE))
        .http2_keepalive_timeout(Some(KEEPALIVE_TIMEOUT))
        .layer(RelayLayer::new(shared.clone()))
        .add_service(
            PeerServer::new(PeerService::new(shared.clone(), net.clone())).max_decoding_message_size(GOSSIP_FRAME),
        )
        .add_service(PolicyGroupServer::new(PolicyService::new(policy.clone())))
        .add_service(
            NodeServer::new(NodeService::new(shared.clone(), policy.clone(), replica_events.clone(), inbound.clone()))
                .max_decoding_message_size(nodes::REQUEST),
        )
        .add_service(AggregatedDiscoveryServiceServer::new(lists))
        .serve_with_incoming(incoming);
    let (dial_rng, follow_rng) = (StdRng::seed_from_u64(rng.random()), StdRng::seed_from_u64(rng.random()));
    let copy = match &policy {
        Policy::Copy(copy) => Some(copy.clone()),
        Policy::Seat(_) => None,
    };
    let following = nodes::keep_following(
        shared.clone(),
        net.clone(),
        credentials.clone(),
        needs,
        replica_events,
        copy,
        follow_rng,
    );
    let (supervisor, progress) = (&shared.supervisor, shared.progress.clone());
    let tasks = vec![
        supervisor.spawn_fallible("Raft member", policy.clone().panicked()),
        supervisor.spawn("policy catch-up", catch_up),
        supervisor.spawn("replica follower", following),
        supervisor.spawn_fallible("peer server", server),
        supervisor.spawn(
            "peer tunnels",
            peers::keep_tunnels(shared.clone(), credentials.clone(), remote.subscribe().snapshots()),
        ),
        supervisor
            .spawn("peer dialer", peers::keep_dialled(shared.clone(), net, credentials, policy.cut_off(), dial_rng)),
        supervisor.spawn("federation coordinator", coordinator.run(inputs)),
    ];
    let _stop = stop.drop_guard();
    Ok(Federation {
        commands,
        remote,
        hosts,
        peer_addr,
        refusals,
        policy,
        demand,
        nacked,
        caught_up,
        other_publisher,
        inbound,
        rights,
        progress,
        shared,
        _stop,
        _tasks: tasks,
    })
}
