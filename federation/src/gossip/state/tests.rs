//! Gossiped state converges under any reordering, duplication or repaired loss.

use std::sync::Arc;

use portolan_topology::names::ZoneName;
use portolan_topology::service::{Endpoint, Export, Health, LocalService, LocalServices, Port};
use proptest::prelude::*;
use prost::Message;

use super::*;
use crate::exchange::Exchange;
use crate::gossip::publish::{Outgoing, Publisher};
use crate::model::Local;

/// A cluster with some of the services `s0` to `s3`, each with so many endpoints in zone `z` (0: listed without any).
fn local(counts: &[Option<u8>]) -> Local {
    let services = counts.iter().enumerate().filter_map(|(n, count)| {
        let count = (*count)?;
        let id = ServiceId::new(format!("s{n}"), "shop").unwrap();
        let endpoint = |n: u8| Endpoint {
            address: ([10, 0, 0, n], 80).into(),
            weight: 1.try_into().unwrap(),
            health: Health::Ready,
            shard: None,
        };
        let zones = (count > 0).then(|| (ZoneName::new("z").ok(), (0..count).map(endpoint).collect()));
        let service = LocalService {
            id: id.clone(),
            ports: vec![Port { number: 80, name: None }],
            endpoints: [(80, zones.into_iter().collect())].into(),
            capacity: None,
            warmup: None,
        };
        Some((id, Arc::new(service)))
    });
    let services = LocalServices { synced: true, services: services.collect() };
    Local { services: Arc::new(services), topology_hash: 7, ..Local::default() }
}

/// The values that a publisher emits for `history`: a list of epochs, each with a sequence of states.
fn published(history: &[Vec<Vec<Option<u8>>>]) -> Vec<Incoming> {
    let mut all = Vec::new();
    for (epoch, states) in history.iter().enumerate() {
        let publisher = proto::Publisher { epoch: epoch as u64 + 1, incarnation: 100 + epoch as u64 };
        let mut publisher = Publisher::new(publisher);
        for state in states {
            all.extend(publish(&mut publisher, state).into_iter().map(incoming));
        }
    }
    all
}

/// Publishes [`local`], and a record for each of its services.
fn publish(publisher: &mut Publisher, counts: &[Option<u8>]) -> Vec<Outgoing> {
    let entries = counts.iter().enumerate().filter_map(|(n, count)| Some((format!("s{n}"), vec![(*count)?].into())));
    let exchange = Exchange::new("node".parse().unwrap());
    exchange.gossip("topic", entries.collect());
    publisher.records = Some(exchange.own_records());
    publisher.update(&local(counts))
}

fn incoming(Outgoing { key, value }: Outgoing) -> Incoming {
    let raw = value.encode_to_vec().into();
    Incoming { key, value, raw }
}

fn merged(values: impl IntoIterator<Item = Incoming>) -> GossipState {
    let mut state = GossipState::default();
    for value in values {
        state.apply(value);
    }
    state
}

/// The values that gossip would still hold for the last epoch: the newest of each key.
fn newest_state(values: &[Incoming]) -> Vec<Incoming> {
    let epoch = values.iter().map(|value| version(&value.value).epoch).max();
    let mut newest = BTreeMap::new();
    for value in values.iter().filter(|value| Some(version(&value.value).epoch) == epoch) {
        newest.insert(value.key.clone(), value.clone());
    }
    newest.into_values().collect()
}

fn held(state: &GossipState) -> BTreeMap<Key, Body> {
    let keys = state.raw().map(|(key, _)| key);
    keys.filter_map(|key| Some((key.clone(), state.get(&key)?))).collect()
}

fn histories() -> impl Strategy<Value = Vec<Vec<Vec<Option<u8>>>>> {
    let state = prop::collection::vec(prop::option::of(0u8..3), 4);
    prop::collection::vec(prop::collection::vec(state, 1..5), 1..4)
}

proptest! {
    #[test]
    fn any_order_with_repetitions_converges(
        (history, order) in histories().prop_flat_map(|history| {
            let values = published(&history);
            let twice: Vec<_> = values.iter().chain(&values).cloned().collect();
            (Just(history), Just(twice).prop_shuffle())
        })
    ) {
        let state = merged(order);
        let last = history.last().and_then(|states| states.last()).unwrap();
        prop_assert!(state.agrees() && state.complete());
        let mut fresh = Publisher::new(proto::Publisher { epoch: 1, incarnation: 1 });
        let expected: BTreeMap<_, _> = publish(&mut fresh, last)
            .into_iter()
            .filter(|outgoing| outgoing.key != Key::Inventory)
            .map(|outgoing| (outgoing.key, outgoing.value.body.unwrap()))
            .collect();
        prop_assert_eq!(held(&state), expected);
    }

    #[test]
    fn reconciling_with_the_full_state_repairs_any_loss(
        (values, kept) in histories().prop_flat_map(|history| {
            let values = published(&history);
            let kept = prop::collection::vec(prop::bool::weighted(0.6), values.len());
            (Just(values), kept)
        })
    ) {
        let got = values.iter().zip(&kept).filter(|(_, kept)| **kept).map(|(value, _)| value.clone());
        let mut state = merged(got);
        state.reconcile(newest_state(&values));
        prop_assert!(state.agrees() && state.complete());
        prop_assert_eq!(held(&state), held(&merged(values)));
    }

    /// Release 0.1.0 drops records, and so passes none to the replicas that follow it or start on its disk.
    #[test]
    fn the_rest_is_complete_without_records_and_they_can_arrive_later(history in histories()) {
        let values = published(&history);
        let (records, rest): (Vec<_>, Vec<_>) = values.iter().cloned().partition(|value| value.key.is_record());
        let mut state = merged(rest);
        prop_assert!(state.agrees() && state.complete());
        for record in newest_state(&records) {
            state.apply(record);
        }
        prop_assert!(state.records_agree());
        prop_assert_eq!(held(&state), held(&merged(values)));
    }

    #[test]
    fn records_that_a_whole_state_lacked_are_accepted_again(history in histories()) {
        let values = newest_state(&published(&history));
        let (records, rest): (Vec<_>, Vec<_>) = values.iter().cloned().partition(|value| value.key.is_record());
        let mut state = merged(published(&history));
        state.reconcile(rest);
        prop_assert_eq!(state.records().count(), 0);
        for record in records {
            state.apply(record);
        }
        prop_assert_eq!(held(&state), held(&merged(values)));
    }

    #[test]
    fn an_older_value_never_replaces_a_newer_one(history in histories()) {
        let values = published(&history);
        let mut state = merged(values.clone());
        let before = state.clone();
        for value in values.into_iter().rev() {
            prop_assert!(!state.apply(value));
        }
        prop_assert_eq!(state, before);
    }

    #[test]
    fn the_disk_gives_back_the_same(history in histories(), seen in 0usize..60) {
        let state = merged(published(&history).into_iter().take(seen));
        let back = merged(state.raw().map(|(key, raw)| Incoming {
            key: key.clone(),
            value: proto::Value::decode(raw).unwrap(),
            raw: Bytes::copy_from_slice(raw),
        }));
        prop_assert_eq!(held(&back), held(&state));
        prop_assert_eq!(back.agrees(), state.agrees());
    }
}

