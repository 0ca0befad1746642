//! Tests of the evaluation of synthetic runs.

use std::time::Duration;

use super::*;
use crate::fixtures::{self, ms, scenario};

fn outcome_of(expectation: &str, observed: &Observed) -> Outcome {
    let scenario = scenario(&[expectation]);
    judge(&scenario, observed).remove(0)
}

#[test]
fn the_run_made_by_hand_holds_what_region_loss_wants() {
    let scenario = scenario(&[
        "{name: in-zone, from: 2s, until: 10s, inZoneSharePercent: {min: 99}}",
        "{name: split, from: 12s, until: 25s, clientsIn: $lost, regionShares: topology, tolerancePoints: 3}",
        "{name: moved, after: kill, movedWithin: 1s}",
        "{name: failed, failed: {maxInFlightAtKill: true}}",
        "{name: ramp, after: restart, rampsBackOver: {min: 5s}}",
    ]);
    let outcomes = judge(&scenario, &fixtures::region_loss());
    let lines: Vec<String> = outcomes
        .iter()
        .map(|outcome| format!("{} {}: {} / {}", outcome.held, outcome.name, outcome.measured, outcome.wanted))
        .collect();
    insta::assert_snapshot!(lines.join("\n"));
}

#[test]
fn each_expectation_fails_on_a_run_that_breaks_it() {
    let good = fixtures::region_loss();
    let mut leaves_zone = good.clone();
    // A tenth of the calls before the kill leave their zone.
    for call in leaves_zone.record.calls.iter_mut().filter(|call| call.start < ms(10_000)).step_by(10) {
        call.backend = leaves_zone.record.backends.iter().position(|b| b.locality.region.as_str() == "eu-west").map(id);
    }
    let mut fails = good.clone();
    for call in fails.record.calls.iter_mut().filter(|call| call.start > ms(12_000)).take(50) {
        call.ok = false;
    }
    let mut jumps = good.clone();
    for call in jumps.record.calls.iter_mut().filter(|call| call.start >= ms(25_000)) {
        call.backend = Some(call.client.0).map(|client| id(usize::from(client)));
    }
    for (expectation, broken) in [
        ("{name: in-zone, from: 2s, until: 10s, inZoneSharePercent: {min: 99}}", &leaves_zone),
        ("{name: split, from: 30s, until: 50s, clientsIn: $lost, regionShares: topology}", &good),
        ("{name: split, from: 12s, until: 25s, clientsIn: $lost, regionShares: {us-west: 50, eu-west: 50}}", &good),
        ("{name: moved, after: kill, movedWithin: 400ms}", &good),
        ("{name: moved, after: kill, movedWithin: 1s}", &fails),
        ("{name: failed, failed: {maxInFlightAtKill: true}}", &fails),
        ("{name: failed, failed: {max: 0}}", &good),
        ("{name: ramp, after: restart, rampsBackOver: {min: 20s}}", &good),
        ("{name: ramp, after: restart, rampsBackOver: {min: 0s}}", &jumps),
    ] {
        let outcome = outcome_of(expectation, broken);
        assert!(!outcome.held, "{expectation}: {outcome:?}");
        assert!(!outcome.measured.is_empty() && !outcome.wanted.is_empty());
    }
}

fn id(index: usize) -> crate::measure::BackendId {
    crate::measure::BackendId(u16::try_from(index).unwrap())
}

#[test]
fn what_rests_on_too_few_calls_does_not_hold() {
    let mut few = fixtures::region_loss();
    few.record.calls.retain(|call| call.start < ms(2_100));
    for expectation in [
        "{name: a, from: 2s, until: 10s, inZoneSharePercent: {min: 99}}",
        "{name: b, after: kill, movedWithin: 1s}",
        "{name: c, from: 10s, failed: {max: 0}}",
        "{name: d, from: 20s, until: 30s, p99Within: {factor: 1.5, of: {from: 2s, until: 10s}}}",
        "{name: e, after: restart, maxOverMean: {service: checkout.shop, max: 1.15}}",
    ] {
        let outcome = outcome_of(expectation, &few);
        assert!(!outcome.held && outcome.measured.contains("too few to evaluate"), "{outcome:?}");
    }
}

