//! Golden tests of the rendered tables.

use std::num::NonZeroU32;

use portolan_server::admin::words::status::EXPIRES_SOON;
use portolan_server::fixtures::degraded;
use portolan_topology::names::Locality;
use portolan_topology::plan::{Omitted, OmittedBecause, Plan, Reason, Route, Tier};
use portolan_topology::view::Liveness;
use serde_json::json;

use super::*;

fn cluster(name: &str, region: &str, own: bool) -> ClusterShown {
    ClusterShown {
        name: name.parse().unwrap(),
        region: Some(region.parse().unwrap()),
        zones: Vec::new(),
        own,
        state: Liveness::Fresh,
        heard_ms: None,
        complete: true,
        services: 12,
        ready: 120,
        total: 120,
        utilization_percent: Some(61),
        policy: Some(serde_json::from_value(json!({"revision": 42, "role": "leader"})).unwrap()),
        topology: Some("9f3c".into()),
        nacked: Some(0),
    }
}

/// The table for a response without extension fields, which is what the first release sends.
fn status(base: &Status, wide: bool) -> String {
    super::status(&serde_json::from_value(json!(base)).unwrap(), wide)
}

fn explain(base: &Explained, wide: bool) -> String {
    super::explain(&serde_json::from_value(json!(base)).unwrap(), wide)
}

fn services(base: &Services, wide: bool) -> String {
    super::services(&serde_json::from_value(json!(base)).unwrap(), wide)
}

fn a_status() -> Status {
    let silent = ClusterShown {
        state: Liveness::Stale,
        heard_ms: Some(74_300),
        ready: 80,
        total: 80,
        utilization_percent: None,
        policy: Some(serde_json::from_value(json!({"revision": 41, "role": "voter"})).unwrap()),
        nacked: None,
        ..cluster("usw2-a", "us-west", false)
    };
    let mut status: Status = serde_json::from_value(json!({
        "cluster": "use1-a", "node": "portolan-0", "version": "0.1.0", "uptimeSeconds": 7300, "notReady": [],
        "topology": {"name": "production", "hash": "9f3c", "file": "topology.yaml", "error": null, "warnings": []},
        "source": {"source": "files:manifests", "synced": true, "errors": {}, "warnings": {}},
        "certificate": {"expires": "2027-03-01T00:00:00Z", "expiresInSeconds": 7_000_000, "error": null},
        "addresses": {"peers": "127.0.0.1:7443", "xds": "127.0.0.1:7444", "admin": "127.0.0.1:7480",
                      "metrics": "127.0.0.1:7481"},
        "plaintextFrom": [],
        "policy": {"revision": 42, "group": "d3fa", "leader": "use1-a", "voters": 3, "answering": 3},
        "clusters": [], "duplicates": {}, "clients": 2, "clientsRefusing": 0,
    }))
    .unwrap();
    status.clusters = vec![cluster("use1-a", "us-east", true), silent];
    status
}

fn status_with(change: impl FnOnce(&mut Extension)) -> Extended<Status> {
    let mut extension = Extension::default();
    change(&mut extension);
    Extended::new(a_status(), extension)
}

#[test]
fn status_of_a_server_without_extension_fields() {
    assert_eq!(
        status(&a_status(), false),
        "\
CLUSTER   REGION   STATE  HEARD  READY    UTIL  POLICY      TOPOLOGY  VERSION
use1-a *  us-east  fresh  –      120/120  61%   r42 leader  9f3c      –
usw2-a    us-west  stale  74s    80/80    –     r41         9f3c      –
! usw2-a: no heartbeat for 74s; its endpoints are still used, but its share does not grow. Next: portolan explain cluster=usw2-a
"
    );
}

