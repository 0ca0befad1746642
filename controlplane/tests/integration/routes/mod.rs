//! Releases behind routes as Flagger and Argo Rollouts write them, in two control planes on loopback.
//!
//! A pod is the last byte of its address: 1x is east's stable version, 2x east's canary, 3x and 4x the same in west.

mod client;
mod reported;
mod residency;

use std::sync::Arc;

use portolan_controlplane::Running;
use portolan_federation::disk::MemoryDisk;
use portolan_federation::net::TokioNet;
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use serde_json::Value;

use self::client::Client;
use crate::common::wait::until;
use crate::common::{LIMIT, Ran, Site, command, get_json};

const EAST: &str = "east-a";
const WEST: &str = "west-a";
const CART: &str = "cart.shop:8080";
const LOCAL: &str = "cart.shop.svc.cluster.local:8080";
const QUICK_FAILBACK: &str = "locality: {failback: {holdDown: 0s, ramp: 0s}}";

struct Release {
    site: Site,
    east: Running,
    east_disk: MemoryDisk,
    _west: Running,
}

/// Replaces a file atomically.
fn write(site: &Site, name: &str, text: &str) {
    let file = site.path(name);
    std::fs::write(file.with_extension("new"), text).unwrap();
    std::fs::rename(file.with_extension("new"), file).unwrap();
}

/// Writes the Services of `cluster`, each with its pods. `!` marks one that is not ready.
fn services(site: &Site, cluster: &str, services: &[(&str, &str)]) {
    let zone = if cluster == EAST { "e1" } else { "w1" };
    let endpoint = |pod: &str| {
        let (byte, ready) = (pod.trim_end_matches('!'), !pod.ends_with('!'));
        format!("{{addresses: [127.0.0.{byte}], zone: {zone}, conditions: {{ready: {ready}}}}}")
    };
    let service = |(name, pods): &(&str, &str)| {
        format!(
            "---
{{apiVersion: v1, kind: Service, metadata: {{name: {name}, namespace: shop}}, spec: {{ports: [{{port: 8080, name: grpc}}]}}}}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {{name: {name}, namespace: shop, labels: {{kubernetes.io/service-name: {name}}}}}
addressType: IPv4
ports: [{{port: 9090, name: grpc}}]
endpoints: [{}]
",
            Vec::from_iter(pods.split_whitespace().map(endpoint)).join(", ")
        )
    };
    write(site, &format!("{cluster}/services.yaml"), &services.iter().map(service).collect::<String>());
}

/// Flagger's `cart` selects the pods of `cart-primary`.
fn flagger<'a>(primary: &'a str, canary: &'a str) -> [(&'static str, &'a str); 3] {
    [("cart", primary), ("cart-primary", primary), ("cart-canary", canary)]
}

/// The backends of a rule that gives the canary `percent`.
fn split(stable: &str, percent: u32) -> String {
    let rest = 100 - percent;
    format!(
        "backendRefs: [{{name: {stable}, port: 8080, weight: {rest}}}, {{name: cart-canary, port: 8080, weight: {percent}}}]"
    )
}

impl Release {
    async fn start(east: &[(&str, &str)], west: &[(&str, &str)]) -> Self {
        let mut site = Site::new().await;
        services(&site, EAST, east);
        services(&site, WEST, west);
        let east_disk = MemoryDisk::default();
        let east = site.start_on(EAST, &east_disk).await;
        // With east's seed, west would draw the same Raft ID, and never join.
        let (disk, rng) = (Arc::new(MemoryDisk::default()), StdRng::seed_from_u64(8));
        let _west = portolan_controlplane::start(site.config(WEST), Arc::new(TokioNet), disk, rng).await.unwrap();
        let is_whole = async || {
            let status = get_json(&east, "/api/v1/status").await;
            status["policy"]["leader"].is_string() && status["clusters"][1]["ready"].as_u64() > Some(0)
        };
        until(LIMIT, "east knows west, and has a leader", is_whole).await;
        Self { site, east, east_disk, _west }
    }

    async fn restart_east(mut self) -> Self {
        self.east.run_until(async {}).await.unwrap();
        self.east = self.site.start_on(EAST, &self.east_disk).await;
        self
    }