#[test]
fn latency_is_compared_with_another_window() {
    let expectation = "{name: p99, from: 26s, until: 30s, p99Within: {factor: 1.5, of: {from: 2s, until: 10s}}}";
    let mut observed = fixtures::region_loss();
    assert_eq!(outcome_of(expectation, &observed).measured, "1.00× (5.0 ms against 5.0 ms)");
    for call in observed.record.calls.iter_mut().filter(|call| call.start >= ms(26_000)) {
        call.end += ms(3);
    }
    let slower = outcome_of(expectation, &observed);
    assert!(!slower.held && slower.measured.starts_with("1.60×"), "{slower:?}");
}

#[test]
fn latency_is_compared_with_the_other_clients_at_the_same_time() {
    let expectation = "{name: p99, after: restart, clientsIn: $lost, p99Within: {factor: 1.5}}";
    let delayed = |affected: fn(&crate::measure::Call) -> bool| {
        let mut observed = fixtures::region_loss();
        // A step never starts exactly on schedule.
        observed.steps[1].began += ms(7);
        for call in observed.record.calls.iter_mut().filter(|call| call.start >= ms(25_000) && affected(call)) {
            call.end += ms(5);
        }
        outcome_of(expectation, &observed)
    };
    let busy_machine = delayed(|_| true);
    assert!(busy_machine.held && busy_machine.measured == "1.00× (10.0 ms against 10.0 ms)", "{busy_machine:?}");
    let slower = delayed(|call| call.client.0 == 0);
    assert!(!slower.held && slower.measured == "2.00× (10.0 ms against 5.0 ms)", "{slower:?}");
    assert_eq!(slower.wanted, "at most 1.5× the p99 of the other clients");
}

#[test]
fn a_killed_process_is_gone_only_if_its_address_refuses_connections() {
    let expectation = "{name: gone, after: kill, processGone: true}";
    let mut observed = fixtures::region_loss();
    assert_eq!(outcome_of(expectation, &observed).measured, "no process was killed");
    let ended = |name: &str, by_kill, still_answers| Ended {
        step: 0,
        name: name.to_owned(),
        took: ms(3),
        by_kill,
        still_answers,
    };
    observed.ended = vec![ended("control plane use1-a", true, false)];
    assert_eq!(outcome_of(expectation, &observed).measured, "control plane use1-a exited after 3 ms");
    observed.ended.push(ended("control plane use1-b", true, true));
    let outcome = outcome_of(expectation, &observed);
    assert!(!outcome.held && outcome.measured == "not ended by the kill: control plane use1-b", "{outcome:?}");
    observed.ended[1] = ended("control plane use1-b", false, false);
    assert!(!outcome_of(expectation, &observed).held);
}

#[test]
fn writes_work_again_with_the_first_that_was_asked_for_after_the_step() {
    let expectation = "{name: writes, after: kill, writesWithin: 5s}";
    let write = |asked, acknowledged: Option<(u64, u64)>| Write {
        asked: ms(asked),
        acknowledged: acknowledged.map(|(at, revision)| (ms(at), revision)),
    };
    let mut observed = fixtures::region_loss();
    // The first write began before the kill, so it may have committed before it.
    observed.writes = vec![write(9_900, Some((10_100, 7))), write(10_200, None), write(13_000, Some((14_000, 8)))];
    let outcome = outcome_of(expectation, &observed);
    assert!(outcome.held && outcome.measured == "after 4 s", "{outcome:?}");
    observed.writes[2].acknowledged = None;
    assert!(!outcome_of(expectation, &observed).held);

    let history = "{name: history, historyKept: true}";
    observed.history = Some(vec![1, 7, 9]);
    assert_eq!(outcome_of(history, &observed).measured, "all 1");
    observed.history = Some(vec![1, 9]);
    assert_eq!(outcome_of(history, &observed).measured, "1 of 1 lost: r7");
    observed.history = None;
    assert!(!outcome_of(history, &observed).held);
}

#[test]
fn a_command_of_the_scenario_that_failed_fails_the_run() {
    let scenario = scenario(&["{name: failed, failed: {max: 300}}"]);
    let mut observed = fixtures::region_loss();
    assert!(judge(&scenario, &observed).iter().all(|outcome| outcome.held));
    observed.troubles.push(Trouble { what: "drain".to_owned(), message: "no leader".to_owned() });
    let outcomes = judge(&scenario, &observed);
    assert_eq!((outcomes.len(), outcomes[1].held, outcomes[1].measured.as_str()), (2, false, "no leader"));
}

