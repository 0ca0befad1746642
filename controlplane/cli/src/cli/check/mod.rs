//! `portolan check`: verifies an installation and its prerequisites without changing anything. It prints one line per
//! check, with a suggested fix.

mod clock;
mod cluster;
mod finding;
mod hardening;
mod injection;
mod peers;
mod permissions;
mod plane;

use std::path::PathBuf;

use anyhow::Context as _;
use clap::Args;
use jiff::SignedDuration;
use kube::{Client, ResourceExt as _};
use portolan_federation::tls::{CredentialFiles, Credentials};
use portolan_kube::kube::api::Causes;
use portolan_kube::kube::client::ClientError;
use portolan_server::admin::model::{Extended, Status};
use portolan_server::topology_file;
use portolan_topology::names::ClusterName;
use portolan_topology::topology::Topology;

use self::finding::{Finding, Mark};
use self::permissions::Who;
use super::admin_client::At;
use super::{Failure, output};

/// Portolan's own CRDs.
const DEFINITIONS: [&str; 2] = ["drains.portolan.dev", "trafficpolicies.portolan.dev"];
/// The CRDs of the Multi-Cluster Services API.
const MULTICLUSTER: [&str; 2] = ["serviceexports.multicluster.x-k8s.io", "serviceimports.multicluster.x-k8s.io"];
const NOT_RUNNING: &str = "check that it is running; --address sets its admin address";

/// Check an installation and its prerequisites
#[derive(Debug, Args)]
pub(super) struct Check {
    /// Check only the prerequisites, before installing
    #[arg(long)]
    pre: bool,
    /// Validate this topology file, compare it with the running one, and connect to its peer ports from this machine
    #[arg(long, env = "PORTOLAN_TOPOLOGY", value_name = "FILE")]
    topology: Option<PathBuf>,
    /// The name of this cluster in the topology. Its nodes' zones are checked, and its peer port is skipped
    #[arg(long, env = "PORTOLAN_CLUSTER", value_name = "NAME", requires = "topology")]
    cluster: Option<ClusterName>,
    /// A cluster's PEM certificate file, to check that peers accept it
    #[arg(long, env = "PORTOLAN_TLS_CERT", value_name = "FILE", requires_all = ["tls_key", "tls_ca", "topology"])]
    tls_cert: Option<PathBuf>,
    /// The PEM private key file for --tls-cert
    #[arg(long, env = "PORTOLAN_TLS_KEY", value_name = "FILE", requires = "tls_cert")]
    tls_key: Option<PathBuf>,
    /// The PEM file of the CA that signs control plane certificates
    #[arg(long, env = "PORTOLAN_TLS_CA", value_name = "FILE", requires = "tls_cert")]
    tls_ca: Option<PathBuf>,
    /// Treat warnings (!) as failures
    #[arg(long)]
    strict: bool,
    /// Also fail on the incidents that other clusters report, which are otherwise warnings
    #[arg(long)]
    all_clusters: bool,
    #[command(flatten)]
    at: At,
}

/// The findings so far.
#[derive(Default)]
struct Report {
    findings: Vec<Finding>,
    /// Whether Portolan's CRDs are installed and the check for a config cluster has yet to run.
    defined: bool,
    /// Whether other clusters' incidents are failures.
    all_clusters: bool,
    clocks: Vec<(String, Option<SignedDuration>)>,
}