#[test]
fn status_names_a_cluster_that_is_heard_and_does_not_answer() {
    let mut amiss = a_status();
    amiss.clusters = vec![cluster("use1-a", "us-east", true), cluster("usw2-a", "us-west", false)];
    for (seconds, expected) in [(5, 0), (200, 1)] {
        let it = json!({"address": "w.test:7443", "seconds": seconds, "why": "connection refused"});
        amiss.unreachable = serde_json::from_value(json!({"usw2-a": it})).unwrap();
        let text = status(&amiss, false);
        let notes: Vec<_> = text.lines().filter(|line| line.starts_with('!')).collect();
        assert_eq!(notes.len(), expected, "{text}");
        let begins = "! usw2-a: heartbeats arrive, but w.test:7443 has been unreachable for 3m, ";
        assert!(notes.iter().all(|note| note.starts_with(begins) && note.contains("refused")), "{text}");
    }
}

#[test]
fn status_reports_gateway_problems() {
    let mut amiss = a_status();
    let condition = serde_json::json!({
        "object": "HTTPRoute shop/r", "type": "ResolvedRefs", "status": false, "reason": "BackendNotFound",
        "message": "there is no Service shop/gone with the port 80",
    });
    amiss.gateway_troubles = vec![serde_json::from_value(condition).unwrap()];
    let expected =
        "! HTTPRoute shop/r: ResolvedRefs no, BackendNotFound: there is no Service shop/gone with the port 80";
    assert_eq!(status(&amiss, false).lines().last(), Some(expected));
}

#[test]
fn status_reports_a_policy_problem_once() {
    let mut broken = a_status();
    (broken.policy.leader, broken.policy.voters, broken.policy.answering) = (None, 0, 0);
    broken.policy.trouble = Some("policy does not change here any more".to_owned());
    let text = status(&broken, false);
    let reported: Vec<_> = text.lines().filter(|line| line.contains("policy")).collect();
    assert_eq!(reported, ["! policy does not change here any more"]);
}

#[test]
fn status_names_everything_that_needs_attention() {
    let mut bad = a_status();
    bad.clusters[1].state = Liveness::Failed;
    bad.clusters[1].topology = Some("0bad".into());
    bad.clusters[0].nacked = Some(1);
    bad.clusters[1].nacked = Some(2);
    bad.not_ready = ["source: waiting for the initial sync".to_owned()].into();
    bad.topology.file.error = Some("topology.yaml:3:1: unknown field `x`\n  3 | x: 1\n    | ^".into());
    bad.source.errors =
        [("m/a.yaml".to_owned(), "m/a.yaml:1:7: unclosed bracket '['\n  1 | kind: [".to_owned())].into();
    bad.source.warnings =
        [("m/b.yaml".to_owned(), "Service shop/a stands in a.yaml too, which counts".to_owned())].into();
    bad.plaintext_from = vec!["10.0.0.0/8".into()];
    bad.addresses.xds_plaintext = Some("10.0.0.1:7445".parse().unwrap());
    bad.duplicates = serde_json::from_value(json!({"a.shop": [
        {"address": "10.0.0.1:80", "kept": {"region": "us-east", "zone": "z", "cluster": "use1-a"},
         "dropped": {"region": "us-west", "zone": null, "cluster": "usw2-a"}}]}))
    .unwrap();
    bad.source_silent_seconds = Some(74);
    bad.source_remembered_seconds = Some(7_200);
    bad.clients_refusing = 1;
    bad.policy.leader = None;
    bad.policy.answering = 1;
    let text = status(&bad, false);
    let notes: Vec<_> = text.lines().skip(3).collect();
    assert_eq!(
        notes,
        [
            "! usw2-a: no heartbeat for 74s, and its endpoints are unreachable; it gets no traffic until heartbeats resume. Next: portolan explain cluster=usw2-a",
            "! usw2-a: its topology differs from the local one",
            "! usw2-a: 2 of its clients NACKed their configuration. Next: portolan clients --context NAME",
            "! not ready: source: waiting for the initial sync",
            "! the topology file was rejected, and the previous version remains in effect: topology.yaml:3:1: unknown field `x`",
            "! files:manifests: fully or partly unreachable for 74s; serving the last known state",
            "! files:manifests: not synced since the restart; serving the state saved 2h ago",
            "! m/a.yaml:1:7: unclosed bracket '['; its last valid content remains in effect",
            "! m/b.yaml: Service shop/a stands in a.yaml too, which counts",
            "! plaintext xDS is served at 10.0.0.1:7445 to 10.0.0.0/8",
            "! a.shop: duplicate address 10.0.0.1:80 in z/use1-a and us-west/usw2-a; served in z/use1-a",
            "! 1 of 2 clients NACKed their configuration. Next: portolan clients",
            "! policy is read-only: no leader is known, 1 of 3 voters are reachable",
        ]
    );
}

