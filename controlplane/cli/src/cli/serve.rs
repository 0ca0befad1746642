//! `portolan serve`: builds the configuration from flags and environment, and runs the control plane until a signal.

use std::collections::BTreeSet;
use std::io::IsTerminal;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use anyhow::Context as _;
use clap::{Args, ValueEnum};
use jiff::Timestamp;
use portolan_federation::PeerPort;
use portolan_federation::certs;
use portolan_federation::disk::DirDisk;
use portolan_federation::net::TokioNet;
use portolan_federation::tls::{ClientCertificates, CredentialFiles, Credentials};
use portolan_kube::kube::client::{self as kube_client, Access};
use portolan_kube::kube::lease::{Claim, Timing};
use portolan_kube::kube::silent_replicas;
use portolan_kube::publishing::{self, PublisherFrom};
use portolan_kube::source::kube::{KubeConfig, LEASE};
use portolan_server::admin::liveness::Liveness;
use portolan_server::config::ports::Addresses;
use portolan_server::config::{
    AdminAccess, Config, Exporting, Network, Options, PlaintextPort, SourceFrom, TopologyFrom, XdsOptions, XdsPort,
};
use portolan_server::topology_file;
use portolan_topology::diagnostic::one_of;
use portolan_topology::feedback::Mode;
use portolan_topology::names::{ClusterName, NodeName};
use portolan_topology::policy::ModeDefaults;
use portolan_topology::topology::Topology;
use rand::SeedableRng;
use rand::rngs::StdRng;
use rustix::io::fcntl_dupfd_cloexec;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::runtime::{Builder, Handle};
use tracing_subscriber::EnvFilter;

use super::{Failure, output};

/// The file in the data directory that lists a running control plane's listening addresses.
const ADDRESSES: &str = "addresses.json";
/// The subdirectory of the data directory for the certificates of `--dev`.
const DEV_CERTIFICATES: &str = "dev-certificates";

