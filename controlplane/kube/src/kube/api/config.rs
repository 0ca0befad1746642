//! Settings of the Kubernetes source and controllers.

use std::fmt;

use kube::Client;
use portolan_topology::names::ClusterName;

/// Which of a cluster's services are published to other clusters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Exporting {
    /// All services
    #[default]
    All,
    /// Services with a ServiceExport, and services in namespaces labeled `portolan.dev/export: "true"`
    Declared,
}

/// The default name of the Lease that elects the replica that writes to Kubernetes.
pub const LEASE: &str = "portolan";

/// Settings of the Kubernetes source.
#[derive(Clone)]
pub struct KubeConfig {
    /// The API client. Tests pass in one with their own transport.
    pub client: Client,
    /// The API server's display name: `kube`, or `kube:CONTEXT`.
    pub name: String,
    /// The name of this cluster in the topology.
    pub cluster: ClusterName,
    /// Whether Pods are watched for their annotations. This is expensive, because there are many Pods.
    pub pods: bool,
    /// Whether to watch Gateways, all routes and certificates, as far as their kinds are installed. This requires
    /// permission to read Secrets. Routes attached to Services are always watched.
    pub gateways: bool,
    /// Which discovered services are published to other clusters.
    pub exporting: Exporting,
    /// Whether to create ServiceImports, Services and EndpointSlices here for the services that clusters export. This
    /// requires permission to write those kinds.
    pub imports: bool,
    /// The name of the Lease, in the client's namespace, that elects the replica that writes to Kubernetes.
    pub lease: String,
}

impl KubeConfig {
    /// Creates the default settings.
    #[must_use]
    pub fn new(client: Client, name: String, cluster: ClusterName) -> Self {
        Self {
            client,
            name,
            cluster,
            pods: false,
            gateways: false,
            exporting: Exporting::All,
            imports: false,
            lease: LEASE.to_owned(),
        }
    }
}

impl fmt::Debug for KubeConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { client: _, name, cluster, pods, gateways, exporting, imports, lease } = self;
        let mut written = f.debug_struct("KubeConfig");
        written.field("name", name).field("cluster", cluster).field("pods", pods).field("gateways", gateways);
        written.field("exporting", exporting).field("imports", imports);
        written.field("lease", lease).finish()
    }
}
