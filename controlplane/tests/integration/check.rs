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
async fn a_federation_that_is_well_and_one_that_is_not() {
    let mut site = Site::new().await;
    for (cluster, zone) in [("east-a", "e1"), ("west-a", "w1")] {
        site.write(cluster, &[(zone, "127.0.0.1", true)]);
    }
    let (east, west) = (site.start("east-a").await, site.start("west-a").await);
    let heard = async {
        let (mut remote, mut standing) = (east.federation().remote(), east.federation().policy().standing());
        let told = |remote: &Arc<Remote>| remote.clusters.values().all(|cluster| cluster.topology_hash.is_some());
        remote.wait_for(told).await.unwrap();
        let answer = |standing: &Standing| standing.leader.is_some() && standing.reach.answering == 1;
        standing.wait_for(answer).await.unwrap();
    };
    tokio::time::timeout(LIMIT, heard).await.unwrap();
    let admin = east.addresses().admin.to_string();
    let files = certs::files_of(&site.path("certs"), &"east-a".parse().unwrap());
    let (cert, key, ca) = (files.cert.display().to_string(), files.key.display().to_string(), files.ca);
    let ca = ca.display().to_string();
    let tls = ["--tls-cert", &cert, "--tls-key", &key, "--tls-ca", &ca];
    let plain_check = ["--topology", "topology.yaml", "--cluster", "east-a", "--address", &admin];
    let (status, said) = check(&site, &[&plain_check[..], &tls].concat()).await;
    let sole = "1 of 1 voters are in region `east`: if it fails, Raft has no quorum and policy is read-only → portolan topology \
                check shows the source line";
    let well = format!(
        "✓ file       topology.yaml: test HASH, 2 clusters
! file       topology.yaml:6:12: {sole}
✓ version    portolan-0 runs 0.1.2, the same version as this program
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
    assert_eq!(plain(&said, &site, &[&east, &west]), well);
    assert_eq!(status, 0);
    let strict = [&plain_check[..], &["--strict"]].concat();
    let (status, said) = check(&site, &strict).await;
    assert_eq!(status, 1);
    assert!(said.ends_with("portolan: 1 check failed\n"), "{said}");

    // Check east-a with west-a's certificate, and with a topology that no control plane runs.
    let text = std::fs::read_to_string(site.path("topology.yaml")).unwrap();
    std::fs::write(site.path("other.yaml"), text.replace("weight: 1", "weight: 2").replace("test", "other")).unwrap();
    let other = ["--topology", "other.yaml", "--cluster", "east-a", "--address", &admin];
    let (status, said) = check(&site, &[&other[..], &tls].concat()).await;
    assert_eq!(status, 1);
    assert!(said.contains("✗ topology   east-a runs "), "{said}");
    assert!(said.contains(" → deploy this file to the cluster (helm upgrade)\n"), "{said}");
    assert!(said.contains("✗ peers      west-a: "), "{said}");
    assert!(
        said.contains(
            ": the certificate is for spiffe://test/cluster/west-a; expected spiffe://other/cluster/west-a → both \
             clusters' certificates must come from one CA and carry the cluster's SPIFFE id\n"
        ),
        "{said}"
    );
    assert!(said.ends_with("portolan: 2 checks failed\n"), "{said}");

    east.stop().await;
    let (status, said) = check(&site, &plain_check).await;
    assert_eq!(status, 1);
    assert!(said.contains("✗ control plane  no control plane answers at "), "{said}");
    assert!(said.contains("✓ peers          west-a: "), "{said}");
    // `--pre` needs no running control plane. Without a topology file, the check needs Kubernetes.
    let (status, said) = check(&site, &["--pre", "--topology", "topology.yaml", "--cluster", "east-a"]).await;
    assert_eq!((status, said.contains("control plane")), (0, false), "{said}");
    assert!(
        said.contains("! API server  skipped: only a file was given → select a cluster with --context NAME\n"),
        "{said}"
    );
    let (status, said) = check(&site, &["--pre"]).await;
    assert_eq!(status, 1);
    assert!(said.starts_with("✗ API server  cannot find a Kubernetes API server"), "{said}");
    west.stop().await;
}
