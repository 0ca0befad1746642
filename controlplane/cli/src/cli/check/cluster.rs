//! Checks a Kubernetes cluster's prerequisites and, after installation, Portolan's resources in it.

use std::collections::{BTreeMap, BTreeSet};

use http::Request;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::api::storage::v1::StorageClass;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition as Crd;
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt as _};
use portolan_kube::kube::api::{Causes, is_ready};
use portolan_kube::source::kube::LEASE;
use portolan_topology::topology::Cluster;
use serde::Deserialize;

use super::super::forward::state;
use super::clock;
use super::finding::Finding;

/// The oldest Kubernetes version that the chart supports. The chart needs the `preStop` sleep action.
const OLDEST: (u32, u32) = (1, 30);
/// The zone label of a node.
const ZONE: &str = "topology.kubernetes.io/zone";
/// The annotations that mark the default StorageClass. Kubernetes still honors the beta one.
const DEFAULT_CLASS: [&str; 2] =
    ["storageclass.kubernetes.io/is-default-class", "storageclass.beta.kubernetes.io/is-default-class"];
/// The maximum number of names on one line.
const SHOWN: usize = 3;

/// Checks the Kubernetes version. Also returns how far the API server's clock is ahead of the local one.
pub(super) async fn version(client: &Client) -> Result<(Finding, Option<SignedDuration>), kube::Error> {
    #[derive(Deserialize)]
    struct Version {
        #[serde(rename = "gitVersion")]
        git: String,
        major: String,
        minor: String,
    }
    let request = Request::get("/version").body(kube::client::Body::empty()).map_err(kube::Error::HttpError)?;
    let response = client.send(request).await?;
    let ahead = clock::ahead(response.headers(), Timestamp::now());
    let body = response.into_body().collect_bytes().await?;
    let version: Version = serde_json::from_slice(&body).map_err(kube::Error::SerdeError)?;
    // Some distributions report a minor version such as `30+`.
    let number = |text: &str| text.trim_end_matches(|c: char| !c.is_ascii_digit()).parse().unwrap_or(0);
    let (seen, oldest) = (format!("Kubernetes {}", version.git.trim_start_matches('v')), OLDEST);
    let finding = if (number(&version.major), number(&version.minor)) >= oldest {
        Finding::good("API server", seen)
    } else {
        Finding::bad("API server", seen, format!("the chart needs Kubernetes {}.{} or later", oldest.0, oldest.1))
    };
    Ok((finding, ahead))
}

/// The container arguments of `pods`.
fn arguments(pods: &[Pod]) -> impl Iterator<Item = &str> {
    let containers = pods.iter().filter_map(|pod| pod.spec.as_ref()).flat_map(|spec| &spec.containers);
    containers.flat_map(|container| container.args.iter().flatten()).map(String::as_str)
}

/// Whether any of `pods` was started with `flag`.
pub(super) fn have_flag(pods: &[Pod], flag: &str) -> bool {
    arguments(pods).any(|argument| argument == flag)
}

/// The value of `flag` in `pods`, from an argument or the flag's environment variable.
pub(super) fn setting<'a>(pods: &'a [Pod], flag: &str) -> Option<&'a str> {
    let variable = format!("PORTOLAN{}", flag[1..].replace('-', "_").to_ascii_uppercase());
    let containers = pods.iter().filter_map(|pod| pod.spec.as_ref()).flat_map(|spec| &spec.containers);
    let mut env = containers.flat_map(|container| container.env.iter().flatten());
    let given = arguments(pods).find_map(|argument| argument.strip_prefix(flag)?.strip_prefix('='));
    given.or_else(|| env.find(|it| it.name == variable)?.value.as_deref())
}

/// The writer Lease and, if configured, the publisher Lease, each as its purpose, namespace and name. The namespace
/// defaults to `namespace`.
pub(super) fn leases<'a>(
    pods: &'a [Pod],
    namespace: &'a str,
) -> impl Iterator<Item = (&'static str, (&'a str, &'a str))> {
    let named = |flag: &str| arguments(pods).find_map(|argument| argument.strip_prefix(flag));
    let writer = ("writer", named("--writer-lease=").unwrap_or(LEASE));
    let publisher = named("--publisher-lease=").map(|lease| ("publisher", lease));
    let all = [writer].into_iter().chain(publisher);
    all.map(move |(what, lease)| (what, lease.split_once('/').unwrap_or((namespace, lease))))
}

