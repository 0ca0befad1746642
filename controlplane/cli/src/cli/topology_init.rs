//! `portolan topology init`: drafts a topology file from the Nodes of running clusters.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use clap::Args;
use k8s_openapi::api::core::v1::{Node, Service};
use kube::api::ListParams;
use kube::{Api, ResourceExt as _};
use portolan_kube::kube::client::{Access, connect};
use portolan_topology::address::HostPort;
use portolan_topology::topology::Topology;
use serde_json::json;

use super::forward::SELECTOR;
use super::{Failure, output};

const ZONE: &str = "topology.kubernetes.io/zone";
const REGION: &str = "topology.kubernetes.io/region";

#[derive(Debug, Args)]
pub(super) struct Init {
    /// The kubeconfig context of a cluster; repeatable. The first becomes the config cluster
    #[arg(long = "context", value_name = "NAME", required = true)]
    contexts: Vec<String>,
    /// The name of the federation, which is also the trust domain of its certificates
    #[arg(long, value_name = "NAME", default_value = "portolan")]
    name: String,
    /// Reach each control plane at this port of one of its nodes, as with the chart's peers.service.type=NodePort [default:
    /// the address of an installed peers Service, or else a placeholder]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    node_port: Option<u16>,
    /// The kubeconfig to use instead of kubectl's
    #[arg(long, env = "PORTOLAN_KUBECONFIG", value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
}

/// A cluster of the draft.
#[derive(Debug)]
struct Cluster {
    name: String,
    region: String,
    zones: BTreeSet<String>,
    address: HostPort,
}

impl Init {
    pub(super) fn run(&self) -> Result<(), Failure> {
        if self.contexts.iter().collect::<BTreeSet<_>>().len() < self.contexts.len() {
            return Err(Failure::Usage("--context: give each cluster once".to_owned()));
        }
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let mut clusters = Vec::new();
        for (context, name) in self.contexts.iter().zip(cluster_names(&self.contexts)) {
            let warn = |warning: String| output::error(&format!("warning: {context}: {warning}"));
            let cluster = runtime
                .block_on(self.read(context))
                .and_then(|(nodes, services)| Cluster::of(name, &nodes, &services, self.node_port, warn));
            clusters.push(cluster.with_context(|| format!("the context `{context}`"))?);
        }
        let text = draft(&self.name, &clusters);
        output::print(&text);
        // Validate after printing, so that a draft that needs an edit is not lost.
        Topology::parse("the draft", &text)?;
        Ok(())
    }

    async fn read(&self, context: &str) -> anyhow::Result<(Vec<Node>, Vec<Service>)> {
        let client =
            connect(&Access { kubeconfig: self.kubeconfig.clone(), context: Some(context.to_owned()) }).await?;
        let nodes = Api::<Node>::all(client.clone()).list(&ListParams::default()).await.context("cannot list Nodes")?;
        // The Services are optional: without them, the address is a placeholder and a warning is printed.
        let services = Api::<Service>::all(client).list(&ListParams::default().labels(SELECTOR)).await;
        Ok((nodes.items, services.map(|list| list.items).unwrap_or_default()))
    }
}

impl Cluster {
    fn of(
        name: String,
        nodes: &[Node],
        services: &[Service],
        node_port: Option<u16>,
        mut warn: impl FnMut(String),
    ) -> anyhow::Result<Self> {
        let label = |node: &Node, key: &str| node.labels().get(key).filter(|value| !value.is_empty()).cloned();
        let values = |key| nodes.iter().filter_map(|node| label(node, key)).collect::<BTreeSet<_>>();
        let (zones, regions) = (values(ZONE), Vec::from_iter(values(REGION)));
        ensure!(!zones.is_empty(), "no Node has a zone; set it with `kubectl label node NAME {ZONE}=ZONE`");
        ensure!(
            regions.len() < 2,
            "a cluster belongs to one region, but its Nodes have {REGION} {}",
            regions.join(", ")
        );
        let mut unzoned = nodes.iter().filter(|node| label(node, ZONE).is_none());
        if let Some(node) = unzoned.next() {
            warn(format!("no label {ZONE} on {} of the Nodes, such as {}", unzoned.count() + 1, node.name_any()));
        }
        let address = peer_address(nodes, services, node_port).unwrap_or_else(|| {
            let host = format!("{name}.invalid");
            warn(format!("replace {host} with the address of the cluster's peers Service, or pass --node-port"));
            HostPort { host, port: 7443 }
        });
        let region = regions.first().map_or_else(|| name.clone(), |region| dns_label(region));
        Ok(Self { name, region, zones, address })
    }
}