#[test]
fn figures_read_well() {
    let texts: Vec<String> =
        [0, 210, 999, 1_000, 1_540, 90_000].map(|millis| spoken(Duration::from_millis(millis))).into();
    assert_eq!(texts, ["0 ms", "210 ms", "999 ms", "1 s", "1.5 s", "90 s"]);
    let shares = [("us-west", 0.701), ("eu-west", 0.299)].into_iter().collect();
    assert_eq!(percents(&shares), "us-west 70.1%, eu-west 29.9%");
    assert_eq!(percents::<String>(&Default::default()), "no traffic");
    let bounds: Vec<String> = [(99.0, 100.0), (0.0, 5.5), (53.0, 59.0), (0.0, 100.0)]
        .into_iter()
        .map(|(min, max)| bounds(min, max))
        .collect();
    assert_eq!(bounds, ["at least 99%", "at most 5.5%", "53% to 59%", "0% to 100%"]);
    assert_eq!(list(&["a".into(), "b".into(), "c".into()]), "a, b and c");
}

/// Each outcome as `name: held: measured`.
fn evaluated(fields: &str, observed: &Observations) -> Vec<String> {
    let outcomes = evaluate(&fixtures::experiment(fields).unwrap(), observed).outcomes;
    outcomes.iter().map(|outcome| format!("{}: {}: {}", outcome.name, outcome.held, outcome.measured)).collect()
}

#[test]
fn success_is_evaluated_for_each_kind_after_the_time_allowed() {
    // Envoy's calls fail from 10 s to 10.52 s.
    let observed = Observations { kinds: vec![Kind::Envoy], ..(&fixtures::region_loss()).into() };
    let expect = |goal: &str| {
        let fields = format!("expect: [{{name: e, from: 10s, until: 25s, perKind: true, successPercent: {goal}}}]");
        evaluated(&fields, &observed)
    };
    let rust = "e (rust): true: 100.00% of 2800 calls; recovered after 0 ms";
    let envoy = "e (envoy): true: 100.00% of 7000 calls; recovered after 518 ms";
    assert_eq!(expect("{min: 99, within: 1s}"), [rust, envoy]);
    assert_eq!(expect("{min: 99}")[1], "e (envoy): false: 96.53% of 7500 calls");
    assert_eq!(
        expect("{min: 80, within: 1s, fasterThan: 5ms}")[1],
        "e (envoy): false: 0.00% of 7000 calls; did not recover"
    );
}

#[test]
fn utilization_is_that_of_the_hottest_zone_and_its_remaining_backends() {
    let mut observed = fixtures::region_loss();
    let second = crate::measure::Backend { removed: Some(ms(40_000)), ..observed.record.backends[0].clone() };
    observed.record.backends.push(second);
    // 150 calls a second reach the first zone, which loses one of its two backends at 40 s.
    let arrival = |call: u64| crate::measure::Arrival { backend: crate::measure::BackendId(0), at: ms(call * 20 / 3) };
    let idle = Observations::from(&observed);
    let busy = Observations { arrivals: (0..7_500).map(arrival).collect(), ..idle.clone() };
    let expect = |goal: &str, observed: &Observations| {
        let fields = format!(
            "services: [{{name: checkout.shop, port: 1, backendsPerZone: 1, capacity: {{callsPerSecond: 100}}}}]
expect: [{{name: e, utilizationPercent: {{service: checkout.shop, max: 100, {goal}}}}}]"
        );
        evaluated(&fields, observed).remove(0)
    };
    assert!(expect("within: 0s", &busy).starts_with("e: true: 83.3% in us-east"));
    assert!(expect("over: 2s", &busy).starts_with("e: false: 150.0% in us-east"));
    assert!(expect("within: 40s", &busy).starts_with("e: false: 150.0% in us-east"));
    assert_eq!(expect("within: 0s", &idle), "e: false: only 0 calls, too few to evaluate");
}