    fn route(&self, rules: &[&str]) {
        self.route_in(EAST, rules);
    }

    fn route_in(&self, cluster: &str, rules: &[&str]) {
        let text = format!(
            "apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {{name: cart, namespace: shop}}
spec: {{parentRefs: [{{group: core, kind: Service, name: cart, port: 8080}}], rules: [{{{}}}]}}",
            rules.join("}, {")
        );
        write(&self.site, &format!("{cluster}/route.yaml"), &text);
    }

    async fn command(&self, line: &str) -> Ran {
        Ran::of(command(&self.east, line).current_dir(self.site.path(""))).await
    }

    /// Runs a command that must succeed, and returns its output.
    async fn run(&self, line: &str) -> String {
        let ran = self.command(line).await;
        assert_eq!(ran.status, 0, "{line}: {ran:?}");
        ran.out
    }

    /// Replaces the policy of `cart`.
    async fn policy(&self, fields: &str) {
        let text = format!(
            "{{apiVersion: portolan.dev/v1alpha1, kind: TrafficPolicy, metadata: {{name: cart, namespace: shop}},
              spec: {{targetRefs: [{{kind: Service, name: cart}}], {fields}}}}}"
        );
        write(&self.site, "policy.yaml", &text);
        self.run("policy apply -f policy.yaml").await;
    }

    async fn dial(&self, agent: &str, name: &str) -> Client {
        Client::dial(&self.east, agent, name, &[]).await
    }

    /// The predicted outcome for `cart` and each of its backends.
    async fn what_if(&self, change: &str) -> Vec<String> {
        let answer = get_json(&self.east, &format!("/api/v1/what-if?services=cart.shop&{change}")).await;
        let line = |it: &Value| format!("{} {}", it["service"], it["after"]["outcome"]).replace('"', "");
        answer["cases"][0]["services"].as_array().unwrap().iter().map(line).collect()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flagger_release_survives_a_regional_failure() {
    let release = Release::start(&flagger("10", ""), &flagger("30", "")).await;
    let east = |primary, canary| services(&release.site, EAST, &flagger(primary, canary));
    release.policy(QUICK_FAILBACK).await;
    release.route(&[&split("cart-primary", 0)]);
    let mut clients = [release.dial("gRPC Go", CART).await, release.dial("gRPC Java", CART).await];
    let mut expect = async |calls| {
        for client in &mut clients {
            client.expect(&[calls]).await;
        }
    };
    let mut local = release.dial("gRPC Go", LOCAL).await;
    expect("10=100").await;
    east("10", "20");
    release.route(&[&split("cart-primary", 10)]);
    expect("10=90 20=10").await;
    local.expect(&["10=90 20=10"]).await;
    assert_eq!(
        release.what_if("lose=region=east").await,
        ["cart.shop ok", "cart-canary.shop ok", "cart-primary.shop ok"]
    );

    // The region fails. West's canary is scaled to zero, until its own release begins.
    east("10!", "20!");
    expect("30=100").await;
    local.expect(&["fail=100"]).await;
    services(&release.site, WEST, &flagger("30", "40"));
    expect("30=90 40=10").await;
    let explained = release.run("explain cart.shop --from e1").await;
    let lines = Vec::from_iter(explained.lines().filter(|line| !line.starts_with("    ")));
    assert_eq!(lines[..2], ["Rule 1: any call", "  90% to cart-primary.shop"], "{explained}");
    assert!(lines[2].starts_with("  10% to cart-canary.shop; they leave the cluster with cart-primary.shop:8080"));
    let in_west = explained.lines().filter(|line| line.contains("w1/west-a") && line.contains("100%"));
    assert_eq!(in_west.count(), 2, "{explained}");

    // The region returns, but the canary does not. It fails its share, however large, although west has one.
    east("10", "20!");
    expect("10=90 fail=10").await;
    release.route(&[&split("cart-primary", 70)]);
    expect("10=30 fail=70").await;

    // The canary takes all calls while the primary is replaced, and the region fails again.
    east("10", "21");
    services(&release.site, WEST, &flagger("30", ""));
    release.route(&[&split("cart-primary", 100)]);
    expect("21=100").await;
    east("", "");
    expect("30=100").await;
    east("11", "");
    release.route(&[&split("cart-primary", 0)]);
    expect("11=100").await;
    assert_eq!(release.east.catalog().reconciliation_repairs(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drain_of_the_dialed_service_moves_an_argo_rollout() {
    // Argo's root Service selects both versions. At rest, the canary Service selects the stable pods.
    let east = |canary| [("cart", "10 11 20"), ("cart-stable", "10 11"), ("cart-canary", canary)];
    let release = Release::start(&east("20"), &[("cart", "30"), ("cart-stable", "30"), ("cart-canary", "30")]).await;
    release.policy(QUICK_FAILBACK).await;
    let header = "matches: [{headers: [{name: lane, value: test}]}], backendRefs: [{name: cart-canary, port: 8080}]";
    release.route(&[header, &split("cart-stable", 60)]);
    let mut client = release.dial("gRPC Go", CART).await;
    client.expect(&["20=100", "10=20 11=20 20=60"]).await;

    services(&release.site, EAST, &east("20!"));
    client.expect(&["30=100", "10=20 11=20 fail=60"]).await;
    services(&release.site, EAST, &east("20"));
    client.expect(&["20=100", "10=20 11=20 20=60"]).await;

    release.run("drain cluster=east-a --service cart.shop --over 0s --reason test").await;
    client.expect(&["30=100", "30=100"]).await;
    release.dial("gRPC Go", "cart-stable.shop:8080").await.expect(&["10=50 11=50"]).await;
    let names = ["cart-stable", "cart-canary"].map(|name| format!("{name}.shop.svc.cluster.local:8080"));
    let mut envoy = Client::dial(&release.east, "envoy", CART, &[&names[0], &names[1]]).await;
    envoy.expect(&["20=100", "10=20 11=20 20=60"]).await;
    release.dial("envoy", CART).await.expect(&["30=100", "30=100"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backend_keeps_the_restrictions_and_hashing_of_the_dialed_service() {
    let release = Release::start(&flagger("10!", ""), &flagger("30", "")).await;
    release
        .route(&["backendRefs: [{group: multicluster.x-k8s.io, kind: ServiceImport, name: cart-primary, port: 8080}]"]);
    let mut client = release.dial("gRPC Go", CART).await;
    client.until("the route", |it| it.clusters.keys().any(|name| name.starts_with("cart-primary"))).await;
    client.expect(&["30=100"]).await;
    release
        .policy("locality: {allowedRegions: [east]}, loadBalancer: {type: RingHash, ringHash: {header: user}}")
        .await;
    client.expect(&["fail=100"]).await;
    let hashes = |it: &Client| {
        it.rules[0].hash_policy.len() == 1 && it.clusters.values().any(|it| format!("{it:?}").contains("RingHash"))
    };
    client.until("hashing", hashes).await;
    release.dial("gRPC Go", "cart-primary.shop:8080").await.expect(&["30=100"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rejected_edit_leaves_the_route_serving() {
    let release = Release::start(&flagger("10", "20"), &flagger("30", "")).await;
    release.route(&[&split("cart-primary", 10)]);
    let mut client = release.dial("gRPC Go", CART).await;
    client.expect(&["10=90 20=10"]).await;
    release.route(&[&format!("filters: [{{type: RequestMirror}}], {}", split("cart-primary", 20))]);
    let line = "HTTPRoute shop/cart: Accepted no, UnsupportedValue: the filter `RequestMirror` is not supported yet; the \
                last accepted version is still served";
    until(LIMIT, "status names the edit", async || release.run("status").await.contains(line)).await;
    services(&release.site, EAST, &flagger("10", "21"));
    client.expect(&["10=90 21=10"]).await;
    drop(client);
    let release = release.restart_east().await;
    let mut client = release.dial("gRPC Go", CART).await;
    client.expect(&["10=90 21=10"]).await;
    release.route(&[&split("cart-primary", 30)]);
    client.expect(&["10=70 21=30"]).await;
}