fn peer_address(nodes: &[Node], services: &[Service], node_port: Option<u16>) -> Option<HostPort> {
    let on_node = |port| {
        // Prefer a control-plane node: if it fails, the cluster's API server is often down too.
        let node =
            nodes.iter().min_by_key(|node| !node.labels().contains_key("node-role.kubernetes.io/control-plane"))?;
        let internal =
            node.status.as_ref()?.addresses.iter().flatten().find(|address| address.type_ == "InternalIP")?;
        Some(HostPort { host: internal.address.clone(), port })
    };
    if let Some(port) = node_port {
        return on_node(port);
    }
    let service = services.iter().find(|service| service.name_any().ends_with("-peers"))?;
    let spec = service.spec.as_ref()?;
    let port = spec.ports.as_ref()?.first()?;
    if spec.type_.as_deref() == Some("NodePort") {
        return on_node(port.node_port?.try_into().ok()?);
    }
    let ingress = service.status.as_ref()?.load_balancer.as_ref()?.ingress.as_ref()?.first()?;
    Some(HostPort { host: ingress.hostname.clone().or(ingress.ip.clone())?, port: port.port.try_into().ok()? })
}

/// Derives cluster names from contexts, without the prefixes that kind, k3d, kubeadm, EKS and GKE add.
fn cluster_names(contexts: &[String]) -> Vec<String> {
    let short = |context: &String| {
        let separators: &[char] = if context.starts_with("gke_") { &['_'] } else { &['/', '@'] };
        let name = context.rsplit(separators).next().unwrap_or(context);
        dns_label(name.strip_prefix("kind-").or(name.strip_prefix("k3d-")).unwrap_or(name))
    };
    let names: Vec<_> = contexts.iter().map(short).collect();
    let unique = |(index, name): (usize, &String)| match names.iter().filter(|other| *other == name).count() {
        1 => name.clone(),
        _ => format!("{name}-{}", index + 1),
    };
    names.iter().enumerate().map(unique).collect()
}

/// Converts `text` to a DNS label, leaving room for a numeric suffix within the 63 characters.
fn dns_label(text: &str) -> String {
    let label: String = text.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '-' }).take(59).collect();
    label.trim_matches('-').to_ascii_lowercase()
}