impl Check {
    pub(super) fn run(self) -> Result<(), Failure> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let findings = runtime.block_on(self.look())?;
        output::print(&finding::text(&findings));
        let fails = |finding: &&Finding| finding.mark == Mark::Bad || self.strict && finding.mark == Mark::Warning;
        match findings.iter().filter(fails).count() {
            0 => Ok(()),
            1 => Err(anyhow::anyhow!("1 check failed").into()),
            many => Err(anyhow::anyhow!("{many} checks failed").into()),
        }
    }

    async fn look(&self) -> Result<Vec<Finding>, Failure> {
        let mut report = Report { all_clusters: self.all_clusters, ..Report::default() };
        let topology = self.read_topology(&mut report)?;
        let credentials = self.credentials()?;
        if self.is_kubernetes() {
            self.kubernetes(topology.as_ref(), &mut report).await;
        } else if self.pre {
            let seen = "skipped: only a file was given";
            report.findings.push(Finding::warning("API server", seen, "select a cluster with --context NAME"));
        } else {
            report.ask(&self.at, topology.as_ref(), NOT_RUNNING).await;
        }
        if let Some(topology) = &topology {
            let own = self.cluster.as_ref();
            for peer in peers::look(topology, own, credentials.as_ref(), self.pre).await {
                report.findings.push(peer.finding);
                report.clocks.push((peer.cluster.to_string(), peer.ahead));
            }
        }
        report.findings.extend(clock::evaluate(&report.clocks));
        Ok(report.findings)
    }

    /// The Kubernetes checks run unless only a topology file or an address was given.
    fn is_kubernetes(&self) -> bool {
        self.at.in_cluster || (self.topology.is_none() && self.at.address.is_none())
    }

    /// Whether the default address answers, and no flag asks for Kubernetes.
    async fn is_beside_a_control_plane(&self) -> bool {
        !self.pre && !self.at.in_cluster && self.at.connect().await.is_ok()
    }

    fn read_topology(&self, report: &mut Report) -> Result<Option<Topology>, Failure> {
        let Some(file) = &self.topology else { return Ok(None) };
        let name = file.display().to_string();
        let (topology, warnings) = Topology::parse(&name, &topology_file::read(file)?)?;
        if let Some(own) = &self.cluster {
            topology_file::check(&name, &topology_file::read(file)?, own)?;
        }
        let count = topology.clusters().count();
        let seen = format!("{name}: {} {}, {count} clusters", topology.name, topology.short_hash());
        report.findings.push(Finding::good("file", seen));
        let warnings = warnings.iter().map(|warning| plane::topology_warning("file", &warning.to_string()));
        report.findings.extend(warnings);
        Ok(Some(topology))
    }

    fn credentials(&self) -> Result<Option<Credentials>, Failure> {
        let (Some(cert), Some(key), Some(ca)) = (&self.tls_cert, &self.tls_key, &self.tls_ca) else { return Ok(None) };
        let files = CredentialFiles { cert: cert.clone(), key: key.clone(), ca: ca.clone() };
        Ok(Some(Credentials::from_files(&files)?))
    }

    async fn kubernetes(&self, topology: Option<&Topology>, report: &mut Report) {
        let unreachable = |error: String| {
            Finding::bad(
                "API server",
                error,
                "select the cluster with --context and --kubeconfig, and check that kubectl can reach it",
            )
        };
        let client = match self.at.cluster.client().await {
            Ok(client) => client,
            Err(ClientError::Nowhere { .. }) if self.is_beside_a_control_plane().await => {
                let seen = format!("skipped: there is no usable kubeconfig, so this checks {}", self.at);
                report.findings.push(Finding::advice("API server", seen, "select a cluster with --kubeconfig FILE"));
                return report.ask(&self.at, topology, NOT_RUNNING).await;
            }
            Err(error) => return report.findings.push(unreachable(Causes(&error).to_string())),
        };
        match cluster::version(&client).await {
            Ok((finding, ahead)) => {
                report.findings.push(finding);
                report.clocks.push(("the API server".to_owned(), ahead));
            }
            Err(error) => return report.findings.push(unreachable(Causes(&error).to_string())),
        }
        let own = self.cluster.as_ref().zip(topology).and_then(|(name, topology)| topology.cluster(name));
        report.findings.push(cluster::zones(&client, own).await);
        let namespace = self.at.cluster.namespace();
        if self.pre {
            report.findings.push(cluster::storage(&client).await);
            let fix = "install as a cluster administrator";
            let rights = permissions::INSTALL;
            report.findings.push(permissions::check(&client, "permissions", Who::Us, rights, namespace, fix).await);
        } else {
            report.own_definitions(&client).await;
        }
        report.multicluster_definitions(&client).await;
        if !self.pre {
            self.control_planes(&client, topology, report).await;
        }
    }

    async fn control_planes(&self, client: &Client, topology: Option<&Topology>, report: &mut Report) {
        let namespace = self.at.cluster.namespace();
        let fix = "request a role with these permissions in that namespace";
        let rights = permissions::COMMAND_LINE;
        report.findings.push(permissions::check(client, "permissions", Who::Us, rights, namespace, fix).await);
        let pods = match self.at.cluster.pods(client).await {
            Ok(pods) => pods,
            Err(error) => return report.findings.push(Finding::bad("pods", error.to_string(), fix)),
        };
        report.findings.push(cluster::pods(&pods, &self.at.cluster.with_pod(None).describe()));
        report.findings.extend(cluster::replicas(client, &pods).await);
        if !pods.is_empty() {
            report.findings.push(injection::check(client, namespace).await);
        }
        if let Some(account) = cluster::account(&pods) {
            let who = Who::Account(namespace, &account);
            let fix = "helm upgrade with rbac.create=true, or grant it these permissions";
            let rights = permissions::CONTROL_PLANE;
            report.findings.push(permissions::check(client, "permissions", who, rights, namespace, fix).await);
            for (what, (namespace, name)) in cluster::leases(&pods, namespace) {
                let rights = permissions::lease(name);
                report.findings.push(permissions::check(client, what, who, &rights, namespace, fix).await);
            }
            if cluster::setting(&pods, "--xds-token-audience").is_some() {
                let rights = permissions::TOKENS;
                report.findings.push(permissions::check(client, "tokens", who, rights, namespace, fix).await);
            }
            if cluster::have_flag(&pods, "--mark-silent-replicas") {
                let names: Vec<_> = pods.iter().map(|pod| pod.name_any()).collect();
                let rights: Vec<_> = names.iter().flat_map(|name| permissions::replica(name)).collect();
                report.findings.push(permissions::check(client, "replicas", who, &rights, namespace, fix).await);
            }
            let apart = [
                ("--watch-pods", "watched pods", permissions::PODS),
                ("--watch-gateways", "gateways", permissions::GATEWAYS),
                ("--write-imports", "imports", permissions::IMPORTS),
            ];
            for (_, what, rights) in apart.into_iter().filter(|(flag, ..)| cluster::have_flag(&pods, flag)) {
                report.findings.push(permissions::check(client, what, who, rights, namespace, fix).await);
            }
        }
        let running =
            pods.iter().filter(|pod| pod.status.as_ref().and_then(|it| it.phase.as_deref()) == Some("Running"));
        for pod in running {
            let mut at = self.at.clone();
            (at.cluster, at.in_cluster) = (at.cluster.with_pod(Some(pod.name_any())), true);
            let fix = format!("kubectl -n {namespace} logs {}", pod.name_any());
            report.ask(&at, topology, &fix).await;
        }
        if !pods.is_empty() {
            report.findings.extend(hardening::of_pods(&pods));
        }
    }
}

