//! Edits of policy: predicted harm, undo, and staged rollouts. The number of retries tells the versions apart.

use std::time::Duration;

use serde_json::Value;

use super::caller::Caller;
use super::script::{Fleet, host_of};
use crate::history::{Event, PodState, Stop};
use crate::oracle::rules::list;

tests![
    a_harmless_edit_reaches_the_regions_one_interval_apart,
    a_harmful_edit_is_reverted_in_its_first_region_also_right_after_another,
    a_region_reverts_without_a_quorum_and_remembers_that,
    a_rollout_that_the_loss_of_a_quorum_has_stopped_says_so_and_how_to_go_on,
    whoever_is_killed_in_a_stage_one_version_remains_and_a_new_restriction_holds,
    trouble_that_outlasts_a_revert_is_not_blamed_on_the_edit,
    predicted_harm_is_a_warning_and_under_a_guard_a_refusal,
    traffic_follows_an_undo_within_5_s,
    a_newer_edit_an_undo_or_a_restore_ends_a_rollout,
];

const KEY: &str = "TrafficPolicy/shop/checkout";
const CLUSTERS: [&str; 3] = ["c0", "c1", "c2"];
const INTERVAL: Duration = Duration::from_secs(10);
const SECOND: Duration = Duration::from_secs(1);
/// The pods of `c2` fail every call in the tests that use this.
const HARMFUL: &str = "retry: {attempts: 1}, locality: {clusterWeights: [{cluster: c2, weight: 1}]}";

fn document(kind: &str, name: &str, fields: &str) -> String {
    format!(
        "{{apiVersion: portolan.dev/v1alpha1, kind: TrafficPolicy, metadata: {{name: {name}, namespace: shop}}, \
         spec: {{targetRefs: [{{kind: {kind}, name: {name}}}], {fields}}}}}"
    )
}

fn policy(fields: &str) -> String {
    document("Service", "checkout", fields)
}

/// A fleet with a client in each region.
fn called(seed: u64, replicas: usize) -> (Fleet, [Caller; 3]) {
    let mut fleet = Fleet::unwatched(seed, replicas);
    let callers = CLUSTERS.map(|at| fleet.call(at, "checkout.shop:80"));
    fleet.pass(8 * SECOND);
    (fleet, callers)
}

/// The same, with a guard on the namespace for the order `r0`, `r1`, `r2`.
fn guarded(seed: u64, replicas: usize) -> (Fleet, [Caller; 3]) {
    let (mut fleet, callers) = called(seed, replicas);
    fleet.write("c1", &document("Namespace", "shop", "rollout: {regions: [r0, r1], interval: 10s}"));
    (fleet, callers)
}

fn retries(callers: &[Caller; 3]) -> [u32; 3] {
    callers.each_ref().map(|it| it.0.state.backends.borrow()[0].retries)
}

fn rollout(fleet: &mut Fleet, at: &str, id: u64) -> Value {
    fleet.get(at, &format!("/api/v1/rollouts/{id}"))
}

#[track_caller]
fn assert_mentions(text: &Value, part: &str) {
    assert!(text.to_string().contains(part), "no `{part}` in {text}");
}

fn a_harmless_edit_reaches_the_regions_one_interval_apart() {
    let (mut fleet, callers) = guarded(81, 2);
    callers[1].set_rate(1);
    let id = fleet.write("c2", &policy("retry: {attempts: 1}"));
    let times = [[1, 0, 0], [1, 1, 0], [1, 1, 1]].map(|expected| {
        fleet.until("the next region has it", |_| retries(&callers) == expected);
        fleet.elapsed()
    });
    for gap in [times[1] - times[0], times[2] - times[1]] {
        assert!((INTERVAL - SECOND / 2..INTERVAL + 3 * SECOND).contains(&gap), "{gap:?}");
    }
    assert_mentions(&fleet.get("c0-1", "/api/v1/dashboard/overview")["incidents"], "is in stage 3 of 3 (r2)");
    assert_eq!(fleet.request("c0", "POST", "/api/v1/policies", &policy("retry: {attempts: 1}"))["rollout"], id);
    fleet.until("it is the stable version", |it| it.policy("c0").is_some_and(|it| it.objects.contains_key(KEY)));
    assert!(fleet.elapsed() >= times[2] + INTERVAL - SECOND / 2);
    assert_eq!(retries(&callers), [1; 3]);
    let complete = format!("rollout r{id} of {KEY} is complete; c1 passed by time, with too few calls to judge");
    assert_eq!(rollout(&mut fleet, "c0", id)["message"], complete);
    assert_mentions(&fleet.get("c0", "/api/v1/events"), "is in stage 2 of 3 (r1)");
}

