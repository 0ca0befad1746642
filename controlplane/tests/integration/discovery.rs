//! What a cluster gets of another one's services: their exports, IP families and Pod names.

use portolan_controlplane::Running;
use portolan_federation::disk::{Disk as _, MemoryDisk};

use crate::common::wait;
use crate::common::{AdsClient, LIMIT, Site, call};

const POD: &str = "a-0.west-a.a.shop.svc.clusterset.local:8080";

fn write(site: &Site, cluster: &str, objects: &[String]) {
    let file = site.path(cluster).join("all.yaml");
    std::fs::write(file.with_extension("new"), objects.join("\n---\n")).unwrap();
    std::fs::rename(file.with_extension("new"), file).unwrap();
}

fn namespace(export: &str) -> String {
    format!(
        "{{apiVersion: v1, kind: Namespace, metadata: {{name: shop, labels: {{portolan.dev/export: '{export}'}}}}}}"
    )
}

fn service(name: &str, families: &str) -> String {
    format!(
        "{{apiVersion: v1, kind: Service, metadata: {{name: {name}, namespace: shop}}, \
         spec: {{ipFamilies: [{families}], ports: [{{port: 8080}}]}}}}"
    )
}

/// A slice of `a.shop` with the Pods `a-0`, `a-1` and so on.
fn slice(zone: &str, addresses: &[&str]) -> String {
    let family = if addresses[0].contains(':') { 6 } else { 4 };
    let endpoint = |(n, address)| format!("{{addresses: ['{address}'], zone: {zone}, hostname: a-{n}}}");
    format!(
        "{{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, addressType: IPv{family}, ports: [{{port: 9090}}], \
         metadata: {{name: a-{family}, namespace: shop, labels: {{kubernetes.io/service-name: a}}}}, endpoints: [{}]}}",
        addresses.iter().enumerate().map(endpoint).collect::<Vec<_>>().join(", ")
    )
}

/// The healthy addresses of an assignment.
fn healthy(lines: &[String]) -> Vec<&str> {
    lines.iter().flat_map(|line| line.split(' ').skip(3)).filter(|address| !address.ends_with('!')).collect()
}

async fn until(client: &mut AdsClient, addresses: &[&str]) {
    client.until(|lines| healthy(lines) == addresses).await;
}