#[test]
fn answers_are_counted_by_the_service_and_place_of_their_backend() {
    let mut observed = Observations::from(&fixtures::region_loss());
    observed.record.backends[1].service = "next.shop".parse().unwrap();
    let expect = |goal: &str, observed: &Observations| {
        let fields = format!(
            "services: [{{name: checkout.shop, port: 1, backendsPerZone: 1}}, {{name: next.shop, port: 1, backendsPerZone: 1}}]
expect: [{{name: e, from: 12s, until: 22s, clientsIn: $home, answeredPercent: {goal}}}]"
        );
        evaluated(&fields, observed).remove(0)
    };
    assert_eq!(expect("{by: next.shop, min: 70, max: 70}", &observed), "e: true: 70.00% of 5000 calls");
    assert_eq!(expect("{scope: {region: eu-west}, max: 0}", &observed), "e: false: 30.00% of 5000 calls");
    assert_eq!(expect("{by: next.shop, scope: {region: eu-west}, min: 1}", &observed), "e: false: 0.00% of 5000 calls");
    observed.record.calls.iter_mut().for_each(|call| call.ok = false);
    assert_eq!(expect("{by: next.shop, max: 0}", &observed), "e: false: only 0 calls, too few to evaluate");
}

#[test]
fn a_control_plane_must_answer_in_the_window_and_always_as_expected() {
    use serde_json::{Value, json};
    let expect = |check: &str, outputs: &[Result<Value, String>]| {
        let command: &[&str] =
            if check.starts_with("drained") { &["policy", "list", "-o", "json"] } else { &["status", "-o", "json"] };
        // One reading a second from 9 s, so the first is before the window.
        let reading = |(at, output): (u64, &Result<Value, String>)| {
            let (asked, answered) = (ms(at * 1_000), ms(at * 1_000 + 50));
            Reading { command, cluster: "use1".parse().unwrap(), asked, answered, output: output.clone() }
        };
        let observed = Observations { readings: (9..).zip(outputs).map(reading).collect(), ..Observations::default() };
        let steps = "steps: [{name: a, at: 1s, drain: {scope: $home}}]";
        evaluated(&format!("{steps}\nexpect: [{{name: e, from: 10s, {check}}}]"), &observed).remove(0)
    };
    let healthy = || Ok(json!({}));
    let outage = || Ok(json!({"problems": [{"kind": "no_endpoints", "message": "a.b is down"}]}));
    let problem = "problem: {kind: no_endpoints, mentions: a.b}";
    assert_eq!(expect(problem, &[healthy(), outage(), outage()]), "e: true: in all 2 answers");
    assert_eq!(expect(problem, &[outage(), outage(), healthy()]), "e: false: use1 at 11 s: no problems");
    assert_eq!(expect(problem, &[outage()]), "e: false: no answer from use1 in the window");
    for other in ["problem: {kind: no_endpoints, mentions: c.d}", "problem: {kind: other}", "noProblems: true"] {
        assert_eq!(expect(other, &[healthy(), outage()]), "e: false: use1 at 10 s: no_endpoints: a.b is down");
    }
    assert_eq!(expect("noProblems: true", &[healthy(), Err("refused".to_owned())]), "e: false: use1 at 10 s: refused");

    let others = json!({
        "gatewayTroubles": [{"object": "GRPCRoute b/a", "reason": "UnsupportedValue", "message": "no"}],
        "serviceNotes": {"a.b": ["odd"]},
    });
    let listed = "e: false: use1 at 10 s: UnsupportedValue: GRPCRoute b/a: no; note: a.b: odd";
    assert_eq!(expect("noProblems: true", &[healthy(), Ok(others)]), listed);

    let drain = |zone: &str| {
        let condition = json!({"type": "Drained", "status": "Unknown", "reason": "OpenCalls", "message": "one"});
        Ok(json!({"items": [{"spec": {"scope": {"zone": zone}}, "status": {"conditions": [condition]}}]}))
    };
    let drained =
        |fields: &str, zone| expect(&format!("drained: {{scope: $home, {fields}}}"), &[healthy(), drain(zone)]);
    assert_eq!(drained("status: Unknown, reason: OpenCalls", "us-east-1a"), "e: true: in all 1 answers");
    assert_eq!(drained("status: Unknown", "us-east-1b"), "e: false: use1 at 10 s: there is no such drain");
    for other in ["status: 'True'", "status: Unknown, reason: Measuring"] {
        assert_eq!(drained(other, "us-east-1a"), "e: false: use1 at 10 s: Unknown (OpenCalls): one");
    }
}
