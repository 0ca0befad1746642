//! `/metrics`: the pipeline's metrics in Prometheus text format, collected at each scrape.

mod traffic;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use portolan_core::catalog::timings::Timings;
use portolan_topology::estimate::Evidence;
use portolan_topology::view::Liveness;
use portolan_xds::xds::counters::Counts;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;

use super::Admin;
use super::model::{Extended, Extension, PathShown, Problem, Status};
use super::problems::KINDS;
use crate::events::model::kind;

/// The maximum number of paths that get their own series.
const MAX_PATHS: usize = 100;

type Labels = Vec<(&'static str, String)>;

/// One metric with its values.
#[derive(Debug)]
struct Metric {
    name: &'static str,
    help: &'static str,
    values: Values,
}

#[derive(Debug)]
enum Values {
    Counter(Vec<(Labels, u64)>),
    Gauge(Vec<(Labels, f64)>),
    Histogram(Histogram),
}

/// The metric values of one scrape.
#[derive(Debug)]
struct Snapshot(Vec<Metric>);

impl Collector for Snapshot {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        for metric in &self.0 {
            let kind = match metric.values {
                Values::Counter(_) => MetricType::Counter,
                Values::Gauge(_) => MetricType::Gauge,
                Values::Histogram(_) => MetricType::Histogram,
            };
            let mut encoder = encoder.encode_descriptor(metric.name, metric.help, None, kind)?;
            match &metric.values {
                Values::Histogram(histogram) => histogram.encode(encoder)?,
                Values::Counter(values) => {
                    for (labels, value) in values {
                        labelled(&mut encoder, labels, |encoder| {
                            encoder.encode_counter::<NoLabelSet, _, u64>(value, None)
                        })?;
                    }
                }
                Values::Gauge(values) => {
                    for (labels, value) in values {
                        labelled(&mut encoder, labels, |encoder| encoder.encode_gauge(value))?;
                    }
                }
            }
        }
        Ok(())
    }
}

