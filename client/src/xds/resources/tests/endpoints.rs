//! Tests of ClusterLoadAssignment decoding and validation: localities, priorities and health.

use super::*;

fn one_zone(change: impl FnOnce(&mut LocalityLbEndpoints)) -> Any {
    let mut zone = zone(0, "a", 1, &["10.0.0.1:80"]);
    change(&mut zone);
    assignment_of("s", vec![zone])
}

fn one_endpoint(change: impl FnOnce(&mut LbEndpoint)) -> Any {
    one_zone(|zone| change(&mut zone.lb_endpoints[0]))
}

fn priorities(any: &Any) -> Vec<Vec<crate::xds::model::LocalityEndpoints>> {
    match content(Kind::ClusterLoadAssignment, any) {
        Ok(Decoded::ClusterLoadAssignment(endpoints)) => endpoints.priorities.clone(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn endpoints_come_by_priority_and_locality() {
    let any = assignment_of(
        "s",
        vec![zone(1, "b", 2, &["10.0.0.2:80"]), zone(0, "a", 7, &["::1:80"]), zone(0, "c", 0, &["10.0.0.2:80"])],
    );
    let read = priorities(&any);
    assert_eq!(read.len(), 2);
    assert_eq!(read[0].len(), 1, "a locality without weight is passed over");
    assert_eq!((&*read[0][0].locality.zone, read[0][0].weight), ("a", 7));
    assert_eq!(read[0][0].endpoints[0].address, "[::1]:80".parse().unwrap());
    assert_eq!(&*read[1][0].locality.zone, "b");
    assert!(priorities(&assignment_of("s", vec![])).is_empty());
}

#[test]
fn a_priority_is_overprovisioned_as_the_assignment_says() {
    let read = |factor: Option<u32>| {
        let policy = cluster_load_assignment::Policy {
            overprovisioning_factor: factor.map(|value| UInt32Value { value }),
            ..cluster_load_assignment::Policy::default()
        };
        let assignment = ClusterLoadAssignment {
            cluster_name: "s".to_owned(),
            endpoints: vec![zone(0, "a", 1, &["10.0.0.1:80"])],
            policy: Some(policy),
            ..ClusterLoadAssignment::default()
        };
        content(Kind::ClusterLoadAssignment, &pack(Kind::ClusterLoadAssignment, &assignment))
    };
    for (factor, percent) in [(None, 140), (Some(100), 100), (Some(100_000), 100_000)] {
        let Ok(Decoded::ClusterLoadAssignment(endpoints)) = read(factor) else { panic!("{factor:?}") };
        assert_eq!(endpoints.overprovisioning, percent);
    }
    assert!(read(Some(0)).is_err());
}

#[test]
fn health_decides_who_takes_requests() {
    for (status, health) in [
        (HealthStatus::Unknown, EndpointHealth::Healthy),
        (HealthStatus::Healthy, EndpointHealth::Healthy),
        (HealthStatus::Draining, EndpointHealth::Draining),
        (HealthStatus::Unhealthy, EndpointHealth::Unhealthy),
        (HealthStatus::Timeout, EndpointHealth::Unhealthy),
        (HealthStatus::Degraded, EndpointHealth::Unhealthy),
    ] {
        let read = priorities(&one_endpoint(|endpoint| endpoint.health_status = status.into()));
        assert_eq!(read[0][0].endpoints[0].health, health);
    }
    let unheard_of = priorities(&one_endpoint(|endpoint| endpoint.health_status = 99));
    assert_eq!(unheard_of[0][0].endpoints[0].health, EndpointHealth::Unhealthy);
}

#[test]
fn an_assignment_that_c_core_nacks_is_nacked() {
    let assert_nacked = |any: &Any, expected: &str| assert_nacked(Kind::ClusterLoadAssignment, any, expected);
    assert_nacked(&assignment_of("s", vec![zone(1, "a", 1, &["10.0.0.1:80"])]), "priority 0 is empty");
    assert_nacked(&assignment_of("s", vec![zone(0, "a", 1, &[]), zone(2, "b", 1, &[])]), "priority 1 is empty");
    assert_nacked(&assignment_of("s", vec![zone(0, "a", 0, &[]), zone(1, "b", 1, &[])]), "priority 0 is empty");
    assert_nacked(&one_zone(|zone| zone.locality = None), "endpoints[0].locality error:must be set");
    let twice = vec![zone(0, "a", 1, &["10.0.0.1:80"]), zone(1, "b", 1, &["10.0.0.1:80"])];
    assert_nacked(&assignment_of("s", twice), "duplicate endpoint address 10.0.0.1:80");
    assert_nacked(
        &assignment_of("s", vec![zone(0, "a", 1, &[]), zone(0, "a", 1, &[])]),
        "duplicate locality us/a/one in priority 0",
    );
    assert_nacked(&assignment_of("s", vec![zone(0, "a", u32::MAX, &[]), zone(0, "b", 1, &[])]), "exceeds uint32 max");
    assert_nacked(&one_zone(|zone| zone.lb_endpoints = vec![endpoint("shop.local:80")]), "host names are not resolved");
    assert_nacked(
        &one_zone(|zone| zone.lb_endpoints = vec![endpoint("10.0.0.1:70000")]),
        "must be between 1 and 65535",
    );
    assert_nacked(
        &one_endpoint(|endpoint| endpoint.load_balancing_weight = Some(UInt32Value { value: 0 })),
        "load_balancing_weight error:must be greater",
    );
    assert_nacked(
        &one_endpoint(|endpoint| endpoint.host_identifier = Some(HostIdentifier::EndpointName("e".to_owned()))),
        "endpoint error:must be set",
    );
    let heavy = |endpoint: &mut LbEndpoint| endpoint.load_balancing_weight = Some(UInt32Value { value: u32::MAX });
    let sum = one_zone(|zone| {
        zone.lb_endpoints.push(endpoint("10.0.0.2:80"));
        zone.lb_endpoints.iter_mut().for_each(heavy);
    });
    assert_nacked(&sum, "sum of endpoint weights exceeds");

    let drops = |category, of| dropping("s", &[], category, of);
    assert_nacked(&drops("", Some((5, 0))), "policy.drop_overloads[0].category error:must not be empty");
    assert_nacked(&drops("lb", None), "policy.drop_overloads[0].drop_percentage error:must be set");
    assert_nacked(&drops("lb", Some((5, 3))), "drop_percentage.denominator error:is not known");
}

#[test]
fn what_is_to_be_dropped_is_given_in_parts_of_a_million() {
    for (of, per_million) in [
        ((5, 0), Some(50_000)),
        ((5, 1), Some(500)),
        ((5, 2), Some(5)),
        ((101, 0), Some(1_000_000)),
        ((u32::MAX, 0), Some(1_000_000)),
        ((0, 0), None),
    ] {
        let read = content(Kind::ClusterLoadAssignment, &dropping("s", &[], "lb", Some(of)));
        let Ok(Decoded::ClusterLoadAssignment(endpoints)) = read else { panic!("{read:?}") };
        assert_eq!(endpoints.drops.first().map(|drop| drop.per_million), per_million);
        assert!(endpoints.drops.iter().all(|drop| &*drop.category == "lb"));
    }
}