#[test]
fn clients_of_another_node_that_refuse_are_found_there() {
    let mut bad = a_status();
    bad.clusters.truncate(1);
    bad.clusters[0].nacked = Some(3);
    let expected = "! use1-a: 3 of its clients NACKed their configuration. Next: portolan clients --pod NAME";
    assert_eq!(status(&bad, false).lines().last(), Some(expected));
}

#[test]
fn status_shows_versions_lag_and_a_lost_quorum() {
    let mut base = a_status();
    (base.policy.leader, base.policy.answering) = (None, 1);
    base.clusters[0].policy = Some(serde_json::from_value(json!({"revision": 42, "role": "voter"})).unwrap());
    (base.clusters[1].state, base.clusters[1].heard_ms) = (Liveness::Suspect, Some(12_000));
    let extension = serde_json::from_value(json!({"noQuorum": true, "fleet": {
        "use1-a": {"versions": ["0.2.0"], "features": ["a", "b"]},
        "usw2-a": {"versions": ["0.1.0", "0.2.0"], "laggingMs": 12_000, "policyLag": 3}}}));
    let extended = Extended::new(base, extension.unwrap());
    assert_eq!(
        super::status(&extended, false),
        "\
CLUSTER   REGION   STATE    HEARD  READY    UTIL  POLICY       TOPOLOGY  VERSION
use1-a *  us-east  fresh    –      120/120  61%   r42          9f3c      0.2.0
usw2-a    us-west  lagging  –      80/80    –     r41 (lag 3)  9f3c      0.1.0,0.2.0
! usw2-a: heartbeats arrive, but its state has been out of date for 12s; the last known state is used. Next: portolan explain cluster=usw2-a
! policy: no quorum, read-only; 1 of 3 voters are reachable
"
    );
    assert!(super::status(&extended, true).contains("0       a,b\n"));
    let json = json!(extended);
    assert_eq!(serde_json::from_value::<Status>(json.clone()).unwrap(), extended.base, "as an older CLI reads it");
    assert_eq!(serde_json::from_value::<Extended<Status>>(json).unwrap(), extended);
}

#[test]
fn status_wide() {
    assert_eq!(
        status(&a_status(), true),
        "\
CLUSTER   REGION   STATE  HEARD  READY    UTIL  POLICY      TOPOLOGY  VERSION  SERVICES  COMPLETE  NACKED  FEATURES
use1-a *  us-east  fresh  –      120/120  61%   r42 leader  9f3c      –        12        yes       0       –
usw2-a    us-west  stale  74s    80/80    –     r41 voter   9f3c      –        12        yes       –       –
! usw2-a: no heartbeat for 74s; its endpoints are still used, but its share does not grow. Next: portolan explain cluster=usw2-a

control plane  use1-a/portolan-0 0.1.0, up 2h
source         files:manifests
topology       production 9f3c
policy         r42, leader use1-a, group d3fa, 3 of 3 voters are reachable
listens        xds 127.0.0.1:7444, peers 127.0.0.1:7443, admin 127.0.0.1:7480, metrics 127.0.0.1:7481
clients        2
"
    );
}

fn locality(region: &str, zone: &str, cluster: &str) -> Locality {
    Locality { region: region.parse().unwrap(), zone: Some(zone.parse().unwrap()), cluster: cluster.parse().unwrap() }
}

fn planned(
    locality: Locality,
    tier: Tier,
    ready: (u32, u32),
    carries: Carries,
    share: f64,
    because: Reason,
) -> PlannedLocality {
    let weight = NonZeroU32::new((10_000.0 * share) as u32).unwrap_or(NonZeroU32::MIN);
    let (ready, total) = ready;
    let unhealthy = ready == 0;
    PlannedLocality { locality, route: Route::Direct, weight, share, tier, ready, total, carries, because, unhealthy }
}

