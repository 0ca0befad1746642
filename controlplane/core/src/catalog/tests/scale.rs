//! The work of a change is counted, and must not grow with the number of services or regions.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use portolan_federation::disk::{Disk, MemoryDisk};
use portolan_topology::names::ZoneName;
use portolan_topology::policy::model::parse;
use portolan_topology::policy::model::{PolicySet, StoredPolicy};
use portolan_topology::service::EndpointsByZone;
use portolan_topology::topology::FullTopology;
use portolan_topology::view::Liveness;

use super::world::{
    START, World, cluster, endpoint, list, local_service, port, present, query, remote_service, service, shown, silent,
    zones,
};
use crate::catalog::core::{Core, timestamp};
use crate::catalog::memory;
use crate::catalog::model::Subscriber;
use crate::catalog::saver::Saver;

const SERVICES: usize = 800;

fn name(number: usize) -> String {
    format!("s{number:03}.shop")
}

/// Watched services that run here and in `west-a`, each with a policy.
fn large() -> (World, Vec<Subscriber>) {
    let mut world = World::new();
    let (here, there) = (zones(&[("e1", &["10.0.0.1:80"])]), zones(&[("w1", &["10.2.0.1:80"])]));
    let (local, remote) = (Arc::make_mut(&mut world.inputs.local), Arc::make_mut(&mut world.inputs.remote));
    for name in (0..SERVICES).map(name) {
        local.services.insert(service(&name), Arc::new(local_service(&name, here.clone())));
        Arc::make_mut(remote.clusters.get_mut(&cluster("west-a")).unwrap())
            .services
            .insert(service(&name), remote_service(&there).into());
        remote.lists.insert((cluster("west-a"), port(&name)), Arc::new(list(there.clone())));
    }
    world.inputs.policy = Some(Arc::default());
    (0..SERVICES).for_each(|number| set_timeout(&mut world, Some(number), 1));
    world.restart();
    let answers = (0..SERVICES).map(|number| world.watch(query(&name(number), "e1/east-a"))).collect();
    (world, answers)
}

/// Sets the policy of one service, or of the namespace.
fn set_timeout(world: &mut World, of: Option<usize>, seconds: u64) {
    let (kind, name) = of.map_or(("Namespace", "shop".to_owned()), |number| ("Service", format!("s{number:03}")));
    let text = format!(
        "{{apiVersion: portolan.dev/v1alpha1, kind: TrafficPolicy, metadata: {{name: {name}, namespace: shop}}, \
         spec: {{targetRefs: [{{kind: {kind}, name: {name}}}], timeout: {seconds}s}}}}"
    );
    let (object, at) = (parse("p", &text, None).unwrap().remove(0), timestamp(START));
    let stored =
        StoredPolicy { object, owner: Default::default(), created: 1, revision: seconds, by: String::new(), at };
    let set: &mut PolicySet = Arc::make_mut(world.inputs.policy.as_mut().unwrap());
    set.objects.insert(stored.object.key(), stored.into());
}

/// The number of replans that `change` causes.
fn replans(world: &mut World, change: impl FnOnce(&mut World)) -> u64 {
    let before = world.core.replans;
    change(world);
    while world.core.next_tick() <= world.now {
        world.wait(Duration::ZERO);
    }
    world.core.replans - before
}

#[test]
fn a_change_plans_only_the_services_that_it_concerns() {
    let (mut world, answers) = large();
    assert_eq!(replans(&mut world, |world| world.local(&name(1), &[("e1", &["10.0.0.2:80"])])), 1);
    assert_eq!(
        replans(&mut world, |world| world.list("west-a", &name(2), list(zones(&[("w1", &["10.2.0.2:80"])])))),
        1
    );
    set_timeout(&mut world, Some(3), 7);
    assert_eq!(replans(&mut world, World::apply), 1);
    assert_eq!(present(&answers[3].borrow()).policy.timeout, Some(Duration::from_secs(7)));
    assert_eq!(replans(&mut world, |world| world.update_remote("west-a", |west| west.liveness = Liveness::Suspect)), 0);

    let mut restarted = list(zones(&[("w1", &["10.2.0.1:80"])]));
    restarted.version = (2, 1);
    assert_eq!(replans(&mut world, |world| world.list("west-a", &name(4), restarted)), 0);
    set_timeout(&mut world, None, 9);
    assert_eq!(replans(&mut world, World::apply), SERVICES as u64);
}