/// Checks that every node has a zone label and, if `cluster` is given, that the cluster spans that zone.
pub(super) async fn zones(client: &Client, cluster: Option<&Cluster>) -> Finding {
    match Api::<Node>::all(client.clone()).list(&ListParams::default()).await {
        Ok(nodes) => evaluate_zones(&nodes.items, cluster),
        Err(error) => Finding::warning(
            "zones",
            format!("cannot list nodes: {}", Causes(&error)),
            "run as a user with this permission",
        ),
    }
}

/// Region labels are ignored, because the topology maps zones to regions.
fn evaluate_zones(nodes: &[Node], cluster: Option<&Cluster>) -> Finding {
    if nodes.is_empty() {
        return Finding::warning("zones", "the cluster has no nodes", "endpoints get their zone from their node");
    }
    let (mut zones, mut without) = (BTreeMap::<&str, Vec<String>>::new(), Vec::new());
    for node in nodes {
        match node.labels().get(ZONE) {
            Some(zone) => zones.entry(zone).or_default().push(node.name_any()),
            None => without.push(node.name_any()),
        }
    }
    if let Some(first) = without.first() {
        let fix = format!("kubectl label node {first} {ZONE}=ZONE, as the topology names it");
        return Finding::bad("zones", format!("no zone label on {}", some(&without)), fix);
    }
    if let Some(cluster) = cluster {
        let spans = |zone: &str| cluster.zones.iter().any(|known| known.as_str() == zone);
        let unknown = zones.iter().filter(|(zone, _)| !spans(zone));
        let unknown: Vec<_> = unknown.map(|(zone, nodes)| format!("{zone} of {}", some(nodes))).collect();
        if !unknown.is_empty() {
            let name = &cluster.name;
            let fix = format!("add it to the zones of {name}; until then its Pods and clients have no zone");
            return Finding::bad("zones", format!("not in the topology: {}", some(&unknown)), fix);
        }
    }
    let zones: Vec<_> = zones.into_keys().map(str::to_owned).collect();
    Finding::good("zones", format!("{} nodes in {}", nodes.len(), some(&zones)))
}

/// Checks that there is a default StorageClass for the control plane's volume.
pub(super) async fn storage(client: &Client) -> Finding {
    match Api::<StorageClass>::all(client.clone()).list(&ListParams::default()).await {
        Ok(classes) => evaluate_storage(&classes.items),
        Err(error) => Finding::warning(
            "storage",
            format!("cannot list StorageClasses: {}", Causes(&error)),
            "run as a user with this permission",
        ),
    }
}

/// A missing default is only a warning: the chart can name a class, or the volume can be provisioned manually.
fn evaluate_storage(classes: &[StorageClass]) -> Finding {
    let is_default = |class: &&StorageClass| {
        DEFAULT_CLASS.iter().any(|name| class.annotations().get(*name).is_some_and(|value| value == "true"))
    };
    if let Some(class) = classes.iter().find(is_default) {
        return Finding::good("storage", format!("the default StorageClass is {}", class.name_any()));
    }
    let seen = "no default StorageClass: portolan-0 would wait for its volume";
    let fix = if classes.is_empty() {
        "install one, and set persistence.storageClassName if it is not the default".to_owned()
    } else {
        let names: Vec<_> = classes.iter().map(StorageClass::name_any).collect();
        format!("helm install with persistence.storageClassName=NAME; available: {}", some(&names))
    };
    Finding::warning("storage", seen, fix)
}

/// Returns the `wanted` CRDs that are not established, and a warning if one cannot be read.
pub(super) async fn definitions(
    client: &Client,
    wanted: &[&str],
    what: &'static str,
) -> (Vec<String>, Option<Finding>) {
    let api: Api<Crd> = Api::all(client.clone());
    let mut missing = Vec::new();
    for name in wanted {
        match api.get_opt(name).await {
            Ok(Some(crd)) if is_established(&crd) => {}
            Ok(_) => missing.push((*name).to_owned()),
            Err(error) => {
                let seen = format!("cannot read {name}: {}", Causes(&error));
                return (
                    missing,
                    Some(Finding::warning(what, seen, "run as a user who can read CustomResourceDefinitions")),
                );
            }
        }
    }
    (missing, None)
}

fn is_established(crd: &Crd) -> bool {
    let conditions = crd.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.into_iter().any(|condition| condition.type_ == "Established" && condition.status == "True")
}

