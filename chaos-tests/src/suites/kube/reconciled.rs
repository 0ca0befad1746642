//! Policy objects with a running control plane: how they are reconciled, and which status they get.

use std::fs;
use std::time::Duration;

use anyhow::{Context, ensure};
use jiff::Timestamp;
use kube::Client;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams};
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::apiserver::{ApiServer, RECONNECTS_WITHIN};
use super::calls::{RustCalls, plain_bootstrap};
use super::commands::CommandOutput;
use super::objects::{Writer, endpoint};
use super::pair::{self, WITHIN};
use super::plane::{Plane, Serve};
use super::pods::Pods;
use super::policy::{install, merge, object, objects};
use super::suite::{Check, Lab, eventually};

/// The timeout for reconciling an object on a loaded machine.
const SOON: Duration = Duration::from_secs(30);

pub(super) fn checks() -> Vec<Check> {
    vec![
        Check::lasting(
            "policy: an object is in effect until it is deleted, and its status is not rewritten",
            Duration::from_secs(180),
            taken,
        ),
        Check::new("policy: an object does not replace a policy applied with the CLI, and reports Conflicted", owned),
        Check::new(
            "policy: a cluster reports that it is not a config cluster, and applies its Drains once it is one",
            config,
        ),
        Check::new("policy: the older of two conflicting objects wins, and a rejected Drain stays rejected", later),
        Check::lasting(
            "policy: a guarded edit is staged, and a harmful one stays reverted",
            Duration::from_secs(180),
            staged,
        ),
        Check::lasting(
            "policy: a config cluster lifts no restriction after the voters have lost their data",
            Duration::from_secs(180),
            lost,
        ),
    ]
}

/// A cluster with the CRDs, and its control plane.
struct Site {
    lab: Lab,
    client: Client,
    plane: Plane,
    server: ApiServer,
}

