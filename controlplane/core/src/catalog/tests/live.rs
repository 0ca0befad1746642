//! Tests of `LiveCatalog`, in simulated time.

use std::sync::Arc;

use jiff::Timestamp;
use portolan_federation::disk::{Disk, MemoryDisk};
use portolan_federation::model::Remote;
use portolan_federation::net::TokioNet;
use portolan_topology::feedback::Mode;
use portolan_topology::policy::ModeDefaults;
use portolan_topology::policy::PolicySet;
use portolan_topology::service::LocalServices;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::super::findings::Controls;
use super::super::model::{self, Served, Subscriber};
use super::super::served::{self, Catalog};
use super::super::{Demand, LiveCatalog, Streams, memory};
use super::world::{World, cluster, present, query, shown, topology};

struct Slots {
    local: watch::Sender<Arc<LocalServices>>,
    remote: watch::Sender<Arc<Remote>>,
}

fn streams(world: &World) -> (Slots, Streams) {
    let (local_slot, local) = watch::channel(world.inputs.local.clone());
    let (remote_slot, remote) = watch::channel(Arc::new(world.inputs.remote.released()));
    let streams = Streams {
        topology: watch::channel(topology()).1,
        local,
        remote,
        policy: watch::channel(Some(Arc::new(PolicySet::default()))).1,
        demand: watch::channel(Arc::<Demand>::default()).1,
    };
    (Slots { local: local_slot, remote: remote_slot }, streams)
}

async fn until(answer: &mut Subscriber, holds: impl Fn(&Served) -> bool) {
    while !holds(&answer.latest()) {
        answer.next().await;
    }
}

#[tokio::test(start_paused = true)]
async fn changes_reach_watchers_and_plans_outlive_the_process() {
    let mut world = World::new();
    world.local("a.shop", &[("e1", &["10.0.0.1:80"])]);
    let disk = Arc::new(MemoryDisk::default());
    let (slots, inputs) = streams(&world);
    let wall: Timestamp = "2026-11-23T12:00:00Z".parse().unwrap();
    let catalog = LiveCatalog::new(cluster("east-a"), &inputs, disk.clone(), move || wall);
    let end = CancellationToken::new();
    let running = tokio::spawn(catalog.clone().run(inputs, Arc::new(TokioNet), end.clone()));

    let mut answer = catalog.subscribe(query("a.shop", "e1/east-a"));
    assert_eq!(shown(&answer.latest()), ["0 e1/east-a 100% 10.0.0.1:80"]);

    world.gossip("west-a", "a.shop", &[("w1", &["10.2.0.1:80"])]);
    slots.remote.send_replace(Arc::new(world.inputs.remote.released()));
    let mut wanted = catalog.wanted();
    wanted.wait_for(|wanted| wanted.len() == 1).await.unwrap();

    world.remote("west-a", "a.shop", &[("w1", &["10.2.0.1:80"])]);
    slots.remote.send_replace(Arc::new(world.inputs.remote.released()));
    let has_two = |served: &Served| matches!(served, Served::Present(served) if served.endpoints.len() == 2);
    until(&mut answer, has_two).await;

    world.local("a.shop", &[("e1", &["10.0.0.1:80!"])]);
    slots.local.send_replace(world.inputs.local.clone());
    let moved = |served: &Served| shown(served)[0].starts_with("0 w1/west-a 100%");
    until(&mut answer, moved).await;

    let plan = present(&answer.borrow()).plan.to_plan();
    end.cancel();
    running.await.unwrap();
    let remembered = memory::load_plans(disk.as_ref()).unwrap();
    assert_eq!(remembered.into_values().map(|it| it.paced.paced().plan).collect::<Vec<_>>(), [plan]);
}