async fn apply(running: &Running, locality: &str) {
    let policy = format!(
        r#"{{"apiVersion": "portolan.dev/v1alpha1", "kind": "TrafficPolicy", "metadata": {{"name": "a", "namespace": "shop"}},
            "spec": {{"targetRefs": [{{"group": "", "kind": "Service", "name": "a"}}], "locality": {locality}}}}}"#
    );
    let response = call(running, "PUT", "/api/v1/policies", &policy).await;
    assert!(response.status().is_success(), "{response:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_namespace_that_opts_out_is_served_only_in_its_own_cluster() {
    let mut site = Site::new().await;
    let label = |site: &Site, export| {
        write(site, "west-a", &[namespace(export), service("a", ""), slice("w1", &["127.0.0.3"])]);
    };
    label(&site, "false");
    let (east, west) = (site.start("east-a").await, site.start("west-a").await);
    let (mut far, mut pod) =
        (AdsClient::connect(&east, "e1", "a.shop").await, AdsClient::connect(&east, "e1", POD).await);
    assert_eq!([far.next().await.len(), pod.next().await.len()], [0, 0]);
    for name in ["a.shop", POD] {
        assert_eq!(healthy(&AdsClient::connect(&west, "w1", name).await.next().await), ["127.0.0.3"]);
    }
    for (export, addresses) in [("true", &["127.0.0.3"][..]), ("False", &[])] {
        label(&site, export);
        until(&mut far, addresses).await;
        until(&mut pod, addresses).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removed_pods_get_calls_only_while_their_clusters_source_lists_nothing() {
    let mut site = Site::new().await;
    write(&site, "west-a", &[service("a", ""), slice("w1", &["127.0.0.3"])]);
    let (east, _west) = (site.start("east-a").await, site.start("west-a").await);
    let mut far = AdsClient::connect(&east, "e1", "a.shop").await;
    until(&mut far, &["127.0.0.3"]).await;
    write(&site, "west-a", &[namespace("true")]);
    let is_removed = async || {
        let response = call(&east, "GET", "/api/v1/endpoints/a.shop", "").await;
        response.body().contains("draining")
    };
    wait::until(LIMIT, "the removal arrives", is_removed).await;
    let mut far = AdsClient::connect(&east, "e1", "a.shop").await;
    assert_eq!(healthy(&far.next().await), ["127.0.0.3"]);
    let other = slice("w1", &["127.0.0.4"]).replace("service-name: a", "service-name: other");
    write(&site, "west-a", &[service("other", ""), other]);
    until(&mut far, &[]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dual_stack_pod_is_served_once_in_a_family_of_the_clients_cluster() {
    let (mut site, disk) = (Site::new().await, MemoryDisk::default());
    let pods = |site: &Site, four| {
        write(site, "west-a", &[service("a", "IPv6, IPv4"), slice("w1", &["::1"]), slice("w1", &[four])]);
    };
    pods(&site, "127.0.0.3");
    write(&site, "east-a", &[service("other", "IPv4")]);
    let (east, west) = (site.start_on("east-a", &disk).await, site.start("west-a").await);
    let (mut far, mut pod) =
        (AdsClient::connect(&east, "e1", "a.shop").await, AdsClient::connect(&east, "e1", POD).await);
    assert_eq!(far.next().await, ["0 w1/west-a 10000 127.0.0.3"]);
    assert_eq!(healthy(&pod.next().await), ["127.0.0.3"]);
    assert_eq!(healthy(&AdsClient::connect(&west, "w1", "a.shop").await.next().await), ["::1"]);

    pods(&site, "127.0.0.4");
    until(&mut far, &["127.0.0.4"]).await;
    for (families, address) in [("IPv4, IPv6", "::1"), ("IPv4", "127.0.0.4")] {
        write(&site, "east-a", &[service("other", "IPv4"), service("a", families)]);
        until(&mut far, &[address]).await;
        until(&mut pod, &[address]).await;
    }

    pods(&site, "127.0.0.5");
    let stored = || disk.read("lists/west-a/a.shop-8080").unwrap().unwrap_or_default();
    wait::until(LIMIT, "the list is stored", async || String::from_utf8_lossy(&stored()).contains("127.0.0.5")).await;
    drop((far, pod));
    west.stop().await;
    east.stop().await;
    let east = site.start_on("east-a", &disk).await;
    until(&mut AdsClient::connect(&east, "e1", POD).await, &["127.0.0.5"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_remote_pods_name_follows_its_hostname_and_the_allowed_regions() {
    let mut site = Site::new().await;
    write(&site, "east-a", &[service("a", ""), slice("e1", &["127.0.0.2"])]);
    write(&site, "west-a", &[service("a", ""), slice("w1", &["127.0.0.3", "127.0.0.4"])]);
    let (east, _west) = (site.start("east-a").await, site.start("west-a").await);
    let mut pod = AdsClient::connect(&east, "e1", POD).await;
    assert_eq!(healthy(&pod.next().await), ["127.0.0.3"]);
    for (cluster, addresses) in [("east-a", &["127.0.0.2"][..]), ("unknown", &[])] {
        let mut other = AdsClient::connect(&east, "e1", &POD.replace("west-a", cluster)).await;
        assert_eq!(healthy(&other.next().await), addresses);
    }

    // Only the hostnames change.
    write(&site, "west-a", &[service("a", ""), slice("w1", &["127.0.0.4", "127.0.0.3"])]);
    until(&mut pod, &["127.0.0.4"]).await;
    apply(&east, r#"{"allowedRegions": ["east"]}"#).await;
    until(&mut pod, &[]).await;
    apply(&east, r#"{"clusterWeights": [{"cluster": "east-a", "weight": 1}]}"#).await;
    until(&mut pod, &["127.0.0.4"]).await;
}