#[derive(Debug, Args)]
pub(super) struct Serve {
    /// The topology file, which must be the same in every cluster
    #[arg(long, env = "PORTOLAN_TOPOLOGY", value_name = "FILE")]
    topology: PathBuf,
    /// This control plane's cluster, as named in the topology
    #[arg(long, env = "PORTOLAN_CLUSTER", value_name = "NAME")]
    cluster: ClusterName,
    /// The name of this replica
    #[arg(long, env = "PORTOLAN_NODE", value_name = "NAME", default_value = "portolan-0")]
    node: NodeName,
    /// All replicas of this cluster and their peer ports, as NAME=HOST:PORT; give every replica the same list. The first is
    /// the cluster's Raft member and stores the Raft log, so it must stay first. Omit it for a single replica
    #[arg(long, env = "PORTOLAN_NODES", value_name = "NAME=ADDR,…", value_delimiter = ',')]
    nodes: Vec<NodeAddress>,
    /// The Lease, as [NAMESPACE/]NAME, that elects the replica that publishes the cluster's state. A single replica also
    /// acquires it, but does not wait for it
    #[arg(long, env = "PORTOLAN_PUBLISHER_LEASE", value_name = "LEASE")]
    publisher_lease: Option<LeaseName>,
    /// Mark another replica's Pod as not ready when its node goes silent. The names in --nodes must be Pods in this namespace
    #[arg(long, env = "PORTOLAN_MARK_SILENT_REPLICAS", requires_all = ["nodes", "publisher_lease"])]
    mark_silent_replicas: bool,
    /// The directory for persistent state; each replica needs its own
    #[arg(long, env = "PORTOLAN_DATA_DIR", value_name = "DIR")]
    data_dir: PathBuf,
    /// The source of services: kube watches the Kubernetes API server, files:DIR watches a directory of manifests
    #[arg(long, env = "PORTOLAN_SOURCE", value_name = "SOURCE")]
    source: String,
    /// The kubeconfig for --source kube and --publisher-lease [default: KUBECONFIG, ~/.kube/config, or the pod's service account]
    #[arg(long, env = "PORTOLAN_KUBECONFIG", value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// The kubeconfig context [default: the current context]
    #[arg(long, env = "PORTOLAN_KUBE_CONTEXT", value_name = "NAME")]
    kube_context: Option<String>,
    /// With --source kube, also watch Pods for portolan.dev/weight, capacity, warmup and shard-label
    #[arg(long, env = "PORTOLAN_WATCH_PODS")]
    watch_pods: bool,
    /// With --source kube, also watch Gateways, their routes, and Secrets of type kubernetes.io/tls
    #[arg(long, env = "PORTOLAN_WATCH_GATEWAYS")]
    watch_gateways: bool,
    /// The listening address for other control planes (mTLS); on 127.0.0.1 with --dev
    #[arg(
        long,
        env = "PORTOLAN_PEER_ADDR",
        value_name = "ADDR",
        default_value = "0.0.0.0:7443",
        default_value_if("dev", "true", "127.0.0.1:7443")
    )]
    peer_addr: SocketAddr,
    /// The listening address for xDS clients (TLS); plaintext on 127.0.0.1 with --dev
    #[arg(
        long,
        env = "PORTOLAN_XDS_ADDR",
        value_name = "ADDR",
        default_value = "0.0.0.0:7444",
        default_value_if("dev", "true", "127.0.0.1:7444")
    )]
    xds_addr: SocketAddr,
    /// The listening address for the admin API; off loopback, also set --admin-tokens and --admin-tls
    #[arg(long, env = "PORTOLAN_ADMIN_ADDR", value_name = "ADDR", default_value = "127.0.0.1:7480")]
    admin_addr: SocketAddr,
    #[command(flatten)]
    admin: AdminAccess,
    /// The listening address for health checks and metrics; on 127.0.0.1 with --dev
    #[arg(
        long,
        env = "PORTOLAN_METRICS_ADDR",
        value_name = "ADDR",
        default_value = "0.0.0.0:7481",
        default_value_if("dev", "true", "127.0.0.1:7481")
    )]
    metrics_addr: SocketAddr,
    /// This cluster's certificate (PEM)
    #[arg(long, env = "PORTOLAN_TLS_CERT", value_name = "FILE")]
    tls_cert: Option<PathBuf>,
    /// The certificate's private key (PEM)
    #[arg(long, env = "PORTOLAN_TLS_KEY", value_name = "FILE")]
    tls_key: Option<PathBuf>,
    /// The CA that signs the certificates of control planes, and of xDS clients without --xds-client-ca (PEM)
    #[arg(long, env = "PORTOLAN_TLS_CA", value_name = "FILE")]
    tls_ca: Option<PathBuf>,
    /// A separate CA for the certificates of xDS clients (PEM), so that their issuer cannot create a peer
    #[arg(long, env = "PORTOLAN_XDS_CLIENT_CA", value_name = "FILE", conflicts_with = "dev")]
    xds_client_ca: Option<PathBuf>,
    /// Whether xDS clients must present a certificate or, with --xds-token-audience, a token
    #[arg(long, env = "PORTOLAN_XDS_CLIENT_CERTS", value_enum, default_value_t = ClientCerts::Required)]
    xds_client_certs: ClientCerts,
    #[command(flatten)]
    xds: XdsOptions,
    /// An additional, plaintext listening address for xDS clients
    #[arg(long, env = "PORTOLAN_XDS_PLAINTEXT_ADDR", value_name = "ADDR")]
    xds_plaintext_addr: Option<SocketAddr>,
    /// The networks that may use the plaintext port
    #[arg(long, env = "PORTOLAN_XDS_PLAINTEXT_FROM", value_name = "CIDR", value_delimiter = ',')]
    xds_plaintext_from: Vec<Network>,
    /// Which services are exported to other clusters
    #[arg(long, env = "PORTOLAN_EXPORT", value_enum, default_value_t = Export::All)]
    export: Export,
    /// With --source kube, create ServiceImports, Services and EndpointSlices for exported services
    #[arg(long, env = "PORTOLAN_WRITE_IMPORTS")]
    write_imports: bool,
    /// With --source kube, the Lease that elects the replica that writes to the API server
    #[arg(long, env = "PORTOLAN_WRITER_LEASE", value_name = "NAME", default_value = LEASE)]
    writer_lease: String,
    /// The cluster's DNS domain, as in checkout.shop.svc.DOMAIN. Names in cluster.local always resolve
    #[arg(long, env = "PORTOLAN_CLUSTER_DOMAIN", value_name = "DOMAIN")]
    cluster_domain: Option<String>,
    /// Which faults of Ready pods this cluster's clients avoid, unless a policy sets pathHealth
    #[arg(long, env = "PORTOLAN_PATH_HEALTH", value_name = "MODE", value_enum, ignore_case = true, default_value_t)]
    path_health: PathHealthFlag,
    /// Whether this cluster's clients spill by estimated capacity, unless a policy sets capacityEstimate
    #[arg(
        long,
        env = "PORTOLAN_CAPACITY_ESTIMATE",
        value_name = "MODE",
        value_enum,
        ignore_case = true,
        default_value_t
    )]
    capacity_estimate: ModeFlag,
    /// The format of the log on standard error; RUST_LOG sets the filter
    #[arg(long, env = "PORTOLAN_LOG", value_enum, default_value_t = Log::Text)]
    log: Log,
    /// Development mode: generated certificates, plaintext xDS, and only loopback addresses
    #[arg(long, env = "PORTOLAN_DEV")]
    dev: bool,
}

