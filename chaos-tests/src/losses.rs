//! `portolan-chaos test`: writes a scenario for the loss of each zone, cluster and region of a topology, and runs them.

mod ports;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::ExitCode;

use portolan_topology::names::ServiceId;
use portolan_topology::policy::model::{self, PolicyObject, TrafficPolicy};
use portolan_topology::policy::{Scope, TargetRef};
use portolan_topology::topology::{Cluster, FullTopology, Topology};
use serde_json::{Value, json};

use crate::batch::{self, Refusal, read};
use crate::clients::Kind;
use crate::scenario::{API_VERSION, Experiment, FEWEST_CALLS, Target, localities};
use crate::terminal::Terminal;

/// The seconds at which the scope is lost, by which calls must succeed again, and at which the run ends.
const TIMES: [u32; 3] = [3, 8, 19];
/// The calls per second of a client outside the lost scope.
const RATE: f64 = 10.0;
/// Each service adds about a hundred calls a second, and a process in every zone.
const MOST_SERVICES: usize = 12;

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// The topology file.
    #[arg(value_name = "TOPOLOGY")]
    topology: PathBuf,
    /// Apply the TrafficPolicies and Drains in these files first.
    #[arg(long = "policy", value_name = "FILE", num_args = 1..)]
    policies: Vec<PathBuf>,
    /// Start this service; repeatable. Default: one for each different policy.
    #[arg(long = "service", value_name = "SERVICE.NAMESPACE")]
    services: Vec<ServiceId>,
    #[command(flatten)]
    options: batch::Options,
}

pub(crate) fn run(arguments: &Arguments) -> ExitCode {
    batch::run_loaded(&arguments.options, false, load(arguments))
}

fn load(arguments: &Arguments) -> Result<Vec<(Experiment, FullTopology)>, Refusal> {
    let say = |line: &str| (!arguments.options.inside).then(|| Terminal::plain().say(line));
    let (topology, _) = FullTopology::parse(&arguments.topology.display().to_string(), &read(&arguments.topology)?)?;
    let mut objects = Vec::new();
    for file in &arguments.policies {
        objects.extend(model::parse(&file.display().to_string(), &read(file)?, Some(&topology))?);
    }
    let mut named = BTreeSet::from_iter(arguments.services.iter().cloned());
    for ((service, port), stand_in) in ports::separate(&mut objects).map_err(anyhow::Error::from)? {
        say(&format!("port {service}:{port} runs as the service {stand_in}"));
        named.extend(named.contains(&service).then_some(stand_in));
    }
    let services = if named.is_empty() { services(&objects) } else { named.into_iter().map(|it| vec![it]).collect() };
    if services.len() > MOST_SERVICES {
        let (count, fix) = (services.len(), "name them with --service, in several runs");
        return Err(Refusal::usage(format!("{count} services differ, but a run has room for {MOST_SERVICES}; {fix}")));
    }
    services.iter().for_each(|alike| _ = say(&stands_for("service ", alike)));
    let services = Vec::from_iter(services.iter().map(|alike| &alike[0]));
    let policies = Vec::from_iter(objects.iter().map(PolicyObject::to_yaml)).join("\n---\n");
    let mut loaded = Vec::new();
    for alike in scopes(&topology, &policies) {
        say(&stands_for("loss of ", &alike));
        let mut scenario = scenario(&alike[0], &services, &topology, &arguments.options.clients)?;
        scenario.policies.extend(Some(policies.clone()).filter(|text| !text.is_empty()));
        loaded.push((scenario, topology.clone()));
    }
    if loaded.is_empty() {
        return Err(anyhow::anyhow!("the test needs two zones or two clusters; the topology has one of each").into());
    }
    Ok(loaded)
}

fn stands_for(prefix: &str, alike: &[impl ToString]) -> String {
    let names = Vec::from_iter(alike.iter().map(ToString::to_string));
    let others = if names.len() > 1 { format!(", which stands for {}", names[1..].join(", ")) } else { String::new() };
    format!("{prefix}{}{others}", names[0])
}

