//! What drains, drills, `status` and the dashboard report about calls behind routes.

use serde_json::json;

use super::*;
use crate::common::wait::poll;

const PRIMARY: &str = "cart-primary.shop:8080@cart.shop:8080";
const CANARY: &str = "cart-canary.shop:8080@cart.shop:8080+cart-primary.shop:8080";

impl Release {
    /// A canary at 10% that only east has.
    async fn canary() -> Self {
        let release = Self::start(&flagger("10", "20"), &flagger("30", "")).await;
        release.policy(QUICK_FAILBACK).await;
        release.route(&[&split("cart-primary", 10)]);
        release.dial("gRPC Go", CART).await.expect(&["10=90 20=10"]).await;
        release
    }

    /// Waits until the `Drained` condition of every Drain reads `wanted`.
    async fn drained(&self, wanted: &str) {
        let read = async || {
            let list = get_json(&self.east, "/api/v1/policies").await;
            let objects = list["items"].as_array().unwrap().iter();
            let conditions = objects.flat_map(|it| it["status"]["conditions"].as_array().unwrap());
            let text =
                |it: &Value| ["status", "reason", "message"].map(|key| it[key].as_str().unwrap_or_default()).join(" ");
            Vec::from_iter(conditions.filter(|it| it["type"] == "Drained").map(text))
        };
        let found = poll(LIMIT, read, |all| !all.is_empty() && all.iter().all(|it| it.trim() == wanted)).await;
        assert!(found.is_ok(), "{found:?} instead of `{wanted}`");
    }

    async fn problems(&self) -> Vec<String> {
        let status = get_json(&self.east, "/api/v1/status").await;
        let problems = status["problems"].as_array().into_iter().flatten();
        problems.map(|problem| problem["message"].as_str().unwrap().to_owned()).collect()
    }

