//! Whole control planes, from manifests to xDS responses, and how clients are configured with their locality.

use std::process::Stdio;
use std::sync::Arc;

use portolan_client::Channel;
use portolan_client::xds::bootstrap::{Bootstrap, Origin};
use portolan_controlplane::Running;
use portolan_federation::disk::MemoryDisk;
use serde_json::json;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

use crate::common::wait::{until, until_json};
use crate::common::{AdsClient, LIMIT, PROGRAM, Site, get, get_json, spoil, start};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_gets_the_endpoints_of_the_manifests_and_explain_agrees() {
    let mut site = Site::new().await;
    site.write(
        "east-a",
        &[
            ("e1", "127.10.0.1", true),
            ("e1", "127.10.0.2", false),
            ("e1", "127.10.0.3", false),
            ("e2", "127.10.0.4", true),
        ],
    );
    let east = site.start("east-a").await;
    let mut client = AdsClient::connect(&east, "e1", "a.shop:8080").await;
    let lines = client.next().await;
    assert_eq!(lines.len(), 2, "{lines:?}");
    assert!(lines[0].starts_with("0 e1/east-a "), "{lines:?}");
    assert!(lines[0].ends_with(" 127.10.0.1 127.10.0.2! 127.10.0.3!"), "{lines:?}");
    // A third of a zone carries 1.4 thirds of its load; the next zone takes the rest.
    let weight = |line: &str| line.split(' ').nth(2).unwrap().parse::<f64>().unwrap();
    let sent = weight(&lines[0]) / (weight(&lines[0]) + weight(&lines[1]));
    assert!((sent - 1.4 / 3.0).abs() < 0.01, "{sent}");

    let explained = get_json(&east, "/api/v1/explain/a.shop?from=e1").await;
    assert_eq!(explained["watched"], true);
    let shares = &explained["plan"]["priorities"][0];
    assert!((shares[0]["share"].as_f64().unwrap() - sent).abs() < 1e-9, "{shares}");
    assert_eq!(shares[0]["weight"].as_f64().unwrap(), weight(&lines[0]));

    site.write("east-a", &[("e1", "127.10.0.1", false), ("e2", "127.10.0.4", true)]);
    let lines = client.until(|lines| lines.len() == 2 && lines[0].contains("e2/east-a")).await;
    assert!(lines[0].ends_with(" 127.10.0.4"), "{lines:?}");
    assert!(lines[1].ends_with(" 127.10.0.1!"), "{lines:?}");
    east.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_clusters_endpoints_arrive_on_demand_and_outlive_its_control_plane() {
    let mut site = Site::new().await;
    site.write("west-a", &[("w1", "127.11.0.1", true)]);
    let east = site.start("east-a").await;
    let west = site.start("west-a").await;
    let mut client = AdsClient::connect(&east, "e1", "a.shop:8080").await;
    let lines = client.until(|lines| !lines.is_empty()).await;
    assert_eq!(lines, ["0 w1/west-a 10000 127.11.0.1"]);
    west.stop().await;
    // Local endpoints appear, and the other cluster's endpoints remain as the next priority.
    site.write("east-a", &[("e1", "127.10.0.1", true)]);
    let lines = client.until(|lines| lines.len() == 2).await;
    assert_eq!(
        lines.iter().map(|line| line.split(' ').nth(3).unwrap()).collect::<Vec<_>>(),
        ["127.10.0.1", "127.11.0.1"]
    );
    east.stop().await;
}

/// The number of NACKing clients in `cluster`, as `of` reports it.
async fn nacked(of: &Running, cluster: &str) -> Option<u64> {
    let status = get_json(of, "/api/v1/status").await;
    let shown = status["clusters"].as_array().unwrap().iter().find(|shown| shown["name"] == cluster).unwrap();
    shown["nacked"].as_u64()
}

async fn until_nacked(of: &Running, cluster: &str, wanted: u64) {
    let what = format!("{wanted} clients of {cluster} NACK");
    until(LIMIT, &what, async || nacked(of, cluster).await == Some(wanted)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_nacks_is_counted_in_the_status_of_every_cluster() {
    let mut site = Site::new().await;
    site.write("east-a", &[("e1", "127.10.0.1", true)]);
    let east = site.start("east-a").await;
    let west = site.start("west-a").await;
    let mut client = AdsClient::connect(&east, "e1", "a.shop:8080").await;
    let mut content = AdsClient::connect(&east, "e1", "a.shop:8080").await;
    client.next().await;
    content.next().await;
    until_nacked(&west, "east-a", 0).await;
    site.write("east-a", &[("e1", "127.10.0.2", true)]);
    client.nack().await;
    content.next().await;
    until_nacked(&west, "east-a", 1).await;
    until_nacked(&east, "east-a", 1).await;
    assert_eq!(nacked(&west, "west-a").await, Some(0));
    let status = get_json(&east, "/api/v1/status").await;
    assert_eq!((&status["clients"], &status["clientsRefusing"]), (&json!(2), &json!(1)));
    // An ACK of the next update clears the NACK.
    site.write("east-a", &[("e1", "127.10.0.3", true)]);
    client.until(|lines| lines.iter().any(|line| line.ends_with("127.10.0.3"))).await;
    until_nacked(&west, "east-a", 0).await;
    // So does disconnecting.
    site.write("east-a", &[("e1", "127.10.0.4", true)]);
    client.nack().await;
    until_nacked(&west, "east-a", 1).await;
    drop(client);
    until_nacked(&west, "east-a", 0).await;
    east.stop().await;
    west.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bad_files_at_run_time_leave_the_last_good_state_and_show() {
    let mut site = Site::new().await;
    site.write("east-a", &[("e1", "127.10.0.1", true)]);
    let east = site.start("east-a").await;
    let mut client = AdsClient::connect(&east, "e1", "a.shop:8080").await;
    let before = client.next().await;
    spoil(&site.path("east-a").join("a.yaml"));
    spoil(&site.path("topology.yaml"));
    let status = until_json(&east, "/api/v1/status", "both files are rejected", |status| {
        status["source"]["errors"].as_object().unwrap().len() == 1 && status["topology"]["error"].is_string()
    })
    .await;
    assert_eq!(status["clusters"][0]["ready"], 1);
    let (_, metrics) = get(east.addresses().metrics, "/metrics").await;
    assert!(metrics.contains("\nportolan_source_errors 1.0\n"), "{metrics}");
    assert!(metrics.contains("\nportolan_topology_refused 1.0\n"), "{metrics}");
    let mut second = AdsClient::connect(&east, "e1", "a.shop:8080").await;
    assert_eq!(second.next().await, before);
    east.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ready_means_that_the_own_source_was_read_whole() {
    let mut site = Site::new().await;
    spoil(&site.path("east-a").join("a.yaml"));
    let config = site.config("east-a");
    let east = start(config, Arc::new(MemoryDisk::default())).await.unwrap();
    let metrics = east.addresses().metrics;
    assert_eq!(get(metrics, "/livez").await, (200, "ok\n".to_owned()));
    assert_eq!(get(metrics, "/readyz").await, (503, "not ready: source: waiting for the initial sync\n".to_owned()));
    site.write("east-a", &[]);
    tokio::time::timeout(LIMIT, east.readiness().wait()).await.unwrap();
    assert_eq!(get(metrics, "/readyz").await, (200, "ok\n".to_owned()));
    assert_eq!(get(metrics, "/api/v1/status").await.0, 404, "questions are for the admin port");
    east.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_port_in_use_ends_the_start_with_its_flag() {
    let mut site = Site::new().await;
    let east = site.start("east-a").await;
    let mut config = site.config("west-a");
    config.xds.address = east.addresses().xds;
    let error = start(config, Arc::new(MemoryDisk::default())).await.err().unwrap().to_string();
    assert!(error.starts_with(&format!("cannot listen at {} for xDS clients", east.addresses().xds)), "{error}");
    assert!(error.ends_with("give another address with --xds-addr"), "{error}");
    east.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_queries_are_answered_with_a_fix() {
    let mut site = Site::new().await;
    site.write("east-a", &[("e1", "127.10.0.1", true)]);
    let east = site.start("east-a").await;
    let admin = east.addresses().admin;
    for (path, status, error) in [
        (
            "/api/v1/explain/payments.billing?from=e1",
            404,
            "unknown service `payments.billing`; `portolan services` lists the known services",
        ),
        ("/api/v1/explain/a.shopp?from=e1", 404, "unknown service `a.shopp`; did you mean `a.shop`?"),
        (
            "/api/v1/explain/a.shop:81?from=e1",
            404,
            "the service `a.shop` has no such port, or none in that scope: `a.shop:81`",
        ),
        ("/api/v1/explain/a.shop?from=e9", 404, "the topology has no zone `e9`"),
        ("/api/v1/explain/a.shop?from=w1&cluster=east-a", 400, "cluster `east-a` does not span the zone `w1`"),
        ("/api/v1/explain/a.shop", 400, "the client's zone is required: add `from`, such as ?from=e1"),
        ("/api/v1/explain/a?from=e1", 400, "`a` is not a service: expected SERVICE.NAMESPACE, such as `checkout.shop`"),
        (
            "/api/v1/explain/a.shop?from=e1&dialed=b",
            400,
            "`b` is no other spelling of that name; expected one such as `a`, or explain `b.shop` itself",
        ),
        ("/api/v1/explain/gateway/shop/edge?from=e1", 404, "east-a serves no Gateway `shop/edge`"),
        ("/api/v1/explain/gateway/shop/Edge?from=e1", 400, "`shop/Edge`: expected NAMESPACE/NAME, such as shop/edge"),
        ("/api/v1/explain/cluster/east-b", 404, "unknown cluster `east-b`; did you mean `east-a`?"),
    ] {
        let (found, body) = get(admin, path).await;
        let body: serde_json::Value = serde_json::from_str(&body).unwrap();
        assert_eq!((found, &body["error"]), (status, &json!(error)), "{path}");
    }
    east.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_grpc_bootstrap_works_as_printed() {
    let backend = TcpIncoming::bind(([127, 0, 0, 1], 0).into()).unwrap();
    let address = backend.local_addr().unwrap();
    let (_, health) = tonic_health::server::health_reporter();
    tokio::spawn(Server::builder().add_service(health).serve_with_incoming(backend));

    let mut site = Site::new().await;
    site.write("east-a", &[("e1", "127.0.0.1", true)]);
    let file = site.path("east-a").join("a.yaml");
    let text = std::fs::read_to_string(&file).unwrap().replace("9090", &address.port().to_string());
    std::fs::write(&file, text).unwrap();
    let east = site.start("east-a").await;

    let admin = east.addresses().admin.to_string();
    let printed = tokio::process::Command::new(PROGRAM)
        .args(["bootstrap", "grpc", "--zone", "e2", "--address", &admin])
        .env_clear()
        .stdin(Stdio::null())
        .output()
        .await
        .unwrap();
    assert!(printed.status.success(), "{}", String::from_utf8_lossy(&printed.stderr));
    let text = String::from_utf8(printed.stdout).unwrap();
    let bootstrap = Bootstrap::parse(&text, Origin::Variable).unwrap();
    assert_eq!(bootstrap.node.id, "grpc-e2");

    let channel = Channel::builder("xds:///a.shop").bootstrap(bootstrap).build().unwrap();
    let mut client = HealthClient::new(channel);
    let request = HealthCheckRequest { service: String::new() };
    let answer = tokio::time::timeout(LIMIT, client.check(request)).await.unwrap().unwrap();
    assert_eq!(answer.into_inner().status, 1, "SERVING");
    let clients = get_json(&east, "/api/v1/clients").await;
    assert_eq!(clients["clients"][0]["locality"]["zone"], "e2");
    east.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn repeated_zones_and_different_port_numbers_fail_over_and_are_explained() {
    let mut site = Site::new().await;
    let edit = |file: &str, from: &str, to: &str| {
        let text = std::fs::read_to_string(site.path(file)).unwrap();
        std::fs::write(site.path(file), text.replace(from, to)).unwrap();
    };
    edit("topology.yaml", "zones: [e1, e2]", "zones: [AD_1]");
    edit("topology.yaml", "zones: [w1]", "zones: [AD_1]");
    site.write("east-a", &[("AD_1", "127.10.0.1", false)]);
    site.write("west-a", &[("AD_1", "127.11.0.1", true)]);
    edit("west-a/a.yaml", "port: 8080", "port: 8090");
    let alias = "{apiVersion: v1, kind: Service, metadata: {name: db, namespace: shop},
        spec: {type: ExternalName, externalName: db.example}}";
    std::fs::write(site.path("east-a/db.yaml"), alias).unwrap();
    let (east, west) = (site.start("east-a").await, site.start("west-a").await);
    let mut client = AdsClient::connect(&east, "AD_1", "a.shop:8080").await;
    let lines = client.until(|lines| lines.len() == 2).await;
    assert_eq!(lines[0], "0 AD_1/west-a 10000 127.11.0.1");

    let conflict = json!(["port conflict: grpc:8080 in east-a and grpc:8090 in west-a are treated as the same port"]);
    assert_eq!(get_json(&east, "/api/v1/status").await["serviceNotes"]["a.shop"], conflict);
    let explained = get_json(&east, "/api/v1/explain/a.shop?from=west:AD_1").await;
    assert_eq!((&explained["client"]["cluster"], &explained["notes"]), (&json!("west-a"), &conflict));
    for (path, error) in [
        ("a.shop?from=AD_1", "expected `east:AD_1` or `west:AD_1`"),
        ("db.shop.svc?from=AD_1&cluster=east-a", "it is an ExternalName Service"),
    ] {
        let (_, body) = get(east.addresses().admin, &format!("/api/v1/explain/{path}")).await;
        assert!(body.contains(error), "{body}");
    }
    east.stop().await;
    west.stop().await;
}