/// An expected condition: its type, status and reason.
type Condition = (&'static str, &'static str, &'static str);

impl Site {
    /// `is_config`: whether the topology names the cluster as a config cluster.
    async fn new(lab: Lab, is_config: bool) -> anyhow::Result<Self> {
        let server = lab.api_server("one").await?;
        let client = server.client().await?;
        install(&client).await?;
        let serve = Serve::alone(&lab.folder, server.kubeconfig(), &[])?;
        if is_config {
            make_config(&lab)?;
        }
        let plane = Plane::start(&lab.folder, &serve).await?;
        Ok(Self { lab, client, plane, server })
    }

    async fn create(&self, kind: &str, name: &str, spec: &Value) -> anyhow::Result<()> {
        objects(&self.client, kind).create(&PostParams::default(), &object(kind, name, spec)?).await?;
        Ok(())
    }

    /// Waits until an object has the conditions `wanted`. Returns its status and resource version.
    async fn until_conditions(&self, kind: &str, name: &str, wanted: &[Condition]) -> anyhow::Result<(Value, String)> {
        let seen = Mutex::new(Value::Null);
        let what = format!("{kind} {name} reports {wanted:?}");
        let reached = eventually(&what, SOON, || async {
            let object = objects(&self.client, kind).get(name).await?;
            let status = object.data["status"].clone();
            *seen.lock() = status.clone();
            let conditions = status["conditions"].as_array().cloned().unwrap_or_default();
            let has = |(kind, is, reason): &Condition| {
                conditions.iter().any(|it| it["type"] == *kind && it["status"] == *is && it["reason"] == *reason)
            };
            let version = object.metadata.resource_version.unwrap_or_default();
            Ok(wanted.iter().all(has).then_some((status, version)))
        });
        reached
            .await
            .with_context(|| format!("it reports {}; last lines of the log:\n{}", seen.lock(), self.plane.log_end()))
    }

    /// Runs `portolan policy COMMAND`.
    async fn policy(&self, command: &[&str]) -> anyhow::Result<CommandOutput> {
        let admin = self.plane.admin().to_string();
        self.lab.portolan(&[&["policy"][..], command, &["--address", &admin]].concat()).await
    }
}

/// Marks the cluster as a config cluster in the topology.
fn make_config(lab: &Lab) -> anyhow::Result<()> {
    let file = lab.folder.join("topology.yaml");
    let text = fs::read_to_string(&file).context("cannot read the topology")?;
    fs::write(&file, text.replace("voter: true", "voter: true, config: true")).context("cannot write the topology")
}

fn timeout(timeout: &str) -> Value {
    json!({"targetRefs": [{"group": "", "kind": "Service", "name": "checkout"}], "timeout": timeout})
}

const KEY: &str = "TrafficPolicy/default/checkout";
const PROGRAMMED: [Condition; 2] = [("Accepted", "True", "Accepted"), ("Programmed", "True", "AllClusters")];

async fn taken(lab: Lab) -> anyhow::Result<()> {
    let mut site = Site::new(lab, true).await?;
    site.create("TrafficPolicy", "checkout", &timeout("2s")).await?;
    let (status, version) = site.until_conditions("TrafficPolicy", "checkout", &PROGRAMMED).await?;
    ensure!(status["conditions"][0]["observedGeneration"] == 1 && status["revision"].is_u64(), "{status}");
    let kept = site.plane.ask(&["policy", "get", KEY]).await?;
    ensure!(kept.to_string().contains(r#""timeout":"2s""#), "policy has {kept}");

    // The CLI cannot change a policy that Kubernetes owns.
    let file = site.lab.folder.join("checkout.json");
    let theirs = json!({"apiVersion": "portolan.dev/v1alpha1", "kind": "TrafficPolicy",
        "metadata": {"name": "checkout", "namespace": "default"}, "spec": timeout("9s")});
    fs::write(&file, theirs.to_string()).context("cannot write an object")?;
    let file = file.display().to_string();
    site.policy(&["apply", "-f", &file]).await?.failed_with(1, "change or delete the object there, with kubectl")?;
    site.policy(&["delete", KEY]).await?.failed_with(1, "change or delete the object there, with kubectl")?;

    // An object that passes the CRD schema but fails policy validation gets a condition and an Event.
    site.create("Drain", "lost", &json!({"scope": {"region": "nowhere"}, "reason": "a check"})).await?;
    site.until_conditions("Drain", "lost", &[("Accepted", "False", "Invalid")]).await?;
    eventually("`kubectl describe` has an Event for the Drain's owner", SOON, || async {
        let described = site.lab.kubectl(site.server.kubeconfig(), &["describe", "drains", "lost"]).await?.done()?;
        Ok(described.contains("NotAccepted").then_some(()))
    })
    .await?;

    // After an API server restart, all objects are listed again, and none may be treated as deleted. Each new object
    // causes a pass over all objects, in which rewriting an unchanged status would change the resource version.
    site.server.restart().await?;
    for name in ["second", "third"] {
        let spec = json!({"targetRefs": [{"group": "", "kind": "Service", "name": name}], "timeout": "1s"});
        site.create("TrafficPolicy", name, &spec).await?;
        let key = format!("TrafficPolicy/default/{name}");
        eventually(&format!("{key} is in effect"), RECONNECTS_WITHIN, || async {
            site.plane.ask(&["policy", "get", &key]).await.map(Some)
        })
        .await?;
        site.until_conditions("TrafficPolicy", name, &PROGRAMMED).await?;
    }
    site.plane.ask(&["policy", "get", KEY]).await.context("after a restart of the API server")?;
    let (_, later) = site.until_conditions("TrafficPolicy", "checkout", &PROGRAMMED).await?;
    ensure!(later == version, "the status was written again: version {version} became {later}");

    let policies = objects(&site.client, "TrafficPolicy");
    policies.patch("checkout", &PatchParams::default(), &Patch::Merge(json!({"spec": {"timeout": "3s"}}))).await?;
    eventually("the change is in effect", SOON, || async {
        let kept = site.plane.ask(&["policy", "get", KEY]).await?;
        Ok(kept.to_string().contains(r#""timeout":"3s""#).then_some(()))
    })
    .await?;
    policies.delete("checkout", &DeleteParams::default()).await?;
    eventually("the policy is deleted with its object", SOON, || async {
        let all = site.plane.ask(&["policy", "list"]).await?.to_string();
        Ok((!all.contains("checkout") && all.contains("second")).then_some(()))
    })
    .await
}

async fn owned(lab: Lab) -> anyhow::Result<()> {
    let site = Site::new(lab, true).await?;
    let file = site.lab.folder.join("checkout.json");
    let ours = json!({"apiVersion": "portolan.dev/v1alpha1", "kind": "TrafficPolicy",
        "metadata": {"name": "checkout", "namespace": "default"}, "spec": timeout("9s")});
    fs::write(&file, ours.to_string()).context("cannot write an object")?;
    site.policy(&["apply", "-f", &file.display().to_string()]).await?.done()?;
    site.create("TrafficPolicy", "checkout", &timeout("2s")).await?;
    let (status, _) =
        site.until_conditions("TrafficPolicy", "checkout", &[("Accepted", "False", "Conflicted")]).await?;
    ensure!(
        status["conditions"][0]["message"].to_string().contains("release it with `portolan policy delete"),
        "the status suggests no fix: {status}"
    );
    let kept = site.plane.ask(&["policy", "get", KEY]).await?;
    ensure!(kept.to_string().contains(r#""timeout":"9s""#), "policy has {kept}");
    // Apply the fix that the message suggests.
    site.policy(&["delete", KEY]).await?.done()?;
    site.until_conditions("TrafficPolicy", "checkout", &PROGRAMMED).await?;
    let kept = site.plane.ask(&["policy", "get", KEY]).await?;
    ensure!(kept.to_string().contains(r#""timeout":"2s""#), "policy has {kept}");
    Ok(())
}

async fn config(lab: Lab) -> anyhow::Result<()> {
    let site = Site::new(lab, false).await?;
    // Every cluster has a local-only Service for its API server, which must not block a drain.
    let default = Writer::new(site.client.clone(), "default").await?;
    default.service("kubernetes", json!({"ports": [{"name": "https", "port": 443}]}), json!({})).await?;
    let endpoint = json!({"addresses": ["10.1.0.1"], "conditions": {"ready": true}});
    default.slice("kubernetes", "kubernetes", json!([{"name": "https", "port": 6443}]), &[endpoint]).await?;
    site.plane.shows("kubernetes.default", &["10.1.0.1:6443 ready 1 -"], SOON).await?;
    let drain = json!({"scope": {"cluster": "one"}, "reason": "a check", "over": "0s"});
    site.create("Drain", "maintenance", &drain).await?;
    site.until_conditions("Drain", "maintenance", &[("Accepted", "False", "NotAConfigCluster")]).await?;
    let all = site.plane.ask(&["policy", "list"]).await?;
    ensure!(!all.to_string().contains("maintenance"), "policy has {all}");
    make_config(&site.lab)?;
    let drained = [PROGRAMMED[0], PROGRAMMED[1], ("Drained", "True", "Drained")];
    let (status, _) = site.until_conditions("Drain", "maintenance", &drained).await?;
    ensure!(status["phase"] == "Complete" && status["percent"] == 100, "{status}");
    Ok(())
}

async fn later(lab: Lab) -> anyhow::Result<()> {
    let site = Site::new(lab, false).await?;
    site.create("TrafficPolicy", "z-older", &timeout("1s")).await?;
    let made = Timestamp::now().as_second();
    eventually("the next second begins, because creation timestamps have one-second resolution", SOON, || async {
        Ok((Timestamp::now().as_second() > made).then_some(()))
    })
    .await?;
    site.create("TrafficPolicy", "a-younger", &timeout("2s")).await?;
    site.until_conditions("TrafficPolicy", "a-younger", &[("Accepted", "False", "NotAConfigCluster")]).await?;
    make_config(&site.lab)?;
    site.until_conditions("TrafficPolicy", "a-younger", &[("Accepted", "False", "Conflicted")]).await?;
    site.until_conditions("TrafficPolicy", "z-older", &PROGRAMMED).await?;

    let shop = Writer::new(site.client.clone(), "shop").await?;
    shop.service("a", json!({"ports": [{"port": 80}]}), json!({})).await?;
    let mut only = endpoint("10.1.0.1", "here-a");
    shop.slice("a-1", "a", json!([{"port": 80}]), std::slice::from_ref(&only)).await?;
    site.plane.shows("a.shop", &["10.1.0.1:80 ready 1 here-a"], SOON).await?;
    let drain = json!({"scope": {"zone": "here-a"}, "reason": "a check"});
    let refused = [("Accepted", "False", "LeavesNothing")];
    site.create("Drain", "forgotten", &drain).await?;
    site.until_conditions("Drain", "forgotten", &refused).await?;
    // Without a ready endpoint, a new Drain is accepted. That pass over all Drains must not accept the rejected one.
    only["conditions"] = json!({"ready": false});
    shop.slice("a-1", "a", json!([{"port": 80}]), &[only]).await?;
    eventually("the endpoint is not ready", SOON, || async {
        Ok((site.plane.endpoints("a.shop").await? != ["10.1.0.1:80 ready 1 here-a"]).then_some(()))
    })
    .await?;
    site.create("Drain", "new", &drain).await?;
    site.until_conditions("Drain", "new", &PROGRAMMED).await?;
    site.until_conditions("Drain", "forgotten", &refused).await?;
    let force = Patch::Merge(json!({"spec": {"force": true}}));
    objects(&site.client, "Drain").patch("forgotten", &PatchParams::default(), &force).await?;
    site.until_conditions("Drain", "forgotten", &PROGRAMMED).await.map(drop)
}

async fn staged(lab: Lab) -> anyhow::Result<()> {
    let site = Site::new(lab, true).await?;
    let mut pods =
        Pods::new(site.client.clone(), ("checkout", "default"), 41, &["here-a"], site.lab.folder.clone()).await?;
    pods.add(1).await?;
    let bootstrap = plain_bootstrap(&site.lab.folder, site.plane.xds(), "one", "here-a")?;
    let calls = RustCalls::start("checkout.default", &bootstrap, 100.0).await?;
    let kubectl = async |arguments: &[&str]| site.lab.kubectl(site.server.kubeconfig(), arguments).await?.done();
    let apply = async |fields: Value, wanted: &[Condition]| {
        let (file, mut spec) = (site.lab.folder.join("checkout.json"), timeout("2s"));
        merge(&mut spec, fields);
        fs::write(&file, serde_json::to_vec(&object("TrafficPolicy", "checkout", &spec)?)?)?;
        kubectl(&["apply", "-f", &file.display().to_string()]).await?;
        anyhow::Ok(site.until_conditions("TrafficPolicy", "checkout", wanted).await?.0)
    };
    let stable = async || anyhow::Ok(site.plane.ask(&["policy", "get", KEY]).await?["spec"]["timeout"].clone());
    eventually("the demand is known", SOON, || async {
        Ok((site.plane.ask(&["explain", "checkout.default", "--from", "here-a"]).await?["demand"].as_f64()
            > Some(50.0))
        .then_some(()))
    })
    .await?;

    let tiny = json!({"capacity": {"requestsPerSecond": 10}});
    apply(tiny.clone(), &[PROGRAMMED[1], ("PredictedHarm", "True", "Written")]).await?;
    eventually("the harm has an Event", SOON, || async {
        Ok(kubectl(&["get", "events"]).await?.contains("checkout.default would exceed its capacity").then_some(()))
    })
    .await?;
    apply(json!({}), &PROGRAMMED).await?;
    let guard =
        json!({"targetRefs": [{"group": "", "kind": "Namespace", "name": "default"}], "rollout": {"interval": "12s"}});
    site.create("TrafficPolicy", "guard", &guard).await?;
    site.until_conditions("TrafficPolicy", "guard", &PROGRAMMED).await?;
    apply(tiny, &[("Accepted", "False", "PredictedHarm")]).await?;

    let reverted = [("Accepted", "False", "Reverted")];
    let status = apply(json!({"timeout": "1us"}), &reverted).await?;
    ensure!(status.to_string().contains("of the calls from one to checkout.default:80 failed"), "{status}");
    let history = site.plane.ask(&["policy", "history"]).await?;
    // That takes two passes over all objects.
    for name in ["first", "second"] {
        site.create("Drain", name, &json!({"scope": {"region": "nowhere"}, "reason": "a check"})).await?;
        site.until_conditions("Drain", name, &[("Accepted", "False", "Invalid")]).await?;
    }
    apply(json!({"timeout": "1us"}), &reverted).await?;
    ensure!(site.plane.ask(&["policy", "history"]).await? == history, "the reverted edit was written again");

    let rolling_out = [("Programmed", "False", "RollingOut")];
    let status = apply(json!({"timeout": "3s"}), &rolling_out).await?;
    ensure!(status.to_string().contains("is in stage 1 of 1 (here)") && stable().await? == "2s", "{status}");
    site.until_conditions("TrafficPolicy", "checkout", &PROGRAMMED).await?;
    ensure!(stable().await? == "3s", "the rollout did not complete");

    kubectl(&["delete", "trafficpolicy", "checkout"]).await?;
    ensure!(stable().await? == "3s", "the deletion was not staged");
    eventually("the deletion completes", SOON, || async { Ok(stable().await.is_err().then_some(())) }).await?;
    calls.stop().await;
    Ok(())
}

async fn lost(lab: Lab) -> anyhow::Result<()> {
    let [mut east, west] = pair::two(&lab, [80, 80], &[]).await?;
    east.stop().await?;
    install(&east.client).await?;
    make_config(&lab)?;
    east.start(&lab).await?;
    let policies = objects(&east.client, "TrafficPolicy");
    let create = async |name: &str, service: &str, fields: Value| {
        let mut spec = json!({"targetRefs": [{"group": "", "kind": "Service", "name": service}]});
        merge(&mut spec, fields);
        anyhow::Ok(policies.create(&PostParams::default(), &object("TrafficPolicy", name, &spec)?).await?)
    };
    let older = create("older", "cart", json!({"timeout": "1s"})).await?;
    // Creation times are whole seconds.
    let created = older.metadata.creation_timestamp.context("the object has no creation time")?.0.as_second();
    eventually("a new object would be younger", WITHIN, || async {
        Ok((Timestamp::now().as_second() > created).then_some(()))
    })
    .await?;
    create("conflicted", "cart", json!({"timeout": "2s"})).await?;
    create("restricted", "checkout", json!({"locality": {"allowedRegions": ["east"]}})).await?;
    let listed = async |plane: &Plane| {
        eventually("all policies are stored", WITHIN, || async {
            let list = plane.ask(&["policy", "list"]).await?;
            Ok(list["items"].as_array().and_then(|items| <[Value; 3]>::try_from(items.clone()).ok()))
        })
        .await
    };
    listed(west.plane()?).await?;

    // The last accepted version of an invalid object was in effect, and is lost.
    let allow = async |region: &str| {
        let patch = Patch::Merge(json!({"spec": {"locality": {"allowedRegions": [region]}}}));
        policies.patch("restricted", &PatchParams::default(), &patch).await
    };
    allow("eats").await?;
    east.stop().await?;
    east.start_anew(&lab).await?;
    eventually("the other objects are refused with LostRestrictions", WITHIN, || async {
        Ok(policies.get("older").await?.data["status"].to_string().contains("LostRestrictions").then_some(()))
    })
    .await?;

    allow("east").await?;
    let [conflicted, older, restricted] = listed(east.plane()?).await?.map(|it| it["status"]["revision"].as_u64());
    ensure!(older.is_some() && restricted == older, "the restriction has revision {restricted:?}, after {older:?}");
    ensure!(conflicted > older, "the newer policy of a target has revision {conflicted:?}, and the older {older:?}");
    Ok(())
}