#[test]
fn a_failover_goes_ahead_of_bulk_work() {
    let (mut world, answers) = large();
    set_timeout(&mut world, None, 9);
    let (last, before) = (SERVICES - 1, world.core.replans);
    Arc::make_mut(&mut world.inputs.local).services.remove(&service(&name(last)));
    world.apply();
    assert!(world.core.replans - before < SERVICES as u64, "bulk work is done in batches");
    assert_eq!(shown(&answers[last].borrow()), ["0 w1/west-a 100% 10.2.0.1:80"]);
}

#[tokio::test]
async fn only_what_changed_is_written_and_everything_is_read_back() {
    let (mut world, _answers) = large();
    let (disk, mut seen) = (Arc::new(MemoryDisk::default()), HashMap::new());
    let mut saver = Some(Saver::new(disk.clone(), world.now));
    let mut written = async |world: &mut World| {
        world.now += Duration::from_secs(10);
        let core = Mutex::new(std::mem::replace(&mut world.core, World::new().core));
        saver = saver.take().unwrap().save(&core, world.now, false).await;
        world.core = core.into_inner();
        let records = disk.list("").unwrap().into_iter().map(|name| (disk.read(&name).unwrap().unwrap(), name));
        records
            .filter(|(bytes, name)| seen.insert(name.clone(), bytes.clone()).as_ref() != Some(bytes))
            .map(|(it, _)| it.len())
            .sum::<usize>()
    };
    assert!(written(&mut world).await > 500_000);
    assert_eq!(written(&mut world).await, 0);
    Arc::make_mut(&mut world.inputs.local).services.remove(&service(&name(1)));
    world.local(&name(2), &[("e1", &["10.0.0.2:80", "10.0.0.3:80"])]);
    let bytes = written(&mut world).await;
    assert!((1..5000).contains(&bytes), "{bytes}");
    assert_eq!(memory::load_services(&*disk).unwrap().unwrap().services, world.inputs.local.services);
    assert_eq!(memory::load_plans(&*disk).unwrap(), world.core.to_remember(world.now).collect());
}

/// Prints the CPU time of one pass over 1,000 services, each with ten pods in three clusters and clients in three localities.
#[test]
#[ignore = "a measurement; see docs/performance.md"]
fn cost_of_reconciliation() {
    let mut world = World::new();
    let pods = |network: u8, names: &[&str]| {
        let zone = |(index, zone): (usize, &&str)| {
            let pods = (0..10 / names.len()).map(|pod| endpoint(&format!("10.{network}.{index}.{pod}:80")));
            (Some(zone.parse::<ZoneName>().unwrap()), pods.collect::<Vec<_>>())
        };
        names.iter().enumerate().map(zone).collect::<EndpointsByZone>()
    };
    let (local, remote) = (Arc::make_mut(&mut world.inputs.local), Arc::make_mut(&mut world.inputs.remote));
    for name in (0..1000).map(name) {
        local.services.insert(service(&name), Arc::new(local_service(&name, pods(0, &["e1", "e2"]))));
        for (other, pods) in [("east-b", pods(1, &["e1", "e2"])), ("west-a", pods(2, &["w1"]))] {
            let state = Arc::make_mut(remote.clusters.get_mut(&cluster(other)).unwrap());
            state.services.insert(service(&name), remote_service(&pods).into());
            remote.lists.insert((cluster(other), port(&name)), Arc::new(list(pods)));
        }
    }
    world.now -= Duration::from_secs(60);
    world.restart();
    world.wait(Duration::from_secs(60));
    let queries = (0..1000).flat_map(|n| ["e1/east-a", "e2/east-a", "-/east-a"].map(|client| query(&name(n), client)));
    let _answers: Vec<_> = queries.map(|query| world.watch(query)).collect();
    let cpu = || {
        let statistics = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap();
        Duration::from_nanos(statistics.split(' ').next().unwrap().parse().unwrap())
    };
    let (before, pass) = (cpu(), Duration::from_secs(50));
    while world.now < START + pass {
        world.core.reconcile(Some(&world.inputs.local), world.now);
        world.now = world.core.next_reconciliation().unwrap();
    }
    let used = cpu() - before;
    println!("{used:?} per pass, {:.2}% of a core", 100.0 * used.div_duration_f64(pass));
    assert_eq!(world.core.repairs, 0);
}

