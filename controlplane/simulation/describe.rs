//! Histories in words. Pure.

use std::fmt;

use crate::history::{Cluster, Drain, Edit, Event, History, Limit, Name, Route, Step, ZONES};

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = |service: &Option<String>| service.clone().unwrap_or_else(|| "all services".to_owned());
        match self {
            Self::Scale { service, cluster, pods } => write!(f, "c{cluster} scales {service} to {pods} per zone"),
            Self::Rollout { service, cluster } => write!(f, "c{cluster} replaces the pods of {service}"),
            Self::Surge { service, cluster, pods } => write!(f, "c{cluster} starts {pods} more of {service} per zone"),
            Self::Weight { service, cluster, weight } => write!(f, "c{cluster} gives {service} the weight {weight}"),
            Self::Port { service, cluster, target: None } => write!(f, "c{cluster} removes a port of {service}"),
            Self::Port { service, cluster, target: Some(target) } => {
                write!(f, "c{cluster} leads a port of {service} to {target}")
            }
            Self::Delete { service, cluster } => write!(f, "c{cluster} deletes {service}"),
            Self::Pods { service, scope, state } => write!(f, "pods of {} in {scope} turn {state:?}", all(service)),
            Self::Latency { milliseconds } => write!(f, "a call takes {milliseconds} ms"),
            Self::Limit { service, limit: Limit { per_second, reported } } => {
                let reports = if *reported { ", and reports its utilization" } else { "" };
                write!(f, "each pod of {service} answers at most {per_second} calls a second{reports}")
            }
            Self::Edit(Edit::List { scope, listed: true }) => write!(f, "an edit of the topology adds {scope}"),
            Self::Edit(Edit::List { scope, .. }) => write!(f, "an edit of the topology removes {scope}"),
            Self::Edit(Edit::Address { cluster }) => write!(f, "the control plane of c{cluster} gets a new address"),
            Self::Edit(Edit::Network { cluster, network }) => write!(f, "c{cluster} moves to network {network}"),
            Self::Export { namespace, cluster, exported: true } => write!(f, "c{cluster} exports {namespace}"),
            Self::Export { namespace, cluster, .. } => write!(f, "c{cluster} stops exporting {namespace}"),
            Self::Route { service, route: None } => write!(f, "the route of {service} is deleted"),
            Self::Route { service, route: Some(Route { canary_percent, primary }) } => {
                let stable = if *primary { "its primary" } else { "itself" };
                write!(f, "a route of {service} sends {canary_percent}% to its canary, and the rest to {stable}")
            }
            Self::Call { client, call, rate } => {
                let (zone, cluster) = (ZONES[call.zone], call.cluster);
                write!(
                    f,
                    "client {client} in zone {zone} of c{cluster} calls {} {rate} times a second",
                    call.dialed()
                )?;
                call.deadline.map_or(Ok(()), |deadline| write!(f, ", within {deadline} ms"))?;
                let kinds =
                    [(call.name == Name::Ingress, "ingress"), (call.delta, "delta"), (call.streams > 0, "streams")];
                kinds.iter().filter(|(applies, _)| *applies).try_for_each(|(_, kind)| write!(f, " ({kind})"))
            }
            Self::Leave { client } => write!(f, "client {client} leaves"),
            Self::Misbehave { client, how } => write!(f, "client {client} misbehaves ({how:?})"),
            Self::Policy { at, target, policy: None } => write!(f, "at c{at}, the policy of {target:?} is deleted"),
            Self::Policy { at, target, policy: Some(policy) } => {
                write!(f, "at c{at}, {target:?} gets the policy {}", serde_json::json!(policy))
            }
            Self::Drain { at, drain: Drain { scope, service, percent, local, seconds, over } } => {
                let local = if *local { " locally" } else { "" };
                write!(f, "at c{at}, {scope} is drained{local} by {percent}% for {}", all(service))?;
                over.map_or(Ok(()), |seconds| write!(f, ", over {seconds} s"))?;
                seconds.map_or(Ok(()), |seconds| write!(f, ", for {seconds} s"))
            }
            Self::Drains(drains) => {
                let each = drains.iter().cloned().map(|(at, drain)| Self::Drain { at, drain }.to_string());
                write!(f, "at once: {}", Vec::from_iter(each).join("; "))
            }
            Self::Undrain { at, scope, local: true } => write!(f, "at c{at}, the local drains of {scope} are ended"),
            Self::Undrain { at, scope, .. } => write!(f, "at c{at}, the drains of {scope} are ended"),
            Self::Suspend { at, seconds } => write!(f, "c{at} suspends path health for {seconds} s"),
            Self::Rehearse { scope, lose: true } => write!(f, "what-if predicts the loss of {scope}, which follows"),
            Self::Rehearse { scope, .. } => write!(f, "what-if predicts a drain of {scope}, which follows"),
            Self::Ramp { scope, seconds, restart } => {
                write!(f, "{scope} is drained over {seconds} s")?;
                restart.map_or(Ok(()), |(cluster, how)| write!(f, ", and c{cluster} restarts halfway ({how:?})"))
            }
            Self::Backup { at } => write!(f, "at c{at}, policy is backed up"),
            Self::Restore { at } => write!(f, "at c{at}, the last backup is restored"),
            Self::Recover { at } => write!(f, "at c{at}, the quorum is recovered"),
            Self::Topology { cluster, version } => write!(f, "c{cluster} gets the topology, in version {version}"),
            Self::Restart { cluster, replica, how, seconds } => {
                write!(f, "replica c{cluster}-{replica} is down for {seconds} s ({how:?})")
            }
            Self::Partition { from, to, one_way, pods } => {
                let what = if *pods { "all packets" } else { "the control plane's packets" };
                write!(f, "{what} from c{from} to c{to}{} are dropped", if *one_way { "" } else { " and back" })
            }
            Self::Isolate { cluster, replica } => write!(f, "replica c{cluster}-{replica} is cut off from the others"),
            Self::FillDisk { cluster, replica } => write!(f, "the disk of replica c{cluster}-{replica} is full"),
            Self::Source { cluster, fault } => write!(f, "the source of c{cluster} turns {fault:?}"),
            Self::Envoys { scope, state } => write!(f, "the Envoys in {scope} turn {state:?}"),
            Self::SlowLink { between: [a, b], milliseconds } => write!(f, "c{a} to c{b} takes {milliseconds} ms"),
            Self::ClockStep { cluster, seconds } => write!(f, "the clocks of c{cluster} are off by {seconds} s"),
            Self::Heal => write!(f, "all faults end"),
            Self::Settle => write!(f, "everything settles"),
            Self::Renew { cluster } => write!(f, "the control plane of c{cluster} is replaced by a new one"),
        }
    }
}

impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (number, Cluster { region, replicas, voter, network, hand_written, one_zone }) in
            self.clusters.iter().enumerate()
        {
            let (role, zones) = (if *voter { "voter" } else { "learner" }, if *one_zone { "one zone of " } else { "" });
            let gateway = if *hand_written { ", with a hand-written gateway" } else { "" };
            writeln!(
                f,
                "  c{number} is a {role} in {zones}r{region} on network {network}{gateway}; replicas: {replicas}"
            )?;
        }
        self.steps.iter().try_for_each(|Step { wait, event }| writeln!(f, "  +{wait:>3} s  {event}"))
    }
}