fn explained() -> Explained {
    let full = Reason::Full { demand: Some(1000.0), target_utilization_percent: Some(80) };
    let rps = Carries::RequestsPerSecond;
    let room = Reason::NearerHasRoom { tier: "region".into() };
    let first = vec![
        planned(locality("us-east", "us-east-1a", "use1-a"), Tier::Zone, (10, 10), rps(800.0), 0.8, full),
        planned(
            locality("us-east", "us-east-1b", "use1-a"),
            Tier::Region,
            (5, 10),
            rps(400.0),
            0.2,
            Reason::TakesExcess,
        ),
    ];
    let failover = Tier::Failover { percent: 70 };
    let second = vec![planned(locality("us-west", "us-west-2a", "usw2-a"), failover, (40, 40), rps(0.0), 0.0, room)];
    Explained {
        service: "checkout.shop".parse().unwrap(),
        port: 8080,
        client: locality("us-east", "us-east-1a", "use1-a"),
        watched: true,
        plan: Plan {
            service: "checkout.shop".parse().unwrap(),
            client: locality("us-east", "us-east-1a", "use1-a"),
            priorities: vec![first, second],
            omitted: Vec::new(),
        },
        duplicates: Vec::new(),
        waiting: [].into(),
        routes: 0,
    }
}

#[test]
fn explain_reports_that_a_service_has_routes() {
    let mut routed = explained();
    let before = explain(&routed, false);
    routed.routes = 3;
    let note = "! 3 routes (HTTPRoute, GRPCRoute) decide where calls to checkout.shop go; this table covers the calls routed to the service itself\n";
    assert_eq!(explain(&routed, false), format!("{before}{note}"));
    routed.routes = 1;
    assert!(explain(&routed, false).contains("! 1 route (HTTPRoute, GRPCRoute) decides where calls"));
    assert!(!serde_json::to_string(&explained()).unwrap().contains("routes"), "none are not mentioned");
}

#[test]
fn explain_as_the_manual_shows_it() {
    assert_eq!(
        explain(&explained(), false),
        "\
TIER          LOCALITY           READY  CARRIES  SHARE  BECAUSE
zone          us-east-1a/use1-a  10/10  800 rps  80%    full: demand 1000 rps, target 80%
region        us-east-1b/use1-a  5/10   400 rps  20%    overflow from the zone tier
failover 70%  us-west-2a/usw2-a  40/40  –        0%     region has spare capacity
"
    );
}

#[test]
fn explain_shows_demand_capacity_and_limited_paths() {
    let mut base = explained();
    let [near, other, far] = [0, 1, 2].map(|n| base.plan.by_tier()[n].locality.clone());
    base.plan.priorities[0][0].because = Reason::Nearest;
    base.plan.priorities[1][0].share = -0.0;
    let mut path = degraded(8080, "a", "a");
    (path.status.source, path.status.destination) = (near.clone(), near.clone());
    let extension = serde_json::from_value(json!({
        "modes": {"unreachable": "Enforce", "degraded": "Enforce", "capacity": "Observe"},
        "demand": 1000.0,
        "paths": [path],
        "limits": [{"destination": near, "state": "degraded", "share": 0.005}, {"destination": far, "state": "unreachable"}],
        "loads": [
            {"locality": near, "requestsPerSecond": 5.0, "sources": [], "capacity": 1000.0, "capacitySource": "learned",
             "utilization": 0.005, "constraint": "pathLimit"},
            {"locality": other, "requestsPerSecond": -0.0, "sources": []},
        ],
    }));
    assert_eq!(
        super::explain(&Extended::new(base, extension.unwrap()), false),
        format!(
            "\
TIER          LOCALITY           READY  CARRIES  SHARE  BECAUSE
zone          us-east-1a/use1-a  10/10  800 rps  80%    degraded: 31% errors against 0.1% elsewhere
region        us-east-1b/use1-a  5/10   400 rps  20%    overflow from the zone tier
failover 70%  us-west-2a/usw2-a  40/40  –        0%     unreachable, according to the client's cluster

Demand from this zone: 1000 rps. Planned load from all zones:
LOCALITY           LOAD   CAPACITY  SOURCE              UTIL  CONSTRAINT
us-east-1a/use1-a  5 rps  1000 rps  learned under load  0.5%  {}
us-east-1b/use1-a  0 rps  unknown   –                   –     –
! {path}
! reported, but they shift no traffic (Observe): capacity estimates
",
            portolan_topology::plan::Constraint::PathLimit
        )
    );
}

