//! Settings of the Kubernetes source and controllers.

use std::fmt;

use kube::Client;
use portolan_topology::names::ClusterName;

/// Which of a cluster's services the other clusters are told of.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Exporting {
    /// All services
    #[default]
    All,
    /// Services with a ServiceExport, and services in namespaces labeled `portolan.dev/export: "true"`
    Declared,
}

/// The Lease of the node that writes for its cluster, unless it has another name.
pub const LEASE: &str = "portolan";

/// What the source must be told.
#[derive(Clone)]
pub struct KubeConfig {
    /// Who asks. Tests hand in one over whatever they like.
    pub client: Client,
    /// What people call the API server: `kube`, or `kube:CONTEXT`.
    pub name: String,
    /// The cluster of the topology whose services these are.
    pub cluster: ClusterName,
    /// Whether Pods are watched for their annotations. Their number makes it costly.
    pub pods: bool,
    /// Whether gateways are watched, with all routes and certificates, as far as the API server has them; that takes the right
    /// to read Secrets. Routes of Services are watched in any case.
    pub gateways: bool,
    /// Which of the services that it shows the other clusters are told of.
    pub exporting: Exporting,
    /// Whether what the clusters export becomes ServiceImports here, with Services and EndpointSlices; that takes the right to
    /// write those.
    pub imports: bool,
    /// The Lease, in the client's namespace, of the node that writes to this Kubernetes.
    pub lease: String,
}

impl KubeConfig {
    /// With what suits nearly everybody.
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
