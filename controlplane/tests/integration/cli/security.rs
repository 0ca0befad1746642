//! The trust boundaries of the admin API and of the terminal, with a control plane as a process.

use std::io::{Read, Write};
use std::net::TcpStream;

use envoy_types::pb::envoy::config::core::v3::Node;
use envoy_types::pb::envoy::service::discovery::v3::DiscoveryRequest;
use envoy_types::pb::envoy::service::discovery::v3::aggregated_discovery_service_client::AggregatedDiscoveryServiceClient;
use futures::StreamExt;
use serde_json::{Value, json};

use super::*;

const DRAIN: &str = r#"{"scope": {"region": "east"}, "reason": "test"}"#;

fn succeeds(folder: &Path, arguments: &[&str]) -> String {
    let output = portolan(folder, arguments);
    assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

impl Process {
    fn admin(&self) -> String {
        self.address("admin").to_string()
    }

    /// `line` is a method and a path. Returns the status and the body.
    fn request(&self, line: &str, headers: &str, body: &str) -> (u16, Value) {
        let mut stream = TcpStream::connect(self.admin()).unwrap();
        let head = format!("{line} HTTP/1.1\r\n{headers}\r\nconnection: close\r\ncontent-length: {}", body.len());
        stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        let body = response.split_once("\r\n\r\n").unwrap().1;
        (response[9..12].parse().unwrap(), serde_json::from_str(body).unwrap_or_default())
    }
}

#[test]
fn a_web_page_can_neither_drain_nor_read() {
    let folder = folder();
    let plane = start(folder.path(), &["--admin-allowed-host", "proxy.example"]);
    let own = format!("host: {}\r\ncontent-type: text/plain", plane.admin());
    let (status, body) = plane.request("POST /api/v1/drains", &format!("{own}\r\norigin: https://site.example"), DRAIN);
    assert_eq!((status, &body["reason"]), (403, &json!("ForeignOrigin")));
    let (status, body) = plane.request("GET /api/v1/backup", "host: site.example:7480", "");
    assert_eq!((status, &body["reason"]), (403, &json!("ForeignHost")));
    assert_eq!(plane.request("GET /api/v1/policies", "host: proxy.example", "").1["items"], json!([]));
    assert_eq!(plane.request("POST /api/v1/drains", &own, DRAIN).0, 200);
}

#[test]
fn tokens_decide_who_reads_and_who_writes() {
    let folder = folder();
    let at = folder.path();
    let write = |file: &str, text: &str| std::fs::write(at.join(file), text).unwrap();
    write("tokens", "viewer read\n");
    fails(at, &serve(&["--admin-tokens", "tokens"]), 1, "tokens:1: expected three words");
    write("tokens", "viewer read 0000000000000000\nci write 1111111111111111\n");
    write("viewer", "\u{feff}0000000000000000\r\n");
    write("ci", "1111111111111111\n");
    let plane = start(at, &["--admin-tokens", "tokens", "--admin-tls"]);
    let tls = ["--address", &plane.admin(), "--admin-ca", "data/dev-certificates/ca.pem"];
    let with = |token: &'static str, words: &[&'static str]| [words, &tls, &["--admin-token-file", token]].concat();
    let drain = ["drain", "region=east", "--reason", "test"];

    fails(at, &["status", "--address", &plane.admin()], 1, "add --admin-ca");
    fails(at, &[&["status"], &tls[..]].concat(), 1, "requires a bearer token");
    fails(at, &with("viewer", &drain), 1, "the token `viewer` has the role `read`");
    fails(at, &with("viewer", &["suspend", "path-health"]), 1, "the token `viewer` has the role `read`");
    succeeds(at, &with("ci", &drain));
    let history: Value =
        serde_json::from_str(&succeeds(at, &with("viewer", &["policy", "history", "-o", "json"]))).unwrap();
    let change = &history["changes"][0];
    assert_eq!((&change["by"], &change["verified"]), (&json!("tester"), &json!({"cluster": "east-a", "token": "ci"})));

    write("tokens", "viewer read 0000000000000000\n");
    fails(at, &with("ci", &["status"]), 1, "the token is not in this control plane's --admin-tokens");
    write("tokens", "viewer 0000000000000000\n");
    fails(at, &with("viewer", &["status"]), 1, "the file of --admin-tokens is invalid");
    assert!(!std::fs::read_to_string(at.join("log")).unwrap().contains("0000000000000000"));
}

#[test]
fn a_cluster_that_is_no_writer_refuses_changes_but_drains_locally() {
    let folder = folder();
    let at = folder.path();
    let west = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let cluster =
        format!("{{name: west-a, controlPlane: {{address: '{}', writer: true}}}}", west.local_addr().unwrap());
    let topology = format!("{TOPOLOGY}  - {{name: west, zones: [w1], clusters: [{cluster}]}}\n");
    std::fs::write(at.join("topology.yaml"), topology).unwrap();
    let plane = start(at, &[]);
    for route in ["POST /api/v1/drains", "POST /api/v1/voters", "POST /api/v1/recover", "POST /api/v1/restore"] {
        let (status, body) = plane.request(route, "host: localhost", DRAIN);
        assert_eq!(
            (status, &body["reason"], &body["clusters"]),
            (403, &json!("NotWriter"), &json!(["west-a"])),
            "{route}"
        );
    }
    succeeds(at, &["drain", "region=west", "--reason", "test", "--local", "--address", &plane.admin()]);
    let modes = json!({"separateClientCa": false, "adminLoopback": true, "adminTokens": false, "adminTls": false, "writersLimited": true});
    assert_eq!(plane.request("GET /api/v1/security", "host: localhost", ""), (200, modes));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_clients_node_id_cannot_steer_the_terminal() {
    let folder = folder();
    let at = folder.path();
    let plane = start(at, &[]);
    let id = "Zoë\u{1b}]0;title\u{7}\u{9b}2J\r\nforged";
    let request = DiscoveryRequest {
        node: Some(Node { id: id.to_owned(), ..Node::default() }),
        type_url: "type.googleapis.com/envoy.config.cluster.v3.Cluster".to_owned(),
        ..DiscoveryRequest::default()
    };
    let mut client =
        AggregatedDiscoveryServiceClient::connect(format!("http://{}", plane.address("xds"))).await.unwrap();
    let requests = futures::stream::iter([request]).chain(futures::stream::pending());
    let _stream = client.stream_aggregated_resources(requests).await.unwrap();
    let clients = |format| succeeds(at, &["clients", "-o", format, "--address", &plane.admin()]);
    assert!((0..1000).any(|_| clients("json").contains("Zoë")), "the client is never listed");

    let shown = ["table", "wide", "json", "yaml"].map(clients);
    drop(plane);
    for text in shown.iter().chain([&std::fs::read_to_string(at.join("log")).unwrap()]) {
        assert!(!text.contains(|c: char| c.is_control() && c != '\n') && !text.contains("\nforged"), "{text:?}");
    }
    assert!(shown[0].contains("Zoë\\u001b]0;title"), "{}", shown[0]);
    assert_eq!(serde_json::from_str::<Value>(&shown[2]).unwrap()["clients"][0]["node"], id);
}