/// Passes time until the first region has got an edit and lost it again, and checks that no other gets it.
#[track_caller]
fn assert_reverted_within_15_s(fleet: &mut Fleet, callers: &[Caller; 3], began: Duration) {
    for first in [1, 0] {
        fleet.until("the first region follows", |_| {
            assert_eq!(retries(callers)[1..], [0, 0]);
            retries(callers)[0] == first
        });
    }
    assert!(fleet.elapsed() - began < 15 * SECOND, "{:?}", fleet.elapsed() - began);
    fleet.pass(SECOND);
    assert_eq!(callers[0].share("r0"), 1.0);
}

fn a_harmful_edit_is_reverted_in_its_first_region_also_right_after_another() {
    let (mut fleet, callers) = guarded(82, 2);
    callers[0].move_to("c0-1");
    fleet.set_health("c2", Some(PodState::Failing));
    fleet.pass(25 * SECOND);
    let ids = [(); 2].map(|()| {
        let (began, id) = (fleet.elapsed(), fleet.write("c1", &policy(HARMFUL)));
        assert_reverted_within_15_s(&mut fleet, &callers, began);
        id
    });
    fleet.pass(2 * INTERVAL);
    assert_eq!(retries(&callers), [0; 3]);
    let problem = fleet.get("c2", "/api/v1/status")["problems"][0].clone();
    let evidence =
        "was rolled back in stage 1 of 3 (r0): 100% of the calls from c0 to checkout.shop:80 failed, up from";
    assert_eq!(problem["kind"], "rollout_reverted");
    assert_mentions(&problem, &format!("r{} of {KEY} {evidence}", ids[1]));
    assert!(!problem.to_string().contains("outlasted"), "{problem}");
    assert_eq!(rollout(&mut fleet, "c2", ids[0])["state"], "Reverted");
    assert_eq!(fleet.try_request("c1", "POST", "/api/v1/undo", "").1["reason"], "NothingToUndo");
    fleet.request("c1", "DELETE", &format!("/api/v1/policies/{KEY}"), "");
    assert!(!fleet.get("c1", "/api/v1/status")["problems"].to_string().contains("rollout_reverted"));
}

fn a_region_reverts_without_a_quorum_and_remembers_that() {
    let (mut fleet, callers) = guarded(83, 1);
    fleet.set_health("c2", Some(PodState::Failing));
    fleet.pass(10 * SECOND);
    let (began, id) = (fleet.elapsed(), fleet.write("c0", &policy(HARMFUL)));
    fleet.partition(&host_of("c0"), &["c1-0", "c2-0"]);
    assert_reverted_within_15_s(&mut fleet, &callers, began);
    assert_eq!((fleet.revision("c0"), &rollout(&mut fleet, "c0", id)["state"]), (Some(id), &"Reverted".into()));

    let seen = callers[0].seen();
    fleet.restart("c0");
    fleet.pass(2 * INTERVAL);
    assert!(callers[0].seen() > seen && callers[0].shares_since(seen, "r0").iter().all(|it| *it == 1.0));
    // The leader hears nothing from the first region, which is no pass.
    assert_eq!((retries(&callers), &rollout(&mut fleet, "c1", id)["awaited"][0]), ([0; 3], &"c0".into()));
    fleet.repair(&host_of("c0"), &["c1-0", "c2-0"]);
    fleet.until("Raft has the revert", |it| it.revision("c2") > Some(id));
    assert_eq!((retries(&callers), &rollout(&mut fleet, "c2", id)["state"]), ([0; 3], &"Reverted".into()));
}