#[test]
fn an_older_epochs_values_remain_until_the_newer_ones_are_complete() {
    let values = published(&[vec![vec![Some(2), Some(1)]], vec![vec![Some(2)]]]);
    let (older, newer): (Vec<_>, Vec<_>) = values.into_iter().partition(|value| version(&value.value).epoch == 1);
    let mut state = merged(older);
    let s1 = ServiceId::new("s1", "shop").unwrap();
    let mut newer = newer.into_iter().peekable();
    while let Some(value) = newer.next() {
        assert!(state.stamp(&s1).is_some(), "s1 went before the newer inventory was complete");
        state.apply(value);
        assert_eq!(state.complete(), newer.peek().is_none());
    }
    assert_eq!(state.stamp(&s1), None);
}

#[test]
fn a_second_publisher_of_the_same_epoch_is_not_heard() {
    let value = |incarnation, count| {
        let publisher = proto::Publisher { epoch: 5, incarnation };
        Publisher::new(publisher).update(&local(&[Some(count)])).into_iter().map(incoming)
    };
    let mut state = merged(value(1, 2));
    let before = state.clone();
    for value in value(2, 3) {
        assert!(!state.apply(value));
    }
    assert_eq!(state, before);
}

#[test]
fn an_unsynced_source_publishes_no_inventory_and_takes_nothing_back() {
    let mut publisher = Publisher::new(proto::Publisher { epoch: 1, incarnation: 1 });
    let unsynced = Local { services: Arc::default(), ..local(&[]) };
    let keys = |outgoing: Vec<Outgoing>| outgoing.into_iter().map(|outgoing| outgoing.key).collect::<Vec<_>>();
    assert_eq!(keys(publisher.update(&unsynced)), [Key::About]);
    assert_eq!(publisher.update(&local(&[Some(1)])).last().unwrap().key, Key::Inventory);
    assert!(publisher.update(&unsynced).is_empty());
    assert!(publisher.update(&local(&[Some(1)])).is_empty(), "steady state gossips nothing");

    let mut empty = Publisher::new(proto::Publisher { epoch: 2, incarnation: 1 });
    empty.update(&unsynced);
    assert_eq!(keys(empty.update(&local(&[]))), [Key::Inventory], "that there is nothing is news");
    assert!(empty.update(&local(&[])).is_empty());
}

#[test]
fn exports_and_demand_are_published_though_the_service_is_unchanged() {
    let mut publisher = Publisher::new(proto::Publisher { epoch: 1, incarnation: 1 });
    let plain = local(&[Some(1)]);
    publisher.update(&plain);
    let id = ServiceId::new("s0", "shop").unwrap();
    let export = Export { since: 1, headless: false, affinity: None, ports: vec![] };
    let more = Local {
        exports: Arc::new([(id.clone(), export)].into()),
        demand: [((id.clone(), None), 5.0)].into(),
        ..plain.clone()
    };
    for state in [&more, &plain] {
        let keys: Vec<_> = publisher.update(state).into_iter().map(|outgoing| outgoing.key).collect();
        assert_eq!(keys, [Key::Ports(id.clone()), Key::Demand(id.clone(), None), Key::Inventory]);
    }
}

#[test]
fn both_ends_stamp_a_service_alike() {
    let mut publisher = Publisher::new(proto::Publisher { epoch: 3, incarnation: 1 });
    let mut state = GossipState::default();
    for ready in [[Some(2), Some(1)], [Some(2), Some(2)], [Some(1), None]] {
        let local = local(&ready);
        for outgoing in publisher.update(&local) {
            state.apply(incoming(outgoing));
        }
        let published = publisher.published(&local);
        for n in 0..2 {
            let service = ServiceId::new(format!("s{n}"), "shop").unwrap();
            assert_eq!(
                state.stamp(&service).unwrap_or(ServiceStamp { version: Version { epoch: 3, sequence: 0 }, count: 0 }),
                published.stamp(&service)
            );
        }
    }
}