#[test]
fn status_groups_service_notes_and_lists_every_warning_of_a_file() {
    let notes =
        ["a", "b", "c", "d", "e"].map(|name| (format!("{name}.shop").parse().unwrap(), vec!["same".to_owned()]));
    let mut shown = status_with(|extension| extension.service_notes = notes.into());
    let warnings = "m.yaml:1:1: warning: first\n  1 | kind: service\n    | ^\nsecond";
    shown.base.source.warnings = [("m.yaml".to_owned(), warnings.to_owned())].into();
    let text = super::status(&shown, false);
    let end = "! m.yaml:1:1: warning: first\n! m.yaml: second\n! a.shop, b.shop, c.shop and 2 more: same\n";
    assert!(text.ends_with(end), "{text}");
    assert!(super::status(&shown, true).contains("d.shop, e.shop: same\n"));
}

#[test]
fn status_lists_unhealthy_paths_up_to_a_limit() {
    let paths = (1..=23).map(|port| degraded(port, "a", "b")).collect();
    let shown = status_with(|extension| extension.paths = paths);
    let listed = |wide| super::status(&shown, wide).matches("a → b/use1-a is degraded: 31% errors").count();
    assert_eq!([false, true].map(listed), [20, 23]);
    assert!(super::status(&shown, false).contains("! 3 more paths are not healthy. Next: portolan status -o wide\n"));
}

#[test]
fn status_limits_the_paths_of_other_clusters_and_keeps_their_other_incidents() {
    let since = "2026-01-01T00:00:00Z";
    let incident = |kind, to| json!({"cluster": "usw2-a", "kind": kind, "message": "", "since": since, "locality": to});
    let path = incident("path_avoided", json!({"region": "us-east", "zone": "a", "cluster": "use1-a"}));
    let mut status = json!(a_status());
    status["incidents"] = std::iter::repeat_n(path, 23).chain([incident("source_stale", json!(null))]).collect();
    let text = |wide| super::status(&serde_json::from_value(status.clone()).unwrap(), wide);
    assert_eq!([false, true].map(|wide| text(wide).matches("reports path_avoided").count()), [20, 23]);
    assert!(text(false).contains("! other clusters report 3 more paths. Next: portolan status -o wide\n"));
    assert!(text(false).contains("reports source_stale"));
}

#[test]
fn status_gives_a_zone_verdict_one_line() {
    let mut paths: Vec<_> = (1..=30).map(|port| degraded(port, "a", "b")).collect();
    for (number, path) in paths.iter_mut().enumerate().skip(1) {
        (path.service, path.status.zone_wide) = (format!("s{}.shop", number % 25).parse().unwrap(), true);
    }
    let shown = status_with(|extension| extension.paths = paths);
    let line = "zone b/use1-a is degraded: 31% errors against 0.1% elsewhere, across the zone's services; services affected: 25";
    assert!(super::status(&shown, false).contains(line));
    assert_eq!([false, true].map(|wide| super::status(&shown, wide).matches("a → b/use1-a is").count()), [1, 30]);
}

#[test]
fn explain_reports_what_is_not_served() {
    let mut explained = explained();
    explained.watched = false;
    explained.waiting = [locality("us-west", "us-west-2b", "usw2-a")].into();
    explained.plan.omitted = vec![Omitted { cluster: "euw1-a".parse().unwrap(), because: OmittedBecause::NoRoute }];
    assert_eq!(
        explain(&explained, true),
        "\
TIER          LOCALITY           READY  CARRIES  SHARE  PRIORITY  WEIGHT  BECAUSE
zone          us-east-1a/use1-a  10/10  800 rps  80%    0         8000    full: demand 1000 rps, target 80%
region        us-east-1b/use1-a  5/10   400 rps  20%    0         2000    overflow from the zone tier
failover 70%  us-west-2a/usw2-a  40/40  –        0%     1         1       region has spare capacity
! euw1-a: no route: it is on another network and has no usable gateway
! us-west-2b/usw2-a: its endpoint list has not arrived yet
! no client in that locality subscribes to the service here; this is the plan that one would get
"
    );
}