fn a_rollout_that_the_loss_of_a_quorum_has_stopped_says_so_and_how_to_go_on() {
    let (mut fleet, callers) = guarded(89, 1);
    let id = fleet.write("c0", &policy("retry: {attempts: 1}"));
    for cluster in [1, 2] {
        fleet.apply(&Event::Restart { cluster, replica: 0, how: Stop::Wiped, seconds: 2 });
    }
    fleet.pass(2 * INTERVAL);
    assert_mentions(&rollout(&mut fleet, "c0", id)["message"], "it needs a Raft leader to advance");
    let problems = fleet.get("c0", "status")["problems"].take();
    assert_eq!(problems[0]["kind"], "policy_data_lost");
    assert_mentions(&problems[0]["fix"], "portolan policy recover");

    fleet.request("c0", "POST", "recover", "");
    fleet.pass(INTERVAL);
    assert_eq!(list(&fleet.get("c0", "status")["problems"]), [] as [Value; 0]);
    fleet.until("every region has one version", |_| retries(&callers).windows(2).all(|pair| pair[0] == pair[1]));
}

fn whoever_is_killed_in_a_stage_one_version_remains_and_a_new_restriction_holds() {
    let (mut fleet, callers) = guarded(84, 2);
    for (attempts, kills_leader) in [(1, true), (2, false)] {
        let id = fleet.write("c1", &policy(&format!("stayWithin: Region, retry: {{attempts: {attempts}}}")));
        fleet.pass(2 * SECOND);
        let stays = |caller: &Caller| caller.last().healthy.len() == 1;
        for stage in 0..3 {
            let expected = [0, 1, 2].map(|region| if region <= stage { attempts } else { attempts - 1 });
            fleet.until("the stage begins", |_| {
                assert!(callers.iter().all(stays));
                retries(&callers) == expected
            });
            let leader = fleet.raft_status(CLUSTERS[stage]).and_then(|it| it.leader).filter(|_| kills_leader);
            fleet.restart(leader.as_deref().unwrap_or(["c0-1", "c1", "c2"][stage]));
        }
        fleet.until("all have the new stable version", |it| {
            let is_new = |at: &&str| it.policy(at).is_some_and(|it| it.objects[KEY].revision > id);
            ["c0", "c0-1", "c1", "c2"].iter().all(is_new) && it.is_whole()
        });
        assert_eq!((retries(&callers), callers.iter().all(stays)), ([attempts; 3], true));
    }
}

fn trouble_that_outlasts_a_revert_is_not_blamed_on_the_edit() {
    let (mut fleet, callers) = guarded(85, 1);
    let id = fleet.write("c0", &policy("retry: {attempts: 1}"));
    // A region that is not served the edit may suffer from it too.
    callers[2].fail("r2", 0.3);
    fleet.pass(12 * SECOND);
    assert_eq!(retries(&callers), [0; 3]);
    fleet.pass(4 * INTERVAL);
    assert_mentions(&rollout(&mut fleet, "c1", id)["message"], "so the edit was probably not its cause");
}