/// `items` in their order, with those of equal `key` together.
fn group<T, K: Ord>(items: impl IntoIterator<Item = T>, key: impl Fn(&T) -> K) -> Vec<Vec<T>> {
    let (mut groups, mut known) = (Vec::<Vec<T>>::new(), BTreeMap::new());
    for item in items {
        let index = *known.entry(key(&item)).or_insert(groups.len());
        groups.resize_with(groups.len().max(index + 1), Vec::new);
        groups[index].push(item);
    }
    groups
}

/// The services that `objects` target, grouped by their policy. One called `any` stands for a namespace.
fn services(objects: &[PolicyObject]) -> Vec<Vec<ServiceId>> {
    let targets = objects.iter().filter_map(PolicyObject::traffic).flat_map(TrafficPolicy::services);
    let mut targets = BTreeSet::from_iter(targets.map(|(namespace, name)| (namespace, name.unwrap_or("any"))));
    targets.extend(targets.is_empty().then_some(("default", "any")));
    group(targets.into_iter().filter_map(|(namespace, name)| ServiceId::new(name, namespace).ok()), |service| {
        let applying = |object: &PolicyObject| {
            let mut spec = object.to_json()["spec"].take();
            let Some(policy) = object.traffic() else {
                let is_listed = |names: &Vec<Value>| names.contains(&json!(service));
                return spec["services"].as_array().is_some_and(is_listed).then(|| object.key());
            };
            let level = |target: &TargetRef| match target {
                _ if policy.namespace != service.namespace() => None,
                TargetRef::Namespace { .. } => Some(0),
                TargetRef::Service { name, section_name } => {
                    (name == service.name()).then_some(1 + u8::from(section_name.is_some()))
                }
            };
            spec["targetRefs"] = json!(policy.spec.target_refs.iter().filter_map(level).max()?);
            Some(spec.to_string())
        };
        BTreeSet::from_iter(objects.iter().filter_map(applying))
    })
}

/// Every scope whose loss leaves something, with those that are alike together. One that `policies` name is like no other.
fn scopes(topology: &FullTopology, policies: &str) -> Vec<Vec<Scope>> {
    let zones = topology.zone_references().into_iter().filter_map(|zone| format!("zone={zone}").parse().ok());
    let clusters = topology.clusters().map(|cluster| Scope::Cluster(cluster.name.clone()));
    let regions = topology.regions.iter().map(|region| Scope::Region(region.name.clone()));
    let all = localities(topology, None);
    let inside = |scope: &Scope| localities(topology, Some(scope));
    let scopes = zones.chain(regions).chain(clusters).filter(|scope| (1..all.len()).contains(&inside(scope).len()));
    group(scopes, |scope| {
        // The loss of a zone leaves the control planes.
        let is_zone = matches!(scope, Scope::Zone(_));
        let describe = |cluster: &Cluster| {
            let Cluster { name, region, zones, network, gateways, control_plane } = cluster;
            let roles = (!is_zone).then(|| (control_plane.voter, topology.may_write_policy(name)));
            let named = policies.contains(name.as_str()).then_some(name);
            format!("{region} {} {network} {} {roles:?} {named:?}", zones.len(), gateways.is_empty())
        };
        let mut places = Vec::from_iter(inside(scope).into_iter().map(|it| {
            let named = it.zone.filter(|zone| policies.contains(zone.as_str()));
            (topology.cluster(&it.cluster).map(describe), named)
        }));
        places.sort();
        (is_zone, places)
    })
}

fn has_several_networks(topology: &Topology) -> bool {
    BTreeSet::from_iter(topology.clusters().map(|cluster| &cluster.network)).len() > 1
}