/// Whether every control plane's pod is ready.
pub(super) fn pods(pods: &[Pod], location: &str) -> Finding {
    if pods.is_empty() {
        let fix = "install it (docs/kubernetes.md), or select its namespace with -n; before installing, use --pre";
        return Finding::bad("pods", format!("no control plane in {location}"), fix);
    }
    let not: Vec<_> = pods.iter().filter(|pod| !is_ready(pod)).collect();
    let Some(first) = not.first() else {
        return Finding::good("pods", format!("{} of {} ready", pods.len(), pods.len()));
    };
    let states: Vec<_> = not.iter().map(|pod| format!("{} is {}", pod.name_any(), state(pod))).collect();
    let seen = format!("{} of {} ready: {}", pods.len() - not.len(), pods.len(), some(&states));
    let fix = format!("kubectl -n {} describe pod {}", first.namespace().unwrap_or_default(), first.name_any());
    // Clients are served as long as one replica is ready.
    if not.len() < pods.len() { Finding::warning("pods", seen, fix) } else { Finding::bad("pods", seen, fix) }
}

/// Whether the control plane survives the loss of a node or zone.
pub(super) async fn replicas(client: &Client, pods: &[Pod]) -> Option<Finding> {
    // `zones` reports a failure to list the nodes.
    let nodes = Api::<Node>::all(client.clone()).list(&ListParams::default()).await.map(|list| list.items);
    evaluate_replicas(pods, &nodes.unwrap_or_default())
}

fn evaluate_replicas(pods: &[Pod], nodes: &[Node]) -> Option<Finding> {
    if pods.len() == 1 {
        let seen = "a single replica: clients get no failover while its node is down";
        return Some(Finding::warning("replicas", seen, "helm upgrade with replicas=2"));
    }
    let hosts: Option<BTreeSet<_>> = pods.iter().map(|pod| pod.spec.as_ref()?.node_name.clone()).collect();
    let hosts = hosts?;
    let used = || nodes.iter().filter(|node| hosts.contains(&node.name_any()));
    let zones = |nodes: &mut dyn Iterator<Item = &Node>| {
        nodes.filter_map(|node| node.labels().get(ZONE).cloned()).collect::<BTreeSet<_>>()
    };
    let (ours, all) = (zones(&mut used()), zones(&mut nodes.iter()));
    let shared = match (hosts.first()?, ours.first()?) {
        (host, _) if hosts.len() == 1 && nodes.len() > 1 => format!("on the node {host}"),
        (_, zone) if ours.len() == 1 && all.len() > 1 => format!("in the zone {zone}"),
        _ => return Some(Finding::good("replicas", format!("{} in {}", pods.len(), some(&Vec::from_iter(ours))))),
    };
    let fix = "delete the volume claim and the Pod of the last replica, so that it is scheduled anew";
    Some(Finding::warning("replicas", format!("all {} are {shared}", pods.len()), fix))
}

/// The service account that control planes run as.
pub(super) fn account(pods: &[Pod]) -> Option<String> {
    pods.first()?.spec.as_ref()?.service_account_name.clone()
}

/// Joins the first few `names`, and counts the rest.
fn some(names: &[String]) -> String {
    let shown = names.iter().take(SHOWN).cloned().collect::<Vec<_>>().join(", ");
    if names.len() > SHOWN { format!("{shown} and {} more", names.len() - SHOWN) } else { shown }
}

#[cfg(test)]
mod tests {
    use portolan_topology::topology::Topology;
    use serde_json::json;

    use super::super::finding::Mark;
    use super::*;

    fn node(name: &str, zone: &str) -> Node {
        let labels = match zone {
            "" => json!({}),
            zone => json!({ZONE: zone, "topology.kubernetes.io/region": "east-1"}),
        };
        serde_json::from_value(json!({"metadata": {"name": name, "labels": labels}})).unwrap()
    }

    #[test]
    fn node_zone_labels_must_match_the_topology() {
        let text = "\
apiVersion: portolan.dev/v1alpha1
kind: Topology
metadata: {name: test}
spec:
  regions:
  - {name: east, zones: [e1, e2], clusters: [{name: east-a, controlPlane: {address: e.test, voter: true}}]}
";
        let (topology, _) = Topology::parse("topology.yaml", text).unwrap();
        let cluster = topology.clusters().next();
        let good = evaluate_zones(&[node("n1", "e1"), node("n2", "e2")], cluster);
        assert_eq!((good.mark, good.seen.as_str()), (Mark::Good, "2 nodes in e1, e2"));
        let nodes: Vec<_> = (1..=5).map(|i| node(&format!("n{i}"), "")).collect();
        let bare = evaluate_zones(&nodes, None);
        assert_eq!((bare.mark, bare.seen.as_str()), (Mark::Bad, "no zone label on n1, n2, n3 and 2 more"));
        let nodes = [node("n1", "e1"), node("n2", "e9"), node("n3", "e9")];
        let other = evaluate_zones(&nodes, cluster);
        assert_eq!((other.mark, other.seen.as_str()), (Mark::Bad, "not in the topology: e9 of n2, n3"));
        assert!(other.fix.unwrap().starts_with("add it to the zones of east-a; "));
        assert_eq!(evaluate_zones(&nodes, None).mark, Mark::Good);
        assert_eq!(evaluate_zones(&[], None).mark, Mark::Warning);
    }

