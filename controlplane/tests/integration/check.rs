//! The `portolan check` command, against two control planes on loopback.

use std::process::Stdio;
use std::sync::Arc;

use portolan_controlplane::Running;
use portolan_federation::certs;
use portolan_federation::model::Remote;
use portolan_federation::policy::Standing;

use crate::common::{LIMIT, PROGRAM, Ran, Site};

/// Runs `portolan check`, and returns its exit status and output.
async fn check(site: &Site, arguments: &[&str]) -> (i32, String) {
    let mut command = tokio::process::Command::new(PROGRAM);
    command.arg("check").args(arguments).current_dir(site.path("")).env_clear().stdin(Stdio::null());
    Ran::of(&mut command).await.combined()
}

/// Replaces this run's ports and hashes in `text` with placeholders.
fn plain(text: &str, site: &Site, running: &[&Running]) -> String {
    let topology = std::fs::read_to_string(site.path("topology.yaml")).unwrap();
    let (topology, _) = portolan_topology::topology::Topology::parse("topology.yaml", &topology).unwrap();
    let mut text = text.replace(&topology.short_hash(), "HASH");
    for (cluster, running) in topology.clusters().zip(running) {
        text = text.replace(&format!("127.0.0.1:{}", cluster.control_plane.port), &format!("PEERS-{}", cluster.name));
        text = text.replace(&running.addresses().admin.to_string(), &format!("ADMIN-{}", cluster.name));
    }
    text.replace(&site.path("").display().to_string(), "SITE/")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_healthy_and_an_unhealthy_federation() {
    let mut site = Site::new().await;
    for (cluster, zone) in [("east-a", "e1"), ("west-a", "w1")] {
        site.write(cluster, &[(zone, "127.0.0.1", true)]);
    }
    let (east, west) = (site.start("east-a").await, site.start("west-a").await);
    let connected = async {
        let (mut remote, mut raft_status) = (east.federation().remote(), east.federation().policy().standing());
        let has_hashes = |remote: &Arc<Remote>| remote.clusters.values().all(|cluster| cluster.topology_hash.is_some());
        remote.wait_for(has_hashes).await.unwrap();
        let answer = |raft_status: &Standing| raft_status.leader.is_some() && raft_status.reach.answering == 1;
        raft_status.wait_for(answer).await.unwrap();
    };
    tokio::time::timeout(LIMIT, connected).await.unwrap();
    let admin = east.addresses().admin.to_string();
    let files = certs::files_of(&site.path("certs"), &"east-a".parse().unwrap());
    let (cert, key, ca) = (files.cert.display().to_string(), files.key.display().to_string(), files.ca);
    let ca = ca.display().to_string();
    let tls = ["--tls-cert", &cert, "--tls-key", &key, "--tls-ca", &ca];
    let plain_check = ["--topology", "topology.yaml", "--cluster", "east-a", "--address", &admin];
    let (status, output) = check(&site, &[&plain_check[..], &tls].concat()).await;
    let sole = "1 of 1 voters are in region `east`: if it fails, Raft has no quorum and policy is read-only → portolan topology \
                check shows the source line";
    let healthy = format!(
        "✓ file       topology.yaml: test HASH, 2 clusters
! file       topology.yaml:6:12: {sole}
✓ version    portolan-0 runs 0.1.3, the same version as this program
✓ readiness  portolan-0 is ready
✓ source     files:SITE/east-a
✓ policy     east-a is the Raft leader, 1 of 1 voters reachable
✓ topology   test HASH, identical in all clusters that report one
✓ clusters   west-a is reachable
i security   one CA signs both clients and control planes → give clients their own with --xds-client-ca (chart: tls.clientCa); see docs/security.md
i security   every cluster may write policy → set controlPlane.writer: true on those that should; see docs/security.md
✓ peers      west-a: PEERS-west-a authenticates as west-a and accepts our certificate
✓ clocks     west-a and this machine agree
9 passed, 1 with warnings, 0 failed
"
    );
    assert_eq!(plain(&output, &site, &[&east, &west]), healthy);
    assert_eq!(status, 0);
    let strict = [&plain_check[..], &["--strict"]].concat();
    let (status, output) = check(&site, &strict).await;
    assert_eq!(status, 1);
    assert!(output.ends_with("portolan: 1 check failed\n"), "{output}");

    // Check east-a with west-a's certificate, and with a topology that no control plane runs.
    let text = std::fs::read_to_string(site.path("topology.yaml")).unwrap();
    std::fs::write(site.path("other.yaml"), text.replace("weight: 1", "weight: 2").replace("test", "other")).unwrap();
    let other = ["--topology", "other.yaml", "--cluster", "east-a", "--address", &admin];
    let (status, output) = check(&site, &[&other[..], &tls].concat()).await;
    assert_eq!(status, 1);
    assert!(output.contains("✗ topology   east-a runs "), "{output}");
    assert!(output.contains(" → deploy this file to the cluster (helm upgrade)\n"), "{output}");
    assert!(output.contains("✗ peers      west-a: "), "{output}");
    assert!(
        output.contains(
            ": the certificate is for spiffe://test/cluster/west-a; expected spiffe://other/cluster/west-a → both \
             clusters' certificates must come from one CA and carry the cluster's SPIFFE id\n"
        ),
        "{output}"
    );
    assert!(output.ends_with("portolan: 2 checks failed\n"), "{output}");

    east.stop().await;
    let (status, output) = check(&site, &plain_check).await;
    assert_eq!(status, 1);
    assert!(output.contains("✗ control plane  no control plane answers at "), "{output}");
    assert!(output.contains("✓ peers          west-a: "), "{output}");
    // `--pre` needs no running control plane. Without a topology file, the check needs Kubernetes.
    let (status, output) = check(&site, &["--pre", "--topology", "topology.yaml", "--cluster", "east-a"]).await;
    assert_eq!((status, output.contains("control plane")), (0, false), "{output}");
    assert!(
        output.contains("! API server  skipped: only a file was given → select a cluster with --context NAME\n"),
        "{output}"
    );
    let (status, output) = check(&site, &["--pre"]).await;
    assert_eq!(status, 1);
    assert!(output.starts_with("✗ API server  cannot find a Kubernetes API server"), "{output}");
    west.stop().await;
}