fn scenario(
    scope: &Scope,
    services: &[&ServiceId],
    topology: &FullTopology,
    kinds: &[Kind],
) -> Result<Experiment, Refusal> {
    let ([lost, recovered, end], text) = (TIMES, scope.to_string());
    let (level, name) = text.split_once('=').unwrap_or_default();
    let seconds = f64::from(end - recovered) * localities(topology, Some(scope)).len() as f64;
    let rate = (FEWEST_CALLS as f64 / seconds).max(1.0);
    let backends = services.iter().map(|it| json!({"name": it, "port": 8080, "backendsPerZone": 1, "latency": "5ms"}));
    let clients = services
        .iter()
        .flat_map(|it| [json!({"service": it, "rate": RATE}), json!({"service": it, "within": "$lost", "rate": rate})]);
    let success = json!({"min": 99.9, "within": format!("{}s", recovered - lost)});
    let succeeds =
        |it| json!({"name": it, "after": "loss", "service": it, "perKind": kinds.len() > 1, "successPercent": success});
    let mut expect = Vec::from_iter(services.iter().map(succeeds));
    // A single voter is a choice, and `topology check` warns of it.
    if level != "zone" && topology.voters().len() > 1 {
        expect.push(json!({"name": "policy stays writable", "after": "loss", "writesWithin": "15s"}));
    }
    // One step for both would also kill the gateways, which the surviving clients need to leave their network.
    let kill = |name, what| json!({"name": name, "at": format!("{lost}s"), "kill": {"scope": "$lost", "what": [what]}});
    let planes = (level != "zone").then(|| kill("control-planes", "controlPlane"));
    let file = json!({
        "apiVersion": API_VERSION,
        "kind": "Scenario",
        "metadata": {"name": "loss"},
        "spec": {
            "networks": if has_several_networks(topology) { "topology" } else { "flat" },
            "select": {"lost": {level: name}},
            "services": Vec::from_iter(backends),
            "clients": Vec::from_iter(clients),
            "steps": Vec::from_iter(planes.into_iter().chain([kill("loss", "backends")])),
            "duration": format!("{end}s"),
            "expect": expect,
        },
    });
    let mut scenario = Experiment::fitted("", &file.to_string(), topology, kinds).map_err(|refused| {
        let (error, expected) = (&refused.first().message, refused.first().expected.as_deref().unwrap_or_default());
        anyhow::anyhow!("cannot test the loss of {}: {error}; expected {expected}", Target::Scope(scope.clone()))
    })?;
    scenario.name = text.replace(|c: char| !c.is_ascii_alphanumeric(), "-");
    Ok(scenario)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::builtin;

    fn tested(topology: &str, policies: &str) -> String {
        let (topology, _) = FullTopology::parse("", topology).unwrap();
        Vec::from_iter(scopes(&topology, policies).iter().map(|alike| stands_for("", alike))).join("\n")
    }

    #[test]
    fn scopes_are_alike_unless_their_clusters_differ_or_a_policy_names_them() {
        let all = tested(builtin::TOPOLOGY, "");
        assert_eq!(all.lines().count(), 15);
        assert!(all.starts_with("zone=us-east-1a, which stands for zone=us-east-1c\nzone=us-east-1b\n"), "{all}");
        assert_eq!(tested(builtin::TOPOLOGY, "cluster: use1-b").lines().count(), 16);
        let small = tested(builtin::TOPOLOGIES[0].2, "");
        assert!(
            small.lines().count() == 6 && small.ends_with("region=eu-west, which stands for cluster=euw1"),
            "{small}"
        );
    }

    #[test]
    fn services_with_the_same_policy_are_tested_once() {
        let policy = |(kind, name, field): (&str, &str, &str)| {
            format!(
                "{{apiVersion: {API_VERSION}, kind: TrafficPolicy, metadata: {{name: {name}, namespace: shop}}, \
                 spec: {{targetRefs: [{{kind: {kind}, name: {name}}}], {field}}}}}"
            )
        };
        let (stays, waits) = ("stayWithin: Region", "timeout: 1s");
        let all =
            [("Namespace", "shop", waits), ("Service", "a", stays), ("Service", "b", stays), ("Service", "c", waits)];
        let objects = model::parse("", &all.map(policy).join("\n---\n"), None).unwrap();
        let groups = Vec::from_iter(services(&objects).iter().map(|alike| stands_for("", alike)));
        assert_eq!(groups, ["a.shop, which stands for b.shop", "any.shop", "c.shop"]);
    }
}
