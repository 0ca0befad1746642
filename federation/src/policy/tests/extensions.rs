//! The extension of a TrafficPolicy is stored and replicated with it.

use portolan_topology::policy::Extended;
use portolan_topology::policy::document::parse_extended;

use super::super::record;
use super::*;

const KEY: &str = "TrafficPolicy/shop/p";

fn policy(spec: &str) -> Extended<Command> {
    let text = format!(
        "{{apiVersion: portolan.dev/v1alpha1, kind: TrafficPolicy, metadata: {{name: p, namespace: shop}}, \
         spec: {{targetRefs: [{{kind: Namespace, name: shop}}], {spec}}}}}"
    );
    let objects = parse_extended("test", &text, None).unwrap();
    objects.map(|objects| Command { change: PolicyChange::Apply(objects), ..command("unused", 1) })
}

/// Reads a record that 0.1.1 wrote.
fn read(command: &Extended<Command>) -> model::Command {
    record::decode(&record::encode(command).unwrap()).unwrap()
}

#[test]
fn a_change_of_the_extension_alone_is_a_change() {
    let delete = Command { change: PolicyChange::Delete(vec![KEY.to_owned()]), ..command("unused", 1) };
    let (mut machine, mut copy) = (Machine::default(), Machine::default());
    for (revision, command, changes) in [
        (1, policy(""), true),
        (2, policy("pathHealth: Off"), true),
        (3, policy("pathHealth: Off"), false),
        (4, policy("capacityEstimate: Observe"), true),
        (5, policy(""), true),
        (6, policy("pathHealth: Observe"), true),
        (7, delete.into(), true),
    ] {
        assert_eq!(machine.execute(revision, &read(&command)) == Outcome::Applied { revision }, changes, "{revision}");
        assert_eq!(machine.extended_set().extensions, command.extensions, "{revision}");
        assert_eq!(machine.extended_history().next_back().unwrap().extensions, command.extensions, "{revision}");
        copy.update(record::decode(&record::encode(&machine.since(copy.set().revision)).unwrap()).unwrap());
        assert_eq!(copy, machine, "{revision}");
    }
}

#[test]
fn records_are_compatible_with_the_first_release() {
    let (plain, extended) = (policy("capacity: {requestsPerSecond: 5}"), policy("timeout: 1s, pathHealth: Off"));
    assert_eq!(record::encode(&plain).unwrap(), record::encode(&plain.base).unwrap());
    assert_eq!(record::decode::<Extended<Command>>(&record::encode(&plain.base).unwrap()).unwrap(), plain);
    assert_eq!(record::decode::<Command>(&record::encode(&extended).unwrap()).unwrap(), extended.base);
}

#[test]
fn records_have_the_bytes_that_the_second_release_writes() {
    let mut verified = policy("timeout: 1s, pathHealth: Off, capacityEstimate: Observe");
    verified.verified.get_or_insert_default().token = Some("ci".to_owned());
    for command in [policy("capacity: {requestsPerSecond: 5}"), verified] {
        assert_eq!(record::encode(&read(&command)).unwrap(), record::encode(&command).unwrap());
        let mut machine = Machine::default();
        machine.execute(1, &read(&command));
        let (set, history) = (machine.extended_set(), Vec::from_iter(machine.extended_history()));
        let parts = [serde_json::to_string(set), serde_json::to_string(&history)].map(Result::unwrap);
        assert_eq!(
            serde_json::to_string(&machine).unwrap(),
            format!(r#"{{"set":{},"history":{}}}"#, parts[0], parts[1])
        );
        assert_eq!(Machine::from_extended_parts(set.clone(), history.into_iter().cloned().collect()), machine);
    }
}

#[tokio::test(start_paused = true)]
async fn an_object_that_is_read_and_written_back_keeps_its_extension() {
    let (_group, nodes, leader) = three().await;
    let (access, original) = (Policy::Seat(nodes[leader].clone()), policy("pathHealth: Off"));
    let extended = access.extended_set();
    access.write_extended(original.clone()).await.unwrap();

    let mut object = access.set().borrow().objects[KEY].object.clone();
    let write = |object| Command { change: PolicyChange::Apply(vec![object]), ..command("unused", 1) };
    assert!(matches!(access.write(write(object.clone())).await, Ok(Outcome::Unchanged { .. })));
    let PolicyObject::TrafficPolicy(traffic) = &mut object else { panic!("it is a TrafficPolicy") };
    traffic.spec.timeout = Some(Duration::from_secs(3));
    access.write(write(object.clone())).await.unwrap();
    assert_eq!(extended.borrow().objects[KEY].object, object);
    assert_eq!(extended.borrow().extensions, original.extensions);

    access.write_extended(write(object).into()).await.unwrap();
    assert!(extended.borrow().extensions.is_empty());
}

#[tokio::test(start_paused = true)]
async fn an_extension_survives_replication_a_snapshot_and_a_restart() {
    let (mut group, mut nodes, leader) = three().await;
    let (follower, behind) = ((leader + 1) % 3, (leader + 2) % 3);
    group.crash(NAMES[behind]).await;
    let command = policy("pathHealth: Observe, capacityEstimate: Off");
    Policy::Seat(nodes[follower].clone()).write_extended(command.clone()).await.unwrap();
    compact(&nodes[leader]).await;
    nodes[behind] = group.start(NAMES[behind]).await;
    has(&nodes[behind], KEY).await;
    for at in [leader, follower] {
        group.crash(NAMES[at]).await;
        nodes[at] = group.start(NAMES[at]).await;
    }
    for node in &nodes {
        has(node, KEY).await;
        assert_eq!(Policy::Seat(node.clone()).extended_set().borrow().extensions, command.extensions);
    }
}