    /// The expectations that a drill of `cart` in east does not meet, and its messages.
    async fn drill(&self) -> (Vec<Value>, String) {
        let line = "drill cluster=east-a --service cart.shop --for 30s --steps 1 --restore-over 0s --yes -o json";
        let output = command(&self.east, line).current_dir(self.site.path("")).output();
        let output = tokio::time::timeout(3 * LIMIT, output).await.unwrap().unwrap();
        let messages = String::from_utf8(output.stderr).unwrap();
        let report: Value = serde_json::from_slice(&output.stdout).expect(&messages);
        assert_eq!(output.status.success(), report["verdict"] == "pass");
        let unmet = report["expectations"].as_array().unwrap().iter().filter(|it| it["held"] == false);
        (unmet.map(|it| it["name"].clone()).collect(), messages)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drain_moves_the_calls_of_a_canary_route_and_waits_for_its_streams() {
    let release = Release::canary().await;
    let open = release.dial("gRPC Go", CART).await.call(&release.east, 1).await;
    release.run("drain cluster=east-a --service cart.shop --over 0s --reason test").await;
    let has_open = |name| format!("test in east-a has calls open to {name}");
    release.drained(&format!("Unknown OpenCalls {}; {}", has_open(CANARY), has_open(PRIMARY))).await;

    // The canary has no pod in west, but its calls need none.
    let ran = release.command("drain cluster=east-a --over 0s --reason test").await.combined();
    assert!(ran.0 == 0 && !ran.1.contains("warning"), "{ran:?}");
    open.send_replace(0);
    release.drained("True Drained").await;

    for (service, rate) in [("cart", 100.0), ("cart-primary", 90.0), ("cart-canary", 10.0)] {
        let sum = async || {
            let loads = get_json(&release.east, &format!("/api/v1/loads/{service}.shop")).await;
            let loads = loads["loads"].as_array().unwrap().iter();
            loads.map(|it| it["total"]["requestsPerSecond"].as_f64().unwrap()).sum::<f64>()
        };
        let found = poll(LIMIT, sum, |sum| (sum / rate - 1.0).abs() < 0.05).await;
        assert!(found.is_ok(), "{service}: {found:?}");
    }
    let is_shown = async || {
        let view = get_json(&release.east, "/api/v1/dashboard/explain/cart.shop?from=e1").await;
        let measured = get_json(&release.east, "/api/v1/dashboard/measured").await;
        let planned = get_json(&release.east, "/api/v1/dashboard/planned").await;
        let is_all_in_west = |flows: &Value| {
            let flows = flows.as_array().unwrap().iter().filter(|it| it["rate"].as_f64() > Some(0.5));
            let flows = Vec::from_iter(flows.map(|it| (it["destination"].as_str(), it["rate"].as_f64())));
            matches!(flows[..], [(Some(WEST), Some(95.0..105.0))])
        };
        [&view["flows"], &view["measured"], &measured["flows"], &planned["flows"]].into_iter().all(is_all_in_west)
    };
    until(LIMIT, "the dashboard counts each call once", is_shown).await;
    let view = get_json(&release.east, "/api/v1/dashboard/explain/cart.shop?from=e1").await;
    let backends = view["rules"][0]["backends"].as_array().unwrap().iter();
    let in_use = |it: &Value| it["rows"].as_array().unwrap().iter().find(|row| row["share"] == 1.0).cloned().unwrap();
    assert_eq!(
        Value::from_iter(backends.map(|it| json!([it["service"], it["share"], in_use(it)["locality"]["cluster"]]))),
        json!([["cart-primary.shop", 0.9, WEST], ["cart-canary.shop", 0.1, WEST]])
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drain_of_the_dialed_service_is_refused_if_its_backend_has_nowhere_to_go() {
    let release = Release::start(&flagger("10", "20"), &[("cart", "30")]).await;
    release.route(&[&split("cart-primary", 10)]);
    release.dial("gRPC Go", CART).await.expect(&["10=90 20=10"]).await;
    for flags in ["--reason test", "--local"] {
        let (status, text) =
            release.command(&format!("drain cluster=east-a --service cart.shop {flags}")).await.combined();
        assert!(status == 1 && text.contains("leaves cart-primary.shop without other ready endpoints"), "{text}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_to_a_pod_keep_its_cluster_from_being_drained() {
    let release = Release::canary().await;
    let name = "127-0-0-10.cart.shop.svc.cluster.local:8080";
    let _calling = release.dial("gRPC Go", name).await.call(&release.east, 0).await;
    release.run("drain cluster=east-a --service cart.shop --over 0s --reason test").await;
    release.drained(&format!("False StillCalled test in east-a calls {name} (it names one pod)")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failover_is_no_outage_but_a_broken_canary_is() {
    let release = Release::canary().await;
    let mut client = release.dial("gRPC Go", CART).await;
    services(&release.site, EAST, &flagger("10!", "20!"));
    client.expect(&["30=100"]).await;
    // An outage of the failover would be listed no later than this one, which begins after it.
    let _missing = Client::dial(&release.east, "gRPC Go", "gone.shop:80", &[]).await;
    let missing = "gone.shop:80 does not exist, and clients in east-a subscribe to it";
    until(LIMIT, "an outage", async || !release.problems().await.is_empty()).await;
    assert_eq!(release.problems().await, [missing]);

    services(&release.site, EAST, &flagger("10", "20!"));
    client.expect(&["10=90 fail=10"]).await;
    until(LIMIT, "another outage", async || release.problems().await.len() > 1).await;
    let broken = "cart.shop:8080 is routed to cart-canary.shop:8080, which has no usable endpoint, and clients in east-a \
                  subscribe to it";
    assert_eq!(release.problems().await, [broken, missing]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drill_passes_only_if_no_call_is_left() {
    let drill = async |names: &[&str], open| {
        let (release, mut calling) = (Release::canary().await, Vec::new());
        for name in names {
            calling.push(release.dial("gRPC Go", name).await.call(&release.east, open).await);
        }
        let has_demand = async || {
            let services = get_json(&release.east, "/api/v1/what-if").await["cases"][0]["services"].take();
            let demand = services.as_array().unwrap().iter().map(|it| it["before"]["demand"].as_f64().unwrap());
            demand.sum::<f64>() > 95.0 * names.len() as f64
        };
        until(LIMIT, "demand is known", has_demand).await;
        release.drill().await
    };
    // The calls to a backend's own name are not drilled.
    let (moved, staying, open) =
        tokio::join!(drill(&[CART, "cart-primary.shop:8080"], 0), drill(&[CART, LOCAL], 0), drill(&[CART], 1));
    assert!(moved.0.is_empty(), "{moved:?}");
    assert!(staying.0 == ["drained"] && staying.1.contains("calls/s stay: test in east-a calls"), "{staying:?}");
    assert!(staying.1.contains("Warning: calls to cart-canary.shop, cart-primary.shop cannot leave"), "{staying:?}");
    assert!(open.0 == ["drained"] && open.1.contains("not confirmed: test in east-a has calls open"), "{open:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_route_that_only_another_cluster_has_is_a_warning() {
    let release = Release::start(&flagger("10", ""), &flagger("30", "40")).await;
    release.route_in(WEST, &[&split("cart-primary", 0)]);
    let warns = async |line| release.run(line).await.contains("calls from east-a ignore its routes in west-a");
    until(LIMIT, "explain warns", async || warns("explain cart.shop --from e1").await).await;
    assert!(warns("status").await);
    release.route(&[&split("cart-primary", 0)]);
    until(LIMIT, "the same route ends the warning", async || !warns("status").await).await;
}