/// `east-a`, and regions `r01` to `r20` in order of distance. The named failover target is the last.
fn many_regions() -> World {
    let mut text = "apiVersion: portolan.dev/v1alpha1\nkind: Topology\nmetadata: {name: test}\nspec:\n  regions:\n  \
        - {name: east, zones: [e1], clusters: [{name: east-a, controlPlane: {address: a.test, voter: true}}]}\n"
        .to_owned();
    let names = || (1..=20).map(|number| format!("r{number:02}"));
    text.extend(names().map(|it| {
        format!("  - {{name: {it}, zones: [{it}], clusters: [{{name: {it}, controlPlane: {{address: {it}.test}}}}]}}\n")
    }));
    text.push_str("  failover: {east: [{region: r20, weight: 1}]}\n  links:\n");
    text.extend(names().zip(10..).map(|(it, rtt)| format!("  - {{between: [east, {it}], rtt: {rtt}ms}}\n")));
    let mut world = World::new();
    world.inputs.topology = Arc::new(FullTopology::parse("topology.yaml", &text).unwrap().0);
    Arc::make_mut(&mut world.inputs.remote).clusters =
        names().map(|it| (cluster(&it), Arc::new(silent(&it)))).collect();
    world.core = Core::new(world.inputs.clone(), HashMap::new(), world.now);
    world.local("a.shop", &[("e1", &["10.0.0.1:80"])]);
    names().zip(1..).for_each(|(it, number)| world.gossip(&it, "a.shop", &[(&it, &[&format!("10.{number}.0.1:80")])]));
    world
}

/// Delivers the lists that are wanted, and returns the regions that are served.
fn fetch(world: &mut World, answer: &Subscriber) -> String {
    world.wait(Duration::from_secs(10));
    let wanted = world.core.plans.wanted_from().borrow()[&port("a.shop")].keys().cloned().unwrap();
    for region in wanted.iter().map(ToString::to_string).filter(|region| region != "east") {
        let address = format!("10.{}.0.1:80", region[1..].trim_start_matches('0'));
        world.list(&region, "a.shop", list(zones(&[(&region, &[&address])])));
    }
    let served = present(&answer.borrow());
    assert_eq!(served.endpoints.keys().map(|it| it.region.clone()).collect::<BTreeSet<_>>(), wanted);
    served.plan.priorities.iter().flatten().map(|it| it.locality.region.as_str()).collect::<Vec<_>>().join(" ")
}

#[test]
fn standby_regions_are_bounded_and_widen_when_they_are_used_or_too_small() {
    let mut world = many_regions();
    let answer = world.watch(query("a.shop", "e1/east-a"));
    assert_eq!(fetch(&mut world, &answer), "east r20 r01 r02");

    let five = ["10.0.0.1:80", "10.0.0.2:80", "10.0.0.3:80", "10.0.0.4:80", "10.0.0.5:80"];
    world.local("a.shop", &[("e1", &five)]);
    assert_eq!(fetch(&mut world, &answer), "east r20 r01 r02 r03 r04", "five endpoints need five standbys");

    world.local("a.shop", &[("e1", &["10.0.0.1:80!"])]);
    for failed in ["r20", "r02"] {
        world.update_remote(failed, |state| state.liveness = Liveness::Failed);
    }
    assert_eq!(fetch(&mut world, &answer), "r01 r03 r04 east r20");
}