#[tokio::test(start_paused = true)]
async fn a_remote_change_that_is_undone_before_the_next_turn_leaves_no_trace() {
    let mut world = World::new();
    world.remote("west-a", "a.shop", &[("w1", &["10.2.0.1:80"])]);
    let ((_slots, Streams { topology, local, demand, .. }), lasting) = (streams(&world), world.inputs.remote.clone());
    let ((slot, remote), policy) = (watch::channel(lasting.clone()), watch::channel(world.inputs.policy.clone()).1);
    let inputs = model::Streams { topology, full_topology: None, local, remote, policy, demand };
    let catalog =
        LiveCatalog::open(cluster("east-a"), &inputs, Arc::new(MemoryDisk::default()), || Timestamp::UNIX_EPOCH);
    let (local, remote) = (inputs.local.clone().into(), inputs.remote.clone().into());
    let _running =
        tokio::spawn(catalog.clone().follow(inputs, local, remote, Arc::new(TokioNet), CancellationToken::new()));
    tokio::time::sleep(super::seconds(1)).await;

    world.remote("west-a", "a.shop", &[("w1", &["10.2.0.2:80"])]);
    slot.send_replace(world.inputs.remote.clone());
    let answer = catalog.subscribe(query("a.shop", "e1/east-a"));
    slot.send_replace(lasting);
    tokio::time::sleep(super::seconds(1)).await;
    assert_eq!(shown(&answer.borrow()), ["0 w1/west-a 100% 10.2.0.1:80"]);
    assert_eq!(catalog.reconciliation_repairs(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_change_that_is_never_announced_is_served_within_a_minute_and_counted() {
    let mut world = World::new();
    world.local("a.shop", &[("e1", &["10.0.0.1:80"])]);
    let ((slots, inputs), disk) = (streams(&world), Arc::new(MemoryDisk::default()));
    let catalog = LiveCatalog::new(cluster("east-a"), &inputs, disk, || Timestamp::UNIX_EPOCH);
    let _running = tokio::spawn(catalog.clone().run(inputs, Arc::new(TokioNet), CancellationToken::new()));
    let answer = catalog.subscribe(query("a.shop", "e1/east-a"));
    tokio::time::sleep(super::seconds(60)).await;
    assert_eq!(catalog.reconciliation_repairs(), 0);

    world.local("a.shop", &[("e1", &["10.0.0.2:80"])]);
    slots.local.send_if_modified(|local| {
        *local = world.inputs.local.clone();
        false
    });
    tokio::time::sleep(super::seconds(60)).await;
    assert_eq!(shown(&answer.borrow()), ["0 e1/east-a 100% 10.0.0.2:80"]);
    assert_eq!(catalog.reconciliation_repairs(), 1);
}

#[test]
fn an_unreadable_record_is_reported() {
    for record in [&b"{"[..], b"{\"format\": 9, \"plans\": 7}", b"{\"format\": 1}", b"\xff"] {
        let disk = MemoryDisk::default();
        disk.write("plans", record).unwrap();
        let error = memory::load_plans(&disk).unwrap_err().to_string();
        assert!(error.contains("traffic shifts in progress are not resumed"), "{error}");
        disk.write("services", record).unwrap();
        let error = memory::load_services(&disk).unwrap_err().to_string();
        assert!(error.contains("`services`") && error.contains("until the source has synced"), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn after_a_restart_the_own_services_are_served_as_they_were_until_the_source_has_been_read() {
    let wall: Timestamp = "2026-11-23T12:00:00Z".parse().unwrap();
    let disk = Arc::new(MemoryDisk::default());
    let mut world = World::new();
    world.remote("west-a", "a.shop", &[("w1", &["10.2.0.1:80"])]);
    world.local("a.shop", &[("e1", &["10.0.0.1:80", "10.0.0.2:80", "10.0.0.3:80", "10.0.0.4:80!"])]);
    let local = world.inputs.local.clone();
    let start = |world: &World| {
        let (slots, inputs) = streams(world);
        let catalog = LiveCatalog::new(cluster("east-a"), &inputs, disk.clone(), move || wall);
        let end = CancellationToken::new();
        let running = tokio::spawn(catalog.clone().run(inputs, Arc::new(TokioNet), end.clone()));
        (slots, catalog, async move {
            end.cancel();
            running.await.unwrap();
        })
    };
    let (_slots, catalog, end) = start(&world);
    assert_eq!(catalog.remembered_from(), None);
    end.await;

    // The API server is unreachable: the source is empty, and the other clusters' state comes from disk.
    world.inputs.local = Arc::default();
    let (slots, catalog, end) = start(&world);
    assert_eq!(catalog.remembered_from(), Some(wall));
    let mut answer = catalog.subscribe(query("a.shop", "e1/east-a"));
    let served = ["0 e1/east-a 100% 10.0.0.1:80 10.0.0.2:80 10.0.0.3:80 10.0.0.4:80!", "1 w1/west-a 0% 10.2.0.1:80"];
    assert_eq!(shown(&answer.latest()), served);
    // Stopping before the source has synced must not erase the stored services.
    end.await;
    drop(slots);
    let (slots, catalog, end) = start(&world);
    let mut answer = catalog.subscribe(query("a.shop", "e1/east-a"));
    assert_eq!(shown(&answer.latest()), served);
    slots.local.send_replace(local);
    while catalog.remembered_from().is_some() {
        tokio::task::yield_now().await;
    }
    assert!(!answer.has_changed(), "it is as it was");
    slots.local.send_replace(Arc::new(LocalServices { synced: true, services: Default::default() }));
    until(&mut answer, |served| shown(served) == ["0 w1/west-a 100% 10.2.0.1:80"]).await;
    end.await;
}

#[tokio::test(start_paused = true)]
async fn the_path_health_mode_does_not_appear_as_outlier_detection() {
    let mut world = World::new();
    world.local("a.shop", &[("e1", &["10.0.0.1:80"])]);
    let (slots, inputs) = streams(&world);
    let catalog = LiveCatalog::new(cluster("east-a"), &inputs, Arc::new(MemoryDisk::default()), Timestamp::now);
    catalog.set_controls(Controls { defaults: ModeDefaults::new(Mode::Off, Mode::Off), ..Controls::default() });
    let _running = tokio::spawn(catalog.clone().run(inputs, Arc::new(TokioNet), CancellationToken::new()));

    let mut released = catalog.watch(query("a.shop", "e1/east-a"));
    let served::Served::Present(service) = released.borrow_and_update().clone() else { panic!("it exists") };
    assert_eq!(service.policy.outlier_detection, None);
    let answer = catalog.answers(query("a.shop", "e1/east-a")).latest();
    assert_eq!(present(&answer).policy.modes.degraded, Mode::Off);

    // The released receiver alone keeps the subscription alive.
    tokio::time::sleep(std::time::Duration::from_secs(300)).await;
    world.local("a.shop", &[("e1", &["10.0.0.2:80"])]);
    slots.local.send_replace(world.inputs.local.clone());
    released.changed().await.unwrap();
    assert_eq!(shown(&released.borrow().to_model()), ["0 e1/east-a 100% 10.0.0.2:80"]);
}

#[tokio::test(start_paused = true)]
async fn equal_plans_and_lists_are_kept_once_and_still_change_apart() {
    let mut world = World::new();
    for (name, here, there) in [("a.shop", "10.0.0.1:80", "10.2.0.1:80"), ("b.shop", "10.0.0.2:80", "10.2.0.2:80")] {
        world.local(name, &[("e1", &[here])]);
        world.remote("west-a", name, &[("w1", &[there])]);
    }
    let (slots, inputs) = streams(&world);
    let catalog = LiveCatalog::new(cluster("east-a"), &inputs, Arc::new(MemoryDisk::default()), Timestamp::now);
    let _running = tokio::spawn(catalog.clone().run(inputs, Arc::new(TokioNet), CancellationToken::new()));
    let queries = ["a.shop", "b.shop"].map(|name| query(name, "e1/east-a"));
    let answers = queries.clone().map(|query| catalog.subscribe(query));
    let [a, b] = answers.each_ref().map(|answer| present(&answer.borrow()));
    assert!(std::ptr::eq(&*a.plan, &*b.plan));
    let local = world.inputs.local.services.values().flat_map(|service| service.endpoints.values());
    let lists = local.chain(world.inputs.remote.lists.values().map(|list| &list.endpoints));
    let is_served = |list: &&Vec<_>| a.endpoints.values().any(|served| std::ptr::eq(&**served, *list));
    assert_eq!(lists.flat_map(|zones| zones.values()).filter(is_served).count(), 2);

    world.remote("west-a", "b.shop", &[("w1", &["10.2.0.2:80", "10.2.0.3:80"])]);
    slots.remote.send_replace(Arc::new(world.inputs.remote.released()));
    tokio::time::sleep(super::seconds(1)).await;
    assert_eq!(catalog.inputs().remote.lists, world.inputs.remote.lists);
    for (query, standbys) in queries.into_iter().zip([1, 2]) {
        let served::Served::Present(served) = catalog.watch(query.clone()).borrow().clone() else {
            panic!("{query:?}")
        };
        assert_eq!((&served.plan.service, served.plan.priorities[1][0].ready), (&query.service, standbys));
        assert_eq!(catalog.explain(&query).unwrap().plan, served.plan);
    }
}