/// Encodes one value, omitting the braces if there are no labels.
fn labelled(
    encoder: &mut MetricEncoder<'_>,
    labels: &Labels,
    encode: impl FnOnce(&mut MetricEncoder<'_>) -> fmt::Result,
) -> fmt::Result {
    if labels.is_empty() { encode(encoder) } else { encode(&mut encoder.encode_family(labels)?) }
}

impl Admin {
    /// All metrics in text format.
    pub(super) fn metrics(&self) -> String {
        let Extended { base: status, extension } = self.summary();
        let mut metrics = of_status(&status, &extension);
        metrics.push(of_problems(&extension.problems));
        metrics.push(Metric {
            name: "portolan_reconciliation_repairs",
            help: "Services that the periodic reconciliation found out of date and repaired; anything but 0 is a bug",
            values: Values::Counter(vec![(Labels::new(), self.catalog.reconciliation_repairs())]),
        });
        metrics.extend(of_fleet(&extension));
        metrics.extend(of_paths(&extension.paths));
        metrics.extend(of_xds(self.xds.counts(), self.xds.encodes()));
        metrics.extend(of_timings(self.xds.services().timings()));
        metrics.extend(traffic::of_calls(self.loads.traffic()));
        metrics.push(traffic::of_failover(&self.failover_demand.latest()));
        metrics.push(traffic::of_failing(&self.feedback.failing.borrow()));
        let events = kind::ALL.map(|kind| (vec![("kind", kind.to_owned())], self.events.borrow().count(kind)));
        metrics.push(Metric {
            name: "portolan_events",
            help: "Events added to the history",
            values: Values::Counter(events.into()),
        });
        metrics.push(Metric {
            name: "portolan_load_reports",
            help: "Load reports for one service and locality, by whether they were accepted, dropped or invalid",
            values: Values::Counter(vec![
                (vec![("result", "taken".to_owned())], self.loads.reports()),
                (vec![("result", "dropped".to_owned())], self.loads.dropped()),
                (vec![("result", "invalid".to_owned())], self.loads.invalid()),
            ]),
        });
        metrics.push(Metric {
            name: "portolan_unsubscribed_load_reports",
            help: "Accepted load reports that plans ignore, because their client does not subscribe to the service",
            values: Values::Counter(vec![(Labels::new(), self.feedback.feed.unsubscribed())]),
        });
        let overrides = extension.overrides.iter().filter(|it| it.cluster == self.cluster).count();
        metrics.push(gauge("portolan_local_overrides", "Local overrides in effect in this cluster", overrides as f64));
        let ports = [("xds", &self.xds_refusals), ("peer", self.federation.refusals())];
        let refusals = ports.iter().flat_map(|(port, refusals)| {
            let labels = |reason: &'static str| vec![("port", (*port).to_owned()), ("reason", reason.to_owned())];
            refusals.labeled_counts().into_iter().map(move |(reason, count)| (labels(reason), count))
        });
        metrics.push(Metric {
            name: "portolan_refused_connections",
            help: "Rejected connections and peer messages",
            values: Values::Counter(refusals.collect()),
        });
        text(metrics)
    }
}

fn text(metrics: Vec<Metric>) -> String {
    let mut registry = Registry::default();
    registry.register_collector(Box::new(Snapshot(metrics)));
    let mut text = String::new();
    // Writing to a `String` cannot fail.
    let _ = prometheus_client::encoding::text::encode(&mut text, &registry);
    text
}

fn gauge(name: &'static str, help: &'static str, value: f64) -> Metric {
    Metric { name, help, values: Values::Gauge(vec![(Labels::new(), value)]) }
}

fn of_status(status: &Status, extension: &Extension) -> Vec<Metric> {
    let flag = |yes: bool| if yes { 1.0 } else { 0.0 };
    let cluster = |name: &dyn ToString| vec![("cluster", name.to_string())];
    let info = vec![
        ("cluster", status.cluster.to_string()),
        ("node", status.node.to_string()),
        ("version", status.version.clone()),
        ("topology", status.topology.hash.clone()),
    ];
    let states = status.clusters.iter().map(|it| {
        let state = super::words::state(it, extension).to_owned();
        ([cluster(&it.name), vec![("state", state)]].concat(), 1.0)
    });
    let endpoints = status.clusters.iter().flat_map(|it| {
        let labels = |state: &str| [cluster(&it.name), vec![("state", state.to_owned())]].concat();
        [(labels("ready"), it.ready as f64), (labels("listed"), it.total as f64)]
    });
    let silent = status.clusters.iter().filter(|it| extension.lagging_ms(&it.name).is_none());
    let heard = silent.filter_map(|it| Some((cluster(&it.name), it.heard_ms? as f64 / 1000.0)));
    let ages = status.clusters.iter().filter(|it| !it.own).map(|it| {
        let unheard = if it.state == Liveness::Fresh { 0.0 } else { status.uptime_seconds as f64 };
        (cluster(&it.name), it.heard_ms.map_or(unheard, |age| age as f64 / 1000.0))
    });
    let replicas = status.nodes.iter().map(|node| {
        ([cluster(&status.cluster), vec![("replica", node.name.to_string())]].concat(), flag(node.reachable))
    });
    vec![
        Metric {
            name: "portolan_replica_reachable",
            help: "Whether each replica of this cluster, including this one, is reachable from here",
            values: Values::Gauge(replicas.collect()),
        },
        Metric {
            name: "portolan_gossip_age_seconds",
            help: "Seconds for which another cluster's state has been out of date, for either reason; 0 while it is fresh",
            values: Values::Gauge(ages.collect()),
        },
        Metric {
            name: "portolan_build",
            help: "The identity, version and topology hash of this replica; always 1",
            values: Values::Gauge(vec![(info, 1.0)]),
        },
        gauge("portolan_ready", "Whether this replica is ready", flag(status.not_ready.is_empty())),
        gauge(
            "portolan_source_synced",
            "Whether the source has completed its initial sync",
            flag(status.source.synced),
        ),
        gauge(
            "portolan_source_errors",
            "Files, directories or Kubernetes kinds of the source that are invalid or unreadable",
            status.source.errors.len() as f64,
        ),
        gauge(
            "portolan_source_silent_seconds",
            "Seconds for which all or part of the source has been unreachable; 0 while it is reachable",
            status.source_silent_seconds.unwrap_or(0) as f64,
        ),
        gauge(
            "portolan_topology_refused",
            "Whether the current topology file was rejected, so that an earlier version is in effect",
            flag(status.topology.file.error.is_some()),
        ),
        gauge(
            "portolan_certificate_expires_in_seconds",
            "Seconds until this control plane's certificate expires; negative after that",
            status.certificate.expires_in_seconds as f64,
        ),
        gauge(
            "portolan_certificate_refused",
            "Whether the current certificate files were rejected, so that an earlier certificate is in use",
            flag(status.certificate.error.is_some()),
        ),
        gauge(
            "portolan_policy_revision",
            "The latest policy revision that this replica has applied",
            status.policy.revision as f64,
        ),
        gauge("portolan_policy_leader_known", "Whether the Raft leader is known", flag(status.policy.leader.is_some())),
        gauge(
            "portolan_policy_no_quorum",
            "Whether the Raft group has lost its quorum, so that policy is read-only",
            flag(extension.no_quorum),
        ),
        gauge("portolan_policy_voters_answering", "Raft voters that are reachable", status.policy.answering as f64),
        gauge("portolan_clients", "Open xDS streams", status.clients as f64),
        gauge(
            "portolan_clients_refusing",
            "Open xDS streams whose client NACKed the current configuration",
            status.clients_refusing as f64,
        ),
        gauge(
            "portolan_duplicate_addresses",
            "Endpoint addresses that are listed in two localities",
            status.duplicates.values().map(|duplicates| duplicates.len()).sum::<usize>() as f64,
        ),
        Metric {
            name: "portolan_cluster_state",
            help: "1 for the state that each cluster is in",
            values: Values::Gauge(states.collect()),
        },
        Metric {
            name: "portolan_cluster_endpoints",
            help: "Endpoints in each cluster, without starting pods. Each zone of a service counts the port with the most ready endpoints",
            values: Values::Gauge(endpoints.collect()),
        },
        Metric {
            name: "portolan_cluster_silent_seconds",
            help: "Seconds since the last heartbeat of each cluster whose heartbeats are missing",
            values: Values::Gauge(heard.collect()),
        },
    ]
}

fn of_problems(problems: &[Problem]) -> Metric {
    let mut counts: BTreeMap<&str, f64> = KINDS.iter().map(|kind| (kind.name, 0.0)).collect();
    for problem in problems {
        *counts.entry(&problem.kind).or_default() += 1.0;
    }
    let values = counts.into_iter().map(|(kind, count)| (vec![("kind", kind.to_owned())], count));
    Metric {
        name: "portolan_problems",
        help: "Current problems that an operator must fix",
        values: Values::Gauge(values.collect()),
    }
}

fn of_fleet(extension: &Extension) -> Vec<Metric> {
    let (mut versions, mut features, mut gossip_lag, mut raft_lag) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for (name, plane) in &extension.fleet {
        let cluster = ("cluster", name.to_string());
        versions.extend(plane.versions.iter().map(|it| (vec![cluster.clone(), ("version", it.clone())], 1.0)));
        features.extend(plane.features.iter().map(|it| (vec![cluster.clone(), ("feature", it.clone())], 1.0)));
        gossip_lag.push((vec![cluster.clone()], plane.lagging_ms.unwrap_or(0) as f64 / 1000.0));
        raft_lag.push((vec![cluster], plane.policy_lag as f64));
    }
    let family = |name, help, values| Metric { name, help, values: Values::Gauge(values) };
    vec![
        family("portolan_cluster_version", "1 for each version that a cluster's replicas run", versions),
        family("portolan_cluster_feature", "1 for each feature that all of a cluster's replicas support", features),
        family(
            "portolan_cluster_lagging_seconds",
            "Seconds for which a cluster's state has been out of date although its heartbeats arrive; 0 unless it is lagging",
            gossip_lag,
        ),
        family(
            "portolan_policy_replication_lag_entries",
            "Raft log entries that the leader has and a cluster lacks",
            raft_lag,
        ),
    ]
}

fn of_paths(paths: &[PathShown]) -> Vec<Metric> {
    let count = |state: &str| {
        (vec![("state", state.to_owned())], paths.iter().filter(|path| path.state() == state).count() as f64)
    };
    let [mut shares, mut drops, mut errors, mut latencies]: [Vec<_>; 4] = Default::default();
    for path in paths.iter().take(MAX_PATHS) {
        let PathShown { status, .. } = path;
        let labels = |name, value: &str| {
            let (source, destination) = (status.source.to_string(), status.destination.to_string());
            vec![
                ("service", path.name().to_string()),
                ("source", source),
                ("destination", destination),
                (name, value.to_owned()),
            ]
        };
        let compared = |own, reference| [(labels("of", "path"), own), (labels("of", "reference"), reference)];
        shares.push((labels("state", path.state()), status.share));
        drops.extend(status.dropped.map(|dropped| (labels("state", path.state()), dropped)));
        match status.evidence {
            Evidence::Errors { ratio, reference } => errors.extend(compared(ratio, reference)),
            Evidence::Latency { seconds, reference } => latencies.extend(compared(seconds, reference)),
            _ => {}
        }
    }
    let family = |name, help, values| Metric { name, help, values: Values::Gauge(values) };
    vec![
        family(
            "portolan_unhealthy_paths",
            "Paths of this cluster's clients that are not healthy",
            ["suspect", "degraded", "unreachable", "recovering"].map(count).into(),
        ),
        family("portolan_path_share", "The fraction of its source's calls that an unhealthy path gets", shares),
        family(
            "portolan_path_dropped_ratio",
            "The fraction of its source's calls that clients drop to protect a path",
            drops,
        ),
        family(
            "portolan_path_error_ratio",
            "The fraction of calls that fail on an unhealthy path, and on what it is compared with",
            errors,
        ),
        family(
            "portolan_path_latency_seconds",
            "The mean duration of calls on an unhealthy path, and on what it is compared with",
            latencies,
        ),
    ]
}

fn of_timings(timings: &Timings) -> [Metric; 3] {
    let histogram = |name, help, values: &Histogram| Metric { name, help, values: Values::Histogram(values.clone()) };
    [
        histogram(
            "portolan_xds_propagation_seconds",
            "Seconds from a change of the planner's input to a client's ACK of the new endpoints",
            &timings.propagation,
        ),
        histogram("portolan_plan_seconds", "Seconds that the planner took for a batch of services", &timings.planning),
        histogram(
            "portolan_policy_commit_seconds",
            "Seconds from proposing a policy write to applying it on this replica",
            &timings.commit,
        ),
    ]
}

fn of_xds(counts: Counts, encodes: u64) -> Vec<Metric> {
    // The serialized field names of the counters become the label values.
    let Ok(serde_json::Value::Object(fields)) = serde_json::to_value(counts) else { return Vec::new() };
    let event = |name: &str| name.chars().flat_map(snake).collect::<String>();
    let events = fields.iter().filter_map(|(name, count)| Some((vec![("event", event(name))], count.as_u64()?)));
    vec![
        Metric {
            name: "portolan_xds_events",
            help: "Events on xDS streams",
            values: Values::Counter(events.collect()),
        },
        Metric {
            name: "portolan_xds_encodes",
            help: "xDS resources encoded; each version is encoded once for all its subscribers",
            values: Values::Counter(vec![(Labels::new(), encodes)]),
        },
    ]
}

fn snake(c: char) -> impl Iterator<Item = char> {
    c.is_ascii_uppercase().then_some('_').into_iter().chain(std::iter::once(c.to_ascii_lowercase()))
}

pub(super) async fn serve(admin: axum::extract::State<Arc<Admin>>) -> ([(&'static str, &'static str); 1], String) {
    ([("content-type", "application/openmetrics-text; version=1.0.0; charset=utf-8")], admin.metrics())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_read_as_prometheus_wants_them() {
        let metrics = vec![
            gauge("portolan_ready", "Whether this replica is ready", 1.0),
            Metric {
                name: "portolan_xds_events",
                help: "What happened",
                values: Values::Counter(vec![(vec![("event", "bad_frames".to_owned())], 3)]),
            },
        ];
        assert_eq!(
            text(metrics),
            "# HELP portolan_ready Whether this replica is ready\n# TYPE portolan_ready gauge\nportolan_ready 1.0\n\
             # HELP portolan_xds_events What happened\n# TYPE portolan_xds_events counter\n\
             portolan_xds_events_total{event=\"bad_frames\"} 3\n# EOF\n"
        );
    }

    #[test]
    fn each_cluster_has_its_version_features_and_lag() {
        let plane =
            serde_json::json!({"versions": ["0.1.0", "0.2.0"], "features": ["x"], "laggingMs": 7500, "policyLag": 3});
        let shown = text(of_fleet(&serde_json::from_value(serde_json::json!({"fleet": {"b": plane}})).unwrap()));
        assert_eq!(
            shown.lines().filter(|line| !line.starts_with('#')).collect::<Vec<_>>(),
            [
                r#"portolan_cluster_version{cluster="b",version="0.1.0"} 1.0"#,
                r#"portolan_cluster_version{cluster="b",version="0.2.0"} 1.0"#,
                r#"portolan_cluster_feature{cluster="b",feature="x"} 1.0"#,
                r#"portolan_cluster_lagging_seconds{cluster="b"} 7.5"#,
                r#"portolan_policy_replication_lag_entries{cluster="b"} 3.0"#,
            ]
        );
    }

    #[test]
    fn all_unhealthy_paths_are_counted_and_a_bounded_number_show_their_evidence() {
        let mut paths: Vec<_> = (1..=150).map(|port| crate::fixtures::degraded(port, "a", "b")).collect();
        paths[0].status.dropped = Some(0.4);
        let shown = text(of_paths(&paths));
        let path = r#"service="checkout.shop:1",source="a/use1-a",destination="b/use1-a""#;
        for line in [
            r#"portolan_unhealthy_paths{state="degraded"} 150.0"#.to_owned(),
            r#"portolan_unhealthy_paths{state="unreachable"} 0.0"#.to_owned(),
            format!(r#"portolan_path_share{{{path},state="degraded"}} 0.005"#),
            format!(r#"portolan_path_dropped_ratio{{{path},state="degraded"}} 0.4"#),
            format!(r#"portolan_path_error_ratio{{{path},of="path"}} 0.31"#),
            format!(r#"portolan_path_error_ratio{{{path},of="reference"}} 0.001"#),
        ] {
            assert!(shown.lines().any(|it| it == line), "{line}\n{shown}");
        }
        assert_eq!(shown.lines().filter(|line| line.starts_with("portolan_path_share")).count(), MAX_PATHS);
    }

    #[test]
    fn every_counter_of_the_xds_server_is_there() {
        let counts = Counts { stale_requests: 7, ..Counts::default() };
        let shown = text(of_xds(counts, 9));
        assert!(shown.contains("portolan_xds_events_total{event=\"stale_requests\"} 7\n"), "{shown}");
        assert!(shown.contains("portolan_xds_encodes_total 9\n"), "{shown}");
    }
}