/// A replica's name and peer address.
#[derive(Debug, Clone, PartialEq, Eq)]
struct NodeAddress {
    name: NodeName,
    address: String,
}

impl FromStr for NodeAddress {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let expected = || format!("`{text}`: expected NAME=HOST:PORT, such as portolan-0=portolan-0.nodes:7443");
        let (name, address) = text.split_once('=').ok_or_else(expected)?;
        let (host, port) = address.rsplit_once(':').ok_or_else(expected)?;
        let port_is_sound = port.parse::<u16>().is_ok_and(|port| port > 0);
        if host.is_empty() || !port_is_sound {
            return Err(expected());
        }
        let name = name.parse().map_err(|error| format!("`{text}`: {error}"))?;
        Ok(Self { name, address: address.to_owned() })
    }
}

/// A Lease's name. The namespace defaults to the pod's own.
#[derive(Debug, Clone, PartialEq, Eq)]
struct LeaseName {
    namespace: Option<String>,
    name: String,
}

impl FromStr for LeaseName {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (namespace, name) = match text.split_once('/') {
            Some((namespace, name)) => (Some(namespace.to_owned()), name),
            None => (None, text),
        };
        let sound = |part: &str| {
            part.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || matches!(b, b'-' | b'.'))
                && part.starts_with(|c: char| c.is_ascii_alphanumeric())
                && part.ends_with(|c: char| c.is_ascii_alphanumeric())
        };
        if !sound(name) || namespace.as_deref().is_some_and(|namespace| !sound(namespace)) {
            return Err(format!("`{text}`: expected [NAMESPACE/]NAME of a Lease, such as portolan-publisher"));
        }
        Ok(Self { namespace, name: name.to_owned() })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum ClientCerts {
    Required,
    Optional,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Export {
    /// All services, except in a namespace labelled portolan.dev/export=false
    All,
    /// Services with a ServiceExport, and services in a namespace labelled portolan.dev/export=true
    Declared,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
#[value(rename_all = "PascalCase")]
enum ModeFlag {
    /// Shift traffic
    #[default]
    Enforce,
    /// Report, and shift nothing
    Observe,
    /// Do not measure
    Off,
}

impl From<ModeFlag> for Mode {
    fn from(flag: ModeFlag) -> Self {
        match flag {
            ModeFlag::Enforce => Self::Enforce,
            ModeFlag::Observe => Self::Observe,
            ModeFlag::Off => Self::Off,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
#[value(rename_all = "PascalCase")]
enum PathHealthFlag {
    /// Leave localities that are unreachable or fail nearly every call, and report the rest
    #[default]
    Outages,
    /// Also leave those that fail some calls, are slow or are overloaded
    Enforce,
    /// Report, and shift nothing
    Observe,
    /// Do not measure
    Off,
}

impl From<PathHealthFlag> for Mode {
    fn from(flag: PathHealthFlag) -> Self {
        match flag {
            PathHealthFlag::Outages | PathHealthFlag::Enforce => Self::Enforce,
            PathHealthFlag::Observe => Self::Observe,
            PathHealthFlag::Off => Self::Off,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Log {
    Text,
    Json,
}

/// Raises the soft limit on open files, often 1,024, to the hard limit. Each connection needs a file descriptor.
fn open_many_files() {
    let before = getrlimit(Resource::Nofile);
    let wanted = Rlimit { current: before.maximum, ..before };
    if let Err(error) = setrlimit(Resource::Nofile, wanted) {
        tracing::warn!(%error, limit = before.current, "cannot raise the limit of open files, which also limits the number of clients");
    }
}

/// Preallocates the file descriptor table. Call it before starting any thread: in a multithreaded process, Linux waits
/// for RCU each time it doubles the table, and a burst of clients overflows the listen queue meanwhile.
fn grow_file_table() {
    /// The number of entries. Each takes 8 bytes of kernel memory.
    const ROOM: i32 = 1 << 16;
    let limit = getrlimit(Resource::Nofile).current.and_then(|limit| i32::try_from(limit).ok());
    // The table does not shrink when this descriptor is closed.
    if let Err(error) = fcntl_dupfd_cloexec(std::io::stderr(), limit.unwrap_or(ROOM).min(ROOM) - 1) {
        tracing::debug!(%error, "cannot preallocate the file descriptor table");
    }
}

impl Serve {
    pub(super) fn run(self) -> Result<(), Failure> {
        self.check_flags().map_err(Failure::Usage)?;
        start_log(self.log);
        open_many_files();
        grow_file_table();
        // When thousands of streams wake, a worker's queue overflows into the global queue. By default tokio polls that
        // as rarely as every 127 ticks, which would delay its tasks, including the next update, by several rounds.
        let runtime = Builder::new_multi_thread().global_queue_interval(2).enable_all().build()?;
        // With two threads, heartbeats do not wait for a large merge or policy write.
        let federation =
            Builder::new_multi_thread().worker_threads(2).thread_name("federation").enable_all().build()?;
        let done = runtime.block_on(self.serve(federation.handle().clone()));
        // A hung task must not prevent the process from exiting.
        runtime.shutdown_timeout(Duration::from_secs(1));
        federation.shutdown_timeout(Duration::from_secs(1));
        done
    }

    /// Rejects invalid combinations of flags.
    fn check_flags(&self) -> Result<(), String> {
        let of_files = self.source.strip_prefix("files:").is_some_and(|folder| !folder.is_empty());
        if self.source != "kube" && !of_files {
            return Err(format!("--source {}: expected kube or files:DIR", self.source));
        }
        let of_api_server = self.kubeconfig.is_some() || self.kube_context.is_some();
        let watched = self.watch_pods || self.watch_gateways || self.write_imports;
        if of_files && (watched || (of_api_server && self.publisher_lease.is_none())) {
            return Err(
                "--kubeconfig, --kube-context, --watch-pods, --watch-gateways and --write-imports require --source \
                        kube; the first two also work with --publisher-lease"
                    .into(),
            );
        }
        self.check_nodes()?;
        self.xds.check(!of_files, !self.dev)?;
        if of_files && self.export == Export::Declared {
            return Err("--export declared requires --source kube, because exports are read from the API server".into());
        }
        let given = [&self.tls_cert, &self.tls_key, &self.tls_ca].iter().filter(|file| file.is_some()).count();
        if self.dev {
            return self.check_dev(given);
        }
        if given < 3 {
            return Err("--tls-cert, --tls-key and --tls-ca are required; for development, use --dev, or \
                        generate certificates for a topology with `portolan certs dev`"
                .into());
        }
        match (self.xds_plaintext_addr, self.xds_plaintext_from.is_empty()) {
            (Some(_), true) => {
                Err("--xds-plaintext-addr needs --xds-plaintext-from, the networks that may use it".into())
            }
            (None, false) => Err("--xds-plaintext-from needs --xds-plaintext-addr".into()),
            _ => Ok(()),
        }
    }

    fn check_nodes(&self) -> Result<(), String> {
        let names: Vec<&str> = self.nodes.iter().map(|node| node.name.as_str()).collect();
        if !names.is_empty() && !names.contains(&self.node.as_str()) {
            return Err(format!("--node {}: not listed in --nodes, {}", self.node, one_of(names)));
        }
        if names.len() > 1 && self.publisher_lease.is_none() {
            return Err("--nodes lists several replicas: add --publisher-lease to elect the publisher".into());
        }
        if names.len() > 1 && self.dev {
            return Err(
                "--dev generates its own CA, which other replicas do not trust: generate shared certificates with \
                        `portolan certs dev`, or omit --nodes"
                    .into(),
            );
        }
        Ok(())
    }

    fn check_dev(&self, certificates: usize) -> Result<(), String> {
        if certificates > 0 {
            return Err("--dev generates its own certificates: omit --tls-cert, --tls-key and --tls-ca".into());
        }
        if self.xds_plaintext_addr.is_some() || !self.xds_plaintext_from.is_empty() {
            return Err("--dev serves plaintext xDS at --xds-addr: omit --xds-plaintext-addr and \
                        --xds-plaintext-from"
                .into());
        }
        let addresses = [
            ("--peer-addr", self.peer_addr),
            ("--xds-addr", self.xds_addr),
            ("--admin-addr", self.admin_addr),
            ("--metrics-addr", self.metrics_addr),
        ];
        match addresses.iter().find(|(_, address)| !address.ip().is_loopback()) {
            Some((flag, address)) => Err(format!(
                "{flag} {address}: --dev allows only loopback addresses, such as 127.0.0.1:{}",
                address.port()
            )),
            None => Ok(()),
        }
    }

    async fn serve(self, federation_runtime: Handle) -> Result<(), Failure> {
        let name = self.topology.display().to_string();
        let (topology, _) = topology_file::check(&name, &topology_file::read(&self.topology)?, &self.cluster)?;
        let disk = DirDisk::open(&self.data_dir, &format!("{}/{}", self.cluster, self.node))?;
        let addresses_file = self.data_dir.join(ADDRESSES);
        // Remove the stale addresses of a previous process.
        let _ = std::fs::remove_file(&addresses_file);
        let credentials = Credentials::with_client_ca(&self.credentials(&topology)?, self.xds_client_ca.as_deref())?;
        self.admin.check(self.admin_addr)?;
        let marking = if self.mark_silent_replicas { Some(self.kubernetes().await?) } else { None };
        let seed: [u8; 32] = rand::random();
        let (source, publisher) = (self.source_from().await?, self.publisher().await?);
        let mut options = self.options();
        options.federation_runtime = Some(federation_runtime);
        let config = self.config(source, publisher, Arc::new(credentials));
        let (name, replicas) = (config.node.clone(), config.nodes.clone());
        let running =
            portolan_server::start_with(config, options, Arc::new(TokioNet), Arc::new(disk), StdRng::from_seed(seed))
                .await?;
        let addresses = running.addresses();
        let marking = marking.map(|client| {
            let (net, streams) = (Arc::new(TokioNet), running.federation().clone());
            let own = silent_replicas::Own { name, xds_port: addresses.xds.port(), net, streams };
            silent_replicas::start(client, own, replicas)
        });
        if let Err(error) = write_addresses(&addresses_file, &addresses) {
            // A full disk must not keep the control plane from serving.
            tracing::warn!(file = %addresses_file.display(), %error, "cannot record the listening addresses");
        }
        let _watchdog = watchdog(running.liveness())?;
        let (signal, readiness) = (end_asked()?, running.readiness().clone());
        let announce = async {
            readiness.wait().await;
            let Addresses { peers, xds, xds_plaintext, admin, metrics } = addresses;
            let plaintext = xds_plaintext.map_or(String::new(), |at| format!("  xds-plaintext {at}"));
            output::print(&format!("ready  xds {xds}{plaintext}  peers {peers}  admin {admin}  metrics {metrics}"));
            std::future::pending().await
        };
        let shutdown = async {
            tokio::select! {
                () = announce => {}
                () = signal => tracing::info!("shutting down"),
            }
            // A replica that is stopping must not mark the remaining one as not ready.
            drop(marking);
        };
        let served = running.run_until(shutdown).await;
        let _ = std::fs::remove_file(&addresses_file);
        Ok(served.context("the control plane stopped")?)
    }

    fn credentials(&self, topology: &Topology) -> Result<CredentialFiles, Failure> {
        if let (Some(cert), Some(key), Some(ca)) = (&self.tls_cert, &self.tls_key, &self.tls_ca) {
            return Ok(CredentialFiles { cert: cert.clone(), key: key.clone(), ca: ca.clone() });
        }
        let folder = self.data_dir.join(DEV_CERTIFICATES);
        // Nothing else trusts this CA, so it can be regenerated. A directory from an older version lacks its key.
        let _ = std::fs::remove_dir_all(&folder);
        certs::dev(&folder, topology, &[], Timestamp::now())?;
        Ok(certs::files_of(&folder, &self.cluster))
    }

    async fn kubernetes(&self) -> Result<kube::Client, Failure> {
        let access = Access { kubeconfig: self.kubeconfig.clone(), context: self.kube_context.clone() };
        Ok(kube_client::connect_to_watch(&access).await?)
    }

    async fn source_from(&self) -> Result<SourceFrom, Failure> {
        if let Some(folder) = self.source.strip_prefix("files:") {
            return Ok(SourceFrom::Files(folder.into()));
        }
        let name = self.kube_context.as_ref().map_or_else(|| "kube".to_owned(), |context| format!("kube:{context}"));
        let kube = KubeConfig::new(self.kubernetes().await?, name, self.cluster.clone());
        let exporting = match self.export {
            Export::All => Exporting::All,
            Export::Declared => Exporting::Declared,
        };
        let (pods, gateways, imports) = (self.watch_pods, self.watch_gateways, self.write_imports);
        let lease = self.writer_lease.clone();
        Ok(SourceFrom::Kube(KubeConfig { pods, gateways, exporting, imports, lease, ..kube }))
    }

    async fn publisher(&self) -> Result<PublisherFrom, Failure> {
        let Some(LeaseName { namespace, name }) = self.publisher_lease.clone() else {
            return Ok(PublisherFrom::Always);
        };
        let client = self.kubernetes().await?;
        let namespace = namespace.unwrap_or_else(|| client.default_namespace().to_owned());
        let identity = publishing::identity(&self.node, rand::random());
        let claim = Claim { namespace, name, identity, timing: Timing::default() };
        Ok(PublisherFrom::Lease(client, Box::new(claim)))
    }

    fn options(&self) -> Options {
        let mut options = Options::default();
        options.modes = ModeDefaults::new(self.path_health.into(), self.capacity_estimate.into());
        options.modes.outages_only = self.path_health == PathHealthFlag::Outages;
        options.admin = self.admin.clone();
        options.xds = self.xds.clone();
        options.cluster_domain = self.cluster_domain.clone();
        options
    }

    fn config(self, source: SourceFrom, publisher: PublisherFrom, credentials: Arc<Credentials>) -> Config {
        let clients = match self.xds_client_certs {
            ClientCerts::Required => ClientCertificates::Required,
            ClientCerts::Optional => ClientCertificates::Optional,
        };
        let from = self.xds_plaintext_from;
        Config {
            cluster: self.cluster,
            node: self.node,
            topology: TopologyFrom::File(self.topology),
            source,
            credentials,
            peers: PeerPort::At(self.peer_addr),
            xds: XdsPort { address: self.xds_addr, tls: (!self.dev).then_some(clients) },
            plaintext: self.xds_plaintext_addr.map(|address| PlaintextPort { address, from }),
            nodes: self.nodes.into_iter().map(|node| (node.name, node.address)).collect(),
            publisher,
            admin: self.admin_addr,
            metrics: self.metrics_addr,
        }
    }
}

/// Logs stalled stages from a thread of its own, which runs even if every worker thread is blocked. It stops when the
/// returned sender is dropped.
fn watchdog(liveness: Liveness) -> std::io::Result<mpsc::Sender<()>> {
    let (stop, stopped) = mpsc::channel();
    let runtime = Handle::current();
    std::thread::Builder::new().name("watchdog".into()).spawn(move || {
        let mut logged = BTreeSet::new();
        while stopped.recv_timeout(Duration::from_secs(1)) == Err(mpsc::RecvTimeoutError::Timeout) {
            // If the blocked worker was the one that polls sockets, this makes an idle one take over and answer /livez.
            runtime.spawn(async {});
            let stalled: BTreeSet<_> = liveness.stalled().into_iter().map(|(stage, _)| stage).collect();
            for stage in stalled.difference(&logged) {
                tracing::error!(stage, "a pipeline stage is stalled and /livez fails; restart the control plane");
            }
            logged = stalled;
        }
    })?;
    Ok(stop)
}

/// Replaces the file atomically, so that a process waiting for it never reads partial content.
fn write_addresses(file: &Path, addresses: &Addresses) -> std::io::Result<()> {
    let unfinished = file.with_extension("json~");
    std::fs::write(&unfinished, serde_json::to_vec_pretty(addresses)?)?;
    std::fs::rename(unfinished, file)
}

/// Returns a future that completes on SIGTERM or SIGINT.
fn end_asked() -> std::io::Result<impl Future<Output = ()>> {
    use tokio::signal::unix::{SignalKind, signal};
    let (mut terminate, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    Ok(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    })
}

/// Parses a `RUST_LOG` filter, in which `portolan_controlplane` also stands for each of the internal crates.
fn log_filter(text: &str) -> Option<EnvFilter> {
    let internal = text
        .split(',')
        .filter_map(|it| it.strip_prefix("portolan_controlplane"))
        .flat_map(|rest| ["core", "kube", "xds", "server", "cli"].map(|name| format!(",portolan_{name}{rest}")));
    EnvFilter::try_new(format!("{text}{}", internal.collect::<String>())).ok()
}

/// Starts logging to standard error, which keeps standard output for command results. A second call in the same process
/// has no effect.
fn start_log(log: Log) {
    // The Kubernetes client and openraft log every retry. Portolan logs their changes of state instead.
    let filter = std::env::var(EnvFilter::DEFAULT_ENV).ok().and_then(|text| log_filter(&text)).unwrap_or_else(|| {
        EnvFilter::new("info,openraft=off,sled=warn,chitchat=warn,kube_client=off,kube_runtime=off")
    });
    // A failed write would otherwise be reported with `eprintln!`, which panics if the log is on a full disk.
    let subscriber =
        tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).log_internal_errors(false);
    let colour = std::io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none();
    let _ = match log {
        Log::Text => subscriber.with_ansi(colour).fmt_fields(output::LogFields).try_init(),
        Log::Json => subscriber.json().try_init(),
    };
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;
    use portolan_core::fixtures::topology;

    use super::*;
    use crate::cli::{Cli, Command};

    #[test]
    fn a_log_filter_for_the_control_plane_covers_its_internal_crates() {
        let filter = log_filter("warn,portolan_controlplane::lrs=debug").unwrap();
        tracing::subscriber::with_default(tracing_subscriber::fmt().with_env_filter(filter).finish(), || {
            assert!(tracing::enabled!(target: "portolan_xds::lrs::store", tracing::Level::DEBUG));
            assert!(!tracing::enabled!(target: "portolan_xds::xds::server", tracing::Level::INFO));
        });
    }

    #[test]
    fn flags_set_the_default_modes() {
        let modes = |flags: &[&str]| {
            let required = ["portolan", "serve", "--cluster=a", "--topology=t", "--source=kube", "--data-dir=d"];
            let Command::Serve(serve) = Cli::try_parse_from([&required, flags].concat()).ok()?.command else {
                panic!("{flags:?}")
            };
            Some(serve.options().modes)
        };
        assert_eq!(modes(&[]), Some(ModeDefaults::default()));
        assert_eq!(modes(&["--path-health=Enforce"]), Some(ModeDefaults::new(Mode::Enforce, Mode::Enforce)));
        let given = modes(&["--path-health=Observe", "--capacity-estimate=off"]);
        assert_eq!(given, Some(ModeDefaults::new(Mode::Observe, Mode::Off)));
        assert_eq!(modes(&["--path-health=on"]), None);
    }

    #[test]
    fn a_trial_goes_on_over_the_data_of_an_earlier_version() {
        let data = tempfile::tempdir().unwrap();
        let certificates = data.path().join(DEV_CERTIFICATES);
        std::fs::create_dir(&certificates).unwrap();
        std::fs::write(certificates.join("ca.pem"), "its key was not kept").unwrap();
        let data_dir = format!("--data-dir={}", data.path().display());
        let flags = ["--dev", "--cluster=use1-a", "--topology=topology.yaml", "--source=files:m", &data_dir];
        let cli = Cli::try_parse_from(["portolan", "serve"].into_iter().chain(flags)).unwrap();
        let Command::Serve(serve) = cli.command else { panic!("{flags:?}") };
        Credentials::from_files(&serve.credentials(&topology()).unwrap()).unwrap();
    }
}
