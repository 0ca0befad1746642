//! Restrictions beside a route, a failure and a drain.

use super::*;

impl Release {
    /// Runs a command, and returns its status and all that it prints.
    async fn attempt(&self, line: &str) -> (bool, String) {
        let ran = self.command(line).await;
        (ran.status == 0, ran.out + &ran.err)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_stay_within_their_boundary_through_a_failure_and_a_drain() {
    let release = Release::start(&flagger("10!", "20!"), &flagger("30", "40")).await;
    release.route(&[&split("cart-primary", 10)]);
    let mut client = release.dial("gRPC Go", CART).await;
    client.expect(&["30=90 40=10"]).await;

    // Without boundaries, each region is one.
    release.policy(&format!("stayWithin: Boundary, {QUICK_FAILBACK}")).await;
    client.expect(&["fail=100"]).await;
    let (_, printed) = release.attempt("policy apply --dry-run -f policy.yaml").await;
    assert!(printed.contains("not in the topology's `boundaries`: east, west"), "{printed}");
    let explained = release.run("explain cart.shop --from e1").await;
    let note = "! `stayWithin: Boundary` keeps these calls in region east, which is in no boundary";
    assert!(explained.contains(&format!("    {note}\n")), "{explained}");
    assert!(explained.contains(&format!("{note}; left out: west-a")), "{explained}");

    let topology = std::fs::read_to_string(release.site.path("topology.yaml")).unwrap();
    write(&release.site, "topology.yaml", &format!("{topology}  boundaries: {{us: [east, west]}}\n"));
    client.expect(&["30=90 40=10"]).await;
    services(&release.site, EAST, &flagger("10", "20"));
    client.expect(&["10=90 20=10"]).await;

    release.policy(&format!("stayWithin: Cluster, {QUICK_FAILBACK}")).await;
    let applies = async || release.run("explain cart.shop --from e1").await.contains("calls in cluster east-a");
    until(LIMIT, "the restriction applies", applies).await;
    let drain = "drain cluster=east-a --over 0s --reason test";
    let (accepted, printed) = release.attempt(drain).await;
    let cause = "cart.shop has none for clients in east-a, because of `stayWithin`";
    assert!(!accepted && printed.contains(cause), "{printed}");
    release.run(&format!("{drain} --force")).await;
    release.dial("gRPC Go", "cart-primary.shop:8080").await.expect(&["30=100"]).await;
    services(&release.site, EAST, &flagger("11", "21"));
    client.expect(&["11=90 21=10"]).await;
    services(&release.site, EAST, &flagger("11!", "21!"));
    client.expect(&["fail=100"]).await;
    assert_eq!(release.east.catalog().reconciliation_repairs(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_weights_leave_local_names_working_and_a_dropped_restriction_is_named() {
    let release = Release::start(&[("cart", "10 11")], &[("cart", "30")]).await;
    let text = "{apiVersion: portolan.dev/v1alpha1, kind: TrafficPolicy, metadata: {name: all, namespace: shop},
                 spec: {targetRefs: [{kind: Namespace, name: shop}], locality: {allowedRegions: [east]}}}";
    release.policy("locality: {clusterWeights: [{cluster: west-a, weight: 1}]}").await;
    write(&release.site, "all.yaml", text);
    let warning = "TrafficPolicy/shop/cart replaces the `locality` of TrafficPolicy/shop/all";
    let (accepted, printed) = release.attempt("policy apply -f all.yaml").await;
    assert!(accepted && printed.contains(warning), "{printed}");
    until(LIMIT, "status warns", async || release.run("status").await.contains(warning)).await;

    release.dial("gRPC Go", CART).await.expect(&["30=100"]).await;
    release.dial("gRPC Go", LOCAL).await.expect(&["10=50 11=50"]).await;
    release.dial("gRPC Go", "127-0-0-11.cart.shop:8080").await.expect(&["11=100"]).await;
}