/// Renders the topology file. Names are quoted, because a label such as `0` or `no` is not a string in YAML.
fn draft(name: &str, clusters: &[Cluster]) -> String {
    let mut regions = BTreeMap::<&str, Vec<&Cluster>>::new();
    for cluster in clusters {
        regions.entry(&cluster.region).or_default().push(cluster);
    }
    // Two voters tolerate no more failures than one. Three go to different regions where there are enough.
    let mut voters: Vec<_> = clusters.iter().collect();
    voters.sort_by_key(|cluster| regions[cluster.region.as_str()][0].name != cluster.name);
    voters.truncate(if clusters.len() < 3 { 1 } else { 3 });
    let mut lines = vec![
        "apiVersion: portolan.dev/v1alpha1".to_owned(),
        "kind: Topology".to_owned(),
        format!("metadata: {{name: {}}}", json!(name)),
        "spec:".to_owned(),
        "  # This draft assumes that the Pods of all clusters can reach each other.".to_owned(),
        "  regions:".to_owned(),
    ];
    for (region, members) in &regions {
        let zones: BTreeSet<_> = members.iter().flat_map(|cluster| &cluster.zones).collect();
        lines.push(format!("    - name: {}\n      zones: {}\n      clusters:", json!(region), json!(zones)));
        for Cluster { name, zones, address, .. } in members {
            let roles = match voters.iter().position(|voter| voter.name == *name) {
                Some(0) => ", voter: true, writer: true, config: true",
                Some(_) => ", voter: true, writer: true",
                None => "",
            };
            lines.push(format!("        - name: {}\n          zones: {}", json!(name), json!(zones)));
            lines.push(format!("          controlPlane: {{address: \"{address}\"{roles}}}"));
        }
    }
    if regions.len() > 1 {
        lines.push("  failover:".to_owned());
        for region in regions.keys() {
            let others = regions.keys().filter(|other| *other != region);
            let targets: Vec<_> = others.map(|other| format!("{{region: {}, weight: 1}}", json!(other))).collect();
            lines.push(format!("    {}: [{}]", json!(region), targets.join(", ")));
        }
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(region: &str, zone: &str, address: &str) -> Node {
        let metadata = json!({"name": address, "labels": {REGION: region, ZONE: zone}});
        let status = json!({"addresses": [{"type": "InternalIP", "address": address}]});
        serde_json::from_value(json!({"metadata": metadata, "status": status})).unwrap()
    }

    #[test]
    fn clusters_are_named_after_their_contexts() {
        let contexts = ["kind-east", "arn:aws:eks:us-east-1:1:cluster/Shop_A", "gke_p_us_main", "admin@main"];
        assert_eq!(cluster_names(&contexts.map(str::to_owned)), ["east", "shop-a", "main-3", "main-4"]);
    }

    #[test]
    fn the_draft_is_valid_and_spreads_voters_over_regions() {
        let clusters = [("a", "West", "0"), ("b", "West", "1"), ("c", "no", "0"), ("d", "", "Z_1")];
        let clusters = clusters.into_iter().zip(1..).map(|((name, region, zone), i)| {
            let nodes = [node(region, zone, &format!("fd00::{i}"))];
            Cluster::of(name.to_owned(), &nodes, &[], Some(30443), |warning| panic!("{warning}")).unwrap()
        });
        let (topology, _) = Topology::parse("draft", &draft("trial", &Vec::from_iter(clusters))).unwrap();
        let shown = topology.clusters().map(|it| {
            format!("{} {} {} {} {}", it.name, it.region, it.zones[0], it.control_plane.voter, it.control_plane.config)
        });
        let expected = ["d d Z_1 true false", "c no 0 true false", "a west 0 true true", "b west 1 false false"];
        assert_eq!(Vec::from_iter(shown), expected);
    }

    #[test]
    fn missing_node_labels_are_reported() {
        let (nodes, mut warnings) = ([node("r", "z", "10.0.0.1"), node("r", "", "10.0.0.2")], Vec::new());
        let cluster = Cluster::of("a".to_owned(), &nodes, &[], None, |warning| warnings.push(warning)).unwrap();
        assert_eq!(cluster.address.to_string(), "a.invalid:7443");
        assert!(
            warnings[0].ends_with("on 1 of the Nodes, such as 10.0.0.2")
                && warnings[1].starts_with("replace a.invalid")
        );
        let error = |nodes: &[Node]| Cluster::of("a".to_owned(), nodes, &[], None, drop).unwrap_err().to_string();
        assert!(error(&nodes[1..]).starts_with("no Node has a zone"));
        assert!(error(&[node("r1", "z", "10.0.0.1"), node("r2", "z", "10.0.0.2")]).ends_with("region r1, r2"));
    }

    #[test]
    fn an_installed_peers_service_gives_the_address() {
        let address = |kind: &str| {
            let service = json!({"metadata": {"name": "portolan-peers"},
                "spec": {"type": kind, "ports": [{"port": 8443, "nodePort": 31000}]},
                "status": {"loadBalancer": {"ingress": [{"hostname": "lb.test"}]}}});
            let services = [serde_json::from_value(service).unwrap()];
            peer_address(&[node("r", "z", "10.0.0.1")], &services, None).unwrap().to_string()
        };
        assert_eq!([address("LoadBalancer"), address("NodePort")], ["lb.test:8443", "10.0.0.1:31000"]);
    }
}