    #[test]
    fn replicas_that_would_fail_together_are_a_warning() {
        let nodes = [node("n1", "e1"), node("n2", "e1"), node("n3", "e2")];
        let evaluated = |hosts: &[&str], nodes: &[Node]| {
            let pod = |host| serde_json::from_value(json!({"spec": {"nodeName": host, "containers": []}})).unwrap();
            let finding = evaluate_replicas(&hosts.iter().map(pod).collect::<Vec<Pod>>(), nodes).unwrap();
            format!("{:?} {}", finding.mark, finding.seen)
        };
        assert!(evaluated(&["n1"], &nodes).starts_with("Warning a single replica"));
        assert_eq!(evaluated(&["n1", "n1"], &nodes), "Warning all 2 are on the node n1");
        assert_eq!(evaluated(&["n1", "n2"], &nodes), "Warning all 2 are in the zone e1");
        assert_eq!(evaluated(&["n1", "n3"], &nodes), "Good 2 in e1, e2");
        assert_eq!(evaluated(&["n1", "n2"], &nodes[..2]), "Good 2 in e1");
    }

    #[test]
    fn a_volume_needs_a_default_class_or_one_that_is_named() {
        let class = |name: &str, annotations: serde_json::Value| -> StorageClass {
            let metadata = json!({"name": name, "annotations": annotations});
            serde_json::from_value(json!({"metadata": metadata, "provisioner": "disks.test"})).unwrap()
        };
        let (slow, fast) = (class("slow", json!({DEFAULT_CLASS[0]: "false"})), class("fast", json!({})));
        for annotation in DEFAULT_CLASS {
            let good = evaluate_storage(&[slow.clone(), class("standard", json!({annotation: "true"}))]);
            assert_eq!((good.mark, good.seen.as_str()), (Mark::Good, "the default StorageClass is standard"));
        }
        let none = evaluate_storage(&[slow, fast]);
        assert_eq!(none.mark, Mark::Warning);
        let fix = "helm install with persistence.storageClassName=NAME; available: slow, fast";
        assert_eq!(none.fix.as_deref(), Some(fix));
        let bare = evaluate_storage(&[]);
        assert_eq!((bare.mark, bare.seen), (Mark::Warning, none.seen));
    }

    #[test]
    fn leases_are_those_that_the_flags_name() {
        let leases = |arguments: &[&str]| {
            let spec = json!({"containers": [{"name": "portolan", "args": arguments}]});
            let pod: Pod = serde_json::from_value(json!({"metadata": {"name": "p-0"}, "spec": spec})).unwrap();
            leases(&[pod], "here")
                .map(|(what, (namespace, name))| format!("{what} {namespace}/{name}"))
                .collect::<Vec<_>>()
        };
        assert_eq!(leases(&["serve"]), ["writer here/portolan"]);
        assert_eq!(
            leases(&["--publisher-lease=there/who-tells", "--writer-lease=who-writes"]),
            ["writer here/who-writes", "publisher there/who-tells"]
        );
    }

    #[test]
    fn pods_are_evaluated_by_whether_any_serves() {
        let pod = |name: &str, ready: &str| -> Pod {
            serde_json::from_value(json!({"metadata": {"name": name, "namespace": "portolan"},
                "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": ready}]}}))
            .unwrap()
        };
        assert_eq!(pods(&[pod("p-0", "True")], "").seen, "1 of 1 ready");
        let one = pods(&[pod("p-0", "True"), pod("p-1", "False")], "");
        assert_eq!(
            (one.mark, one.seen.as_str(), one.fix.as_deref()),
            (
                Mark::Warning,
                "1 of 2 ready: p-1 is Running, but not ready",
                Some("kubectl -n portolan describe pod p-1")
            )
        );
        assert_eq!(pods(&[pod("p-0", "False")], "").mark, Mark::Bad);
        assert_eq!(pods(&[], "the namespace `x`").seen, "no control plane in the namespace `x`");
    }
}