#[test]
fn every_reason_reads_as_a_clause() {
    let plan = explained().plan;
    let here = || locality("us-west", "us-west-2a", "usw2-a");
    let rendered = |because| {
        let entry =
            planned(here(), Tier::Failover { percent: 70 }, (4, 10), Carries::FractionOfLoad(0.56), 0.125, because);
        (super::because(&entry, &plan), carries(&entry), percent(entry.share))
    };
    let drain = || "region-us-east".to_owned();
    for (because, clause) in [
        (Reason::Nearest, "nearest, with enough capacity"),
        (Reason::Full { demand: None, target_utilization_percent: None }, "full: 4 of 10 ready"),
        (Reason::TakesExcess, "overflow from the region tier"),
        (Reason::NearerHasRoom { tier: "zone".into() }, "zone has spare capacity"),
        (Reason::ByWeight, "by weight"),
        (Reason::Overload, "all tiers are overloaded: load is spread by ready capacity"),
        (Reason::NothingReady, "no ready endpoints"),
        (Reason::Drained { drain: drain() }, "drained by region-us-east"),
        (Reason::DrainedButLast { drain: drain() }, "drained by region-us-east, but no other endpoints are ready"),
        (Reason::ClusterFailed, "its cluster has failed"),
        (Reason::ClusterStale, "its cluster is stale, so its share does not grow"),
        (Reason::Ramping { from: 0.1, to: 0.7 }, "ramping from 10% to 70%"),
        (Reason::HeldDown, "recovered, in hold-down until it is stable"),
    ] {
        assert_eq!(rendered(because), (clause.to_owned(), "56%".to_owned(), "12.5%".to_owned()));
    }
}

#[test]
fn a_silent_cluster_is_explained() {
    let mut silent = a_status().clusters.remove(1);
    silent.complete = false;
    silent.topology = Some("0bad".into());
    let explained = ClusterExplained {
        because: portolan_server::admin::words::cluster(&silent, &Extension::default(), "9f3c"),
        cluster: silent,
        from: "use1-a".parse().unwrap(),
        services: [("checkout.shop".parse().unwrap(), ReadyOfTotal { ready: 40, total: 40 })].into(),
        lists: 1,
    };
    assert_eq!(
        explain_cluster(&Extended::new(explained, Extension::default()), false),
        "\
CLUSTER  REGION   STATE  HEARD  READY  UTIL  POLICY  TOPOLOGY  VERSION
usw2-a   us-west  stale  74s    80/80  –     r41     0bad      –
no heartbeat for 74s; its endpoints are still used, but its share does not grow
its state is incomplete: a service that is missing here may exist there
its topology 0bad differs from the local topology 9f3c

SERVICE        READY
checkout.shop  40/40
"
    );
}

#[test]
fn clients_and_their_refusals() {
    let synced = json!({"names": ["checkout.shop"], "state": "SYNCED", "stateMs": 60000, "sent": "a1", "accepted": "a1", "nack": null, "nackMs": null});
    let nacked = json!({"names": ["checkout.shop:8080"], "state": "NACKED", "stateMs": 4200, "sent": "b2", "accepted": "b1", "nack": "no such policy",
                        "nackMs": 4200});
    let shown: Clients = serde_json::from_value(json!({"clients": [
        {"stream": 1, "node": "cart-1", "userAgent": "gRPC Go", "version": "1.85.0", "address": "10.0.0.7:4000", "identity": null,
         "locality": {"region": "us-east", "zone": "us-east-1a", "cluster": "use1-a"}, "connectedMs": 61000,
         "subscriptions": {"LDS": synced, "CDS": nacked}},
        {"stream": 2, "node": "", "userAgent": "", "version": "", "address": null, "identity": null,
         "locality": {"region": "us-east", "zone": null, "cluster": "use1-a"}, "connectedMs": 900, "subscriptions": {}}]}))
    .unwrap();
    assert_eq!(
        clients(&shown, false),
        "\
CLIENT    AGENT           LOCALITY           CONNECTED  LDS         RDS  CDS        EDS
cart-1    gRPC Go 1.85.0  us-east-1a/use1-a  61s        SYNCED 60s  –    NACKED 4s  –
stream 2                  us-east/use1-a     0s         –           –    –          –
! cart-1 NACKed CDS 4s ago: no such policy
"
    );
    assert!(clients(&shown, true).contains("10.0.0.7:4000  –         checkout.shop,checkout.shop:8080\n"));
}