fn predicted_harm_is_a_warning_and_under_a_guard_a_refusal() {
    let (mut fleet, callers) = called(86, 1);
    let nowhere = policy("stayWithin: Region, locality: {allowedRegions: [r2]}");
    let tiny = policy("capacity: {requestsPerSecond: 100}, locality: {clusterWeights: [{cluster: c2, weight: 1}]}");
    let harms = [
        (&nowhere, "checkout.shop would have no endpoints for 67% of its calls, those from c0, c1"),
        (&tiny, "checkout.shop would exceed its capacity: r2-a/c2 would get 300% of it"),
    ];
    for (document, harm) in harms {
        assert_eq!(fleet.request("c2", "POST", "/api/v1/policies?dryRun=true", document)["warnings"][0], harm);
        assert_eq!(fleet.request("c0", "POST", "/api/v1/diff", document)["warnings"][0], harm);
    }
    let good = policy("capacity: {requestsPerSecond: 200}");
    assert_eq!(list(&fleet.request("c0", "POST", "/api/v1/policies", &good)["warnings"]).len(), 0);
    fleet.write("c0", &document("Namespace", "shop", "rollout: {interval: 10s}"));
    for (document, harm) in harms {
        let (status, refusal) = fleet.try_request("c0", "POST", "/api/v1/policies?now=true", document);
        assert_eq!((status, &refusal["reason"], &refusal["harms"][0]), (409, &"PredictedHarm".into(), &harm.into()));
    }
    // Its restriction applies at once, and stays when the rest is reverted.
    let id = fleet.request("c0", "POST", "/api/v1/policies?force=true", &nowhere)["rollout"].as_u64().unwrap();
    fleet.pass(15 * SECOND);
    assert_mentions(&rollout(&mut fleet, "c0", id)["message"], "to checkout.shop found no endpoint");
    assert_eq!(callers.each_ref().map(|it| it.share("r2") + it.share("r1") + it.share("r0")), [0.0, 0.0, 1.0]);
    assert_mentions(
        &fleet.get("c1", "/api/v1/status")["problems"][0]["fix"],
        &format!("run `portolan policy undo {KEY}`"),
    );
    fleet.request("c1", "POST", "/api/v1/undo", "");
    fleet.pass(5 * SECOND);
    assert_eq!(callers[0].share("r0"), 1.0);
    assert_mentions(&fleet.get("c0", "/api/v1/events"), &format!("rolled back r{id} of {KEY}"));
}

fn traffic_follows_an_undo_within_5_s() {
    let (mut fleet, callers) = called(87, 1);
    callers[1..].iter().for_each(|it| it.set_rate(10));
    for fields in ["capacity: {requestsPerSecond: 40}", "locality: {allowedRegions: [r1]}"] {
        fleet.write("c0", &policy(fields));
        fleet.until("calls leave", |_| callers[0].share("r0") < 0.6);
        fleet.pass(INTERVAL);
        assert_eq!(fleet.request("c1", "POST", "/api/v1/undo", "")["objects"][0]["change"], "deleted");
        fleet.pass(5 * SECOND);
        assert_eq!(callers[0].share("r0"), 1.0, "{fields}");
    }
}

fn a_newer_edit_an_undo_or_a_restore_ends_a_rollout() {
    let (mut fleet, callers) = guarded(88, 1);
    let first = fleet.write("c0", &policy("retry: {attempts: 1}"));
    fleet.until("two regions have it", |_| retries(&callers) == [1, 1, 0]);
    let second = fleet.write("c0", &policy("retry: {attempts: 2}"));
    fleet.pass(SECOND);
    assert_eq!((retries(&callers), &rollout(&mut fleet, "c0", first)["state"]), ([2, 0, 0], &"Replaced".into()));
    let backup = fleet.get("c0", "/api/v1/backup").to_string();
    fleet.request("c2", "POST", &format!("/api/v1/undo?key={KEY}"), "");
    fleet.pass(SECOND);
    assert_eq!((retries(&callers), &rollout(&mut fleet, "c0", second)["state"]), ([0; 3], &"Undone".into()));

    fleet.request("c0", "POST", "/api/v1/policies?now=true", &policy("retry: {attempts: 3}"));
    fleet.pass(SECOND);
    assert_eq!(retries(&callers), [3; 3]);
    // A deletion is staged, also that of the guard.
    fleet.request("c0", "DELETE", &format!("/api/v1/policies/{KEY}"), "");
    assert!(fleet.request("c0", "DELETE", "/api/v1/policies/TrafficPolicy/shop/shop", "")["rollout"].is_u64());
    fleet.pass(SECOND);
    assert_eq!(retries(&callers), [0, 3, 3]);

    fleet.request("c0", "POST", "/api/v1/restore", &backup);
    fleet.pass(INTERVAL);
    assert_eq!((retries(&callers), &fleet.get("c1", "/api/v1/status")["rollouts"]), ([0; 3], &Value::Null));
    fleet.write("c1", &policy("retry: {attempts: 1}"));
    fleet.until("the restored guard stages an edit", |_| retries(&callers) == [1, 1, 0]);
}