impl Report {
    /// Queries a control plane's status and adds its findings, or a failure if the query fails.
    async fn ask(&mut self, at: &At, topology: Option<&Topology>, fix: &str) {
        let status = at.read("/api/v1/status").await.and_then(|answer| {
            serde_json::from_value::<Extended<Status>>(answer)
                .context("this version of portolan cannot parse the response")
        });
        match status {
            Ok(Extended { base: status, extension, .. }) => {
                if std::mem::take(&mut self.defined) {
                    self.findings.extend(plane::objects(&status));
                }
                self.findings.extend(plane::evaluate(&status, topology));
                self.add_new(plane::federation(&extension));
                self.add_new(extension.problems.into_iter().map(plane::problem).collect());
                let incidents = extension.incidents.iter();
                let incidents =
                    incidents.map(|it| plane::incident(it, self.all_clusters || it.cluster == status.cluster));
                self.add_new(incidents.collect());
                // Older versions have neither this route nor the hardening settings.
                if let Ok(security) = at.read("/api/v1/security").await {
                    self.add_new(hardening::of_control_plane(&security));
                }
            }
            Err(error) => self.findings.push(Finding::bad("control plane", Causes(error.as_ref()).to_string(), fix)),
        }
    }

    /// Adds the findings that no other replica has reported.
    fn add_new(&mut self, mut findings: Vec<Finding>) {
        findings.retain(|finding| !self.findings.contains(finding));
        self.findings.extend(findings);
    }

    async fn own_definitions(&mut self, client: &Client) {
        let (missing, trouble) = cluster::definitions(client, &DEFINITIONS, "definitions").await;
        self.defined = missing.is_empty() && trouble.is_none();
        self.findings.push(trouble.unwrap_or_else(|| {
            if missing.is_empty() {
                Finding::good("definitions", DEFINITIONS.join(", "))
            } else {
                let fix = "helm upgrade with crds.install=true; until then only the command line can write policy";
                Finding::bad("definitions", format!("missing: {}", missing.join(", ")), fix)
            }
        }));
    }

    async fn multicluster_definitions(&mut self, client: &Client) {
        let (missing, trouble) = cluster::definitions(client, &MULTICLUSTER, "multi-cluster").await;
        self.findings.push(trouble.unwrap_or_else(|| {
            if missing.is_empty() {
                Finding::good("multi-cluster", MULTICLUSTER.join(", "))
            } else {
                let fix = "install the Multi-Cluster Services API, or export services by namespace label, or export all \
                     of them";
                Finding::warning("multi-cluster", format!("missing: {}", missing.join(", ")), fix)
            }
        }));
    }
}