#[test]
fn clients_of_other_nodes_are_asked_for_there() {
    let shown: Clients =
        serde_json::from_value(json!({"clients": [], "otherNodes": ["portolan-1", "portolan-2"]})).unwrap();
    assert_eq!(
        clients(&shown, false),
        "\
CLIENT  AGENT  LOCALITY  CONNECTED  LDS  RDS  CDS  EDS
! clients of portolan-1, portolan-2 are not listed. Next: portolan clients --pod NAME
"
    );
}

#[test]
fn a_gateway_also_shows_the_status_of_its_secrets() {
    let held = |name: &str| json!({"names": [name], "state": "SYNCED", "stateMs": 60000, "sent": "a1", "accepted": "a1", "nack": null, "nackMs": null});
    let refused = json!({"names": ["shop/edge"], "state": "NACKED", "stateMs": 4200, "sent": "b2", "accepted": "b1",
                         "nack": "Failed to load certificate chain", "nackMs": 4200});
    let client = |stream: u64, node: &str, subscriptions: serde_json::Value| {
        json!({"stream": stream, "node": node, "userAgent": "envoy", "version": "1.40.0", "address": null, "identity": null,
               "locality": {"region": "us-east", "zone": "us-east-1a", "cluster": "use1-a"}, "connectedMs": 61000,
               "subscriptions": subscriptions})
    };
    let shown: Clients = serde_json::from_value(json!({"clients": [
        client(1, "edge-1", json!({"LDS": held("edge"), "SDS": refused})),
        client(2, "cart-1", json!({"EDS": held("cart.shop:80")}))]}))
    .unwrap();
    assert_eq!(
        clients(&shown, false),
        "\
CLIENT  AGENT         LOCALITY           CONNECTED  LDS         RDS  CDS  EDS         SDS
edge-1  envoy 1.40.0  us-east-1a/use1-a  61s        SYNCED 60s  –    –    –           NACKED 4s
cart-1  envoy 1.40.0  us-east-1a/use1-a  61s        –           –    –    SYNCED 60s  –
! edge-1 NACKed SDS 4s ago: Failed to load certificate chain
"
    );
}

