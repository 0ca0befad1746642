//! Checks the topology and policy schemas against the parsers, the example files and the reference pages.

#[path = "../../../schemas/support.rs"]
mod support;

use portolan_topology::diagnostic::Diagnostics;
use portolan_topology::document::{self, Fields};
use portolan_topology::policy::model::{self, PolicyObject};
use portolan_topology::topology::FullTopology;
use serde_json::{Value, json};

use self::support::{Schema, assert_section, path, read};

const TOPOLOGY: &str = "
apiVersion: portolan.dev/v1alpha1
kind: Topology
metadata: {name: example.com}
spec:
  regions:
    - name: east
      zones: [east-a, east-b]
      clusters:
        - name: e1
          zones: [east-a]
          network: private
          gateways: ['gateway.example.com:443']
          controlPlane: {address: e1.example.com, voter: true, config: true, writer: true}
    - {name: west, zones: [west-a], clusters: [{name: w1, controlPlane: {address: w1.example.com, voter: true}}]}
    - {name: north, zones: [north-a], clusters: [{name: n1, controlPlane: {address: n1.example.com, voter: true}}]}
  links: [{between: [east, west], rtt: 60ms, cost: 2, symmetric: false}]
  failover:
    east: [{region: west, weight: 3}, {region: north, weight: 1}]
  boundaries: {home: [east, west], abroad: [north]}
";

const TRAFFIC_POLICY_SPECS: &str = "
targetRefs: [{group: '', kind: Service, name: checkout, sectionName: grpc}]
locality:
  preference: Region
  targetUtilizationPercent: 70
  overprovisioningPercent: 120
  failover: [{region: west, weight: 3}, {region: north, weight: 1}]
  allowedRegions: [east, west]
  failback: {ramp: 5s, holdDown: 6s}
capacity: {requestsPerSecond: 250}
timeout: 2s
pathHealth: Observe
capacityEstimate: Off
stayWithin: Boundary
rollout: {regions: [us-east], interval: 10m}
retry: {attempts: 3, 'on': [INTERNAL], perTryTimeout: 1s, budgetPercent: 10, backoff: {base: 30ms, max: 1s}}
connection: {connectTimeout: 3s, maxRequests: 10, maxPendingRequests: 20}
loadBalancer:
  type: LeastRequest
  leastRequest: {choiceCount: 3}
  warmup: {hold: 1s, window: 2s, aggression: 2, minPercent: 5}
outlierDetection:
  {consecutiveErrors: 3, interval: 2s, baseEjectionTime: 4s, maxEjectionPercent: 30, ejectWholeLocality: false}
---
targetRefs: [{kind: Namespace, name: shop}]
locality: {clusterWeights: [{cluster: e1, weight: 1}, {cluster: w1, weight: 2}]}
loadBalancer: {type: RingHash, ringHash: {header: x-session}}
endpointHashKey: Hostname
---
targetRefs: [{kind: Service, name: checkout}]
loadBalancer: {type: Maglev, maglev: {header: x-session}}
---
targetRefs: [{kind: Service, name: checkout}]
loadBalancer: {type: Custom, custom: {name: shop.LeastWork}}
";

const DRAIN_SPECS: &str = "
scope: {region: east}
reason: maintenance
services: [checkout.shop]
percent: 50
over: 1m
restoreOver: 2m
startTime: 2030-01-01T00:00:00Z
endTime: 2030-01-02T00:00:00Z
force: true
---
{scope: {cluster: e1}, reason: maintenance}
---
{scope: {zone: east-a}, reason: maintenance}
";

fn documents(text: &str) -> Vec<Value> {
    let documents = document::parse("sample", text).expect("valid YAML");
    documents.iter().map(|document| document.read(Fields::Known).expect("any value is valid")).collect()
}

fn schema(name: &str) -> Value {
    serde_json::from_str(&read(&format!("schemas/{name}.schema.json"))).expect("valid JSON")
}

/// Wraps each spec in an object that also has the fields that Kubernetes adds.
fn objects(kind: &str, namespace: Option<&str>, specs: &str) -> Vec<Value> {
    let mut metadata = json!({
        "name": "sample", "uid": "1", "resourceVersion": "1", "creationTimestamp": "2030-01-01T00:00:00Z",
        "generation": 1, "managedFields": [], "labels": {}, "annotations": {},
    });
    if let Some(namespace) = namespace {
        metadata["namespace"] = json!(namespace);
    }
    let version = "portolan.dev/v1alpha1";
    let object = |spec| json!({"apiVersion": version, "kind": kind, "metadata": metadata, "spec": spec, "status": {}});
    documents(specs).into_iter().map(object).collect()
}

fn parse_policy(text: &str) -> Result<Vec<PolicyObject>, Diagnostics> {
    model::parse("sample", text, None)
}

#[test]
fn the_topology_schema_matches_the_parser() {
    let parse = |text: &str| FullTopology::parse("sample", text).map(|(topology, _)| topology);
    Schema::at(&schema("topology"), "").assert_matches(&documents(TOPOLOGY), parse);
}

#[test]
fn the_traffic_policy_schema_matches_the_parser() {
    let samples = objects("TrafficPolicy", Some("shop"), TRAFFIC_POLICY_SPECS);
    Schema::at(&schema("policy"), "/$defs/TrafficPolicy").assert_matches(&samples, parse_policy);
}

#[test]
fn the_drain_schema_matches_the_parser() {
    Schema::at(&schema("policy"), "/$defs/Drain").assert_matches(&objects("Drain", None, DRAIN_SPECS), parse_policy);
}

#[test]
fn the_policy_schema_accepts_written_objects_and_lists() {
    let root = schema("policy");
    let schema = Schema::at(&root, "");
    let items = [objects("TrafficPolicy", Some("shop"), TRAFFIC_POLICY_SPECS), objects("Drain", None, DRAIN_SPECS)];
    let mut list = json!({"apiVersion": "v1", "kind": "List", "items": items.concat()});
    assert!(schema.accepts(&list));
    let parsed = parse_policy(&list["items"][0].to_string()).unwrap();
    assert!(schema.accepts(&parsed[0].to_json()));
    list["items"][0]["spec"]["timout"] = json!("1s");
    assert!(!schema.accepts(&list));
}

#[test]
fn the_example_topologies_are_valid() {
    let root = schema("topology");
    let examples =
        std::fs::read_dir(path("examples")).unwrap().map(|entry| entry.unwrap().path().join("topology.yaml"));
    let files: Vec<_> = examples.filter(|file| file.exists()).chain([path("deploy/examples/topology.yaml")]).collect();
    assert!(files.len() >= 3, "{files:?}");
    for file in files {
        let text = std::fs::read_to_string(&file).unwrap();
        assert!(Schema::at(&root, "").accepts(&documents(&text)[0]), "{}", file.display());
    }
}

#[test]
fn the_reference_pages_match_the_schemas() {
    assert_section("docs/reference/topology.md", "Topology", &Schema::at(&schema("topology"), "").markdown());
    let policy = schema("policy");
    for kind in ["TrafficPolicy", "Drain"] {
        assert_section("docs/reference/policy.md", kind, &Schema::at(&policy, &format!("/$defs/{kind}")).markdown());
    }
}
