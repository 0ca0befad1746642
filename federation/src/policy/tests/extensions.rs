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
        assert_eq!(machine.apply_extended(revision, &command) == Outcome::Applied { revision }, changes, "{revision}");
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