#[test]
fn services_and_endpoints() {
    let shown: Services = serde_json::from_value(json!({"services": [
        {"service": "cart.shop", "ports": [{"number": 80, "name": null}], "clusters": {"use1-a": {"ready": 2, "total": 3}},
         "watched": false, "demand": null},
        {"service": "checkout.shop", "ports": [{"number": 8080, "name": "grpc"}, {"number": 9100, "name": "metrics"}],
         "clusters": {"use1-a": {"ready": 10, "total": 10}, "usw2-a": {"ready": 39, "total": 40}}, "watched": true, "demand": 999.6}]}))
    .unwrap();
    assert_eq!(
        services(&shown, false),
        "\
SERVICE        PORTS                   READY  CLUSTERS        DEMAND    UTIL  WATCHED
cart.shop      80                      2/3    use1-a          –         –     no
checkout.shop  grpc:8080,metrics:9100  49/50  use1-a, usw2-a  1000 rps  –     yes
"
    );
    let extension =
        serde_json::from_value(json!({"totals": {"checkout.shop": {"demand": 1320.0, "capacity": 4900.0}}}));
    let totals = super::services(&Extended::new(shown.clone(), extension.unwrap()), false);
    assert!(totals.ends_with("use1-a, usw2-a  1320 rps  27%   yes\n"), "{totals}");
    assert!(services(&shown, true).contains("use1-a 10/10, usw2-a 39/40"));
    let here = json!({"region": "us-east", "zone": "us-east-1a", "cluster": "use1-a"});
    let there = json!({"region": "us-west", "zone": "us-west-2a", "cluster": "usw2-a"});
    let shown: Endpoints = serde_json::from_value(json!({"service": "checkout.shop", "port": 8080, "client": here,
        "localities": [{"locality": here, "endpoints": [
            {"address": "10.0.0.1:9090", "weight": 1, "health": "ready"},
            {"address": "[fd00::1]:9090", "weight": 2, "health": "notReady"},
            {"address": "10.0.0.3:9090", "weight": 1, "health": "draining"}]}],
        "waiting": [there]}))
    .unwrap();
    assert_eq!(
        endpoints(&shown, false),
        "\
LOCALITY           ADDRESS         HEALTH     WEIGHT
us-east-1a/use1-a  10.0.0.1:9090   ready      1
us-east-1a/use1-a  [fd00::1]:9090  not ready  2
us-east-1a/use1-a  10.0.0.3:9090   draining   1
! us-west-2a/usw2-a: its endpoints have not been fetched, because no client here subscribes to the service
"
    );
}

#[test]
fn ages_are_short() {
    for (milliseconds, shown) in
        [(740, "0s"), (74_000, "74s"), (120_000, "2m"), (7_199_000, "119m"), (7_200_000, "2h"), (172_800_000, "2d")]
    {
        assert_eq!(age(milliseconds), shown);
    }
}

#[test]
fn an_unrenewed_certificate_is_reported() {
    let notes = |seconds: i64, error: Option<&str>| {
        let mut current = a_status();
        current.clusters.truncate(1);
        current.certificate.expires_in_seconds = seconds;
        current.certificate.error = error.map(str::to_owned);
        status(&current, false).lines().skip(2).map(str::to_owned).collect::<Vec<_>>()
    };
    assert_eq!(notes(EXPIRES_SOON, None), [""; 0]);
    assert_eq!(notes(EXPIRES_SOON - 1, None), ["! the certificate of use1-a expires in 2d"]);
    assert_eq!(notes(-7_300, None), ["! the certificate of use1-a expired 2h ago"]);
    assert_eq!(
        notes(EXPIRES_SOON, Some("key.pem: expected a private key in PEM: no items found")),
        ["! key.pem: expected a private key in PEM: no items found; the previous certificate remains in use"]
    );
}

#[test]
fn problems_come_first_and_unknown_kinds_are_shown_too() {
    let mut status = json!(a_status());
    status["certificate"]["error"] = json!("bad key");
    status["problems"] = json!([
        {"kind": "certificate_rejected", "severity": "error", "message": "bad key", "fix": "correct it"},
        {"kind": "newer", "severity": "newer", "message": "something", "fix": "anything"},
    ]);
    let text = super::status(&serde_json::from_value(status).unwrap(), false);
    let notes: Vec<_> = text.lines().filter(|line| line.starts_with('!')).collect();
    assert_eq!(notes.len(), 3, "{text}");
    assert_eq!(
        notes[..2],
        ["! ERROR certificate_rejected: bad key. Fix: correct it", "! WARNING newer: something. Fix: anything"]
    );
}

#[test]
fn outages_come_before_the_table() {
    let mut status = json!(a_status());
    let outage = |n| json!({"kind": "no_endpoints", "severity": "error", "message": format!("s{n}"), "fix": "f"});
    status["problems"] = (0..7).map(outage).collect();
    let text = |wide| super::status(&serde_json::from_value(status.clone()).unwrap(), wide);
    assert!(text(false).starts_with("! ERROR no_endpoints: s0. Fix: f\n"));
    assert!(text(false).contains("s4. Fix: f\n! there are more outages. Next: portolan status -o wide\n\nCLUSTER "));
    assert_eq!([false, true].map(|wide| text(wide).matches("no_endpoints").count()), [5, 7]);
}
