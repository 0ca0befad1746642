//! Finds names whose calls have no endpoint or suddenly fail. Each replica evaluates its own clients and shares the
//! result, so that any replica reports the outages of the whole cluster.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use portolan_core::catalog::LiveCatalog;
use portolan_core::catalog::model::Inputs;
use portolan_core::catalog::served::{NameScope, PortRef};
use portolan_core::gateway::objects::ObjectName;
use portolan_core::readiness::Readiness;
use portolan_core::tasks;
use portolan_federation::exchange::Exchange;
use portolan_xds::resources::cache::unserved::{Cause, Unserved};
use portolan_xds::resources::name::ResourceName;
use portolan_xds::xds::server::XdsServer;
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;
use tokio_util::task::AbortOnDropHandle;

use super::{ERRORS_RISING, Kind, NO_ENDPOINTS};
use crate::admin::model::Problem;
use crate::feedback::errors::{Errors, Rise};
use crate::feedback::held::{Failing, Name, Stranded};
use crate::feedback::{Feedback, Refused};

/// A lack of endpoints is an outage once this many checks in a row, a second apart, have found it. Objects that arrive
/// out of order cause shorter ones.
const CHECKS: u32 = 4;
/// The same for a name without an answer, which may have to come from another cluster that has just restarted.
const UNANSWERED_CHECKS: u32 = 20;
/// The most outages of one kind that are listed.
const MAX_LISTED: usize = 100;

/// Replicas share only messages, so these texts also mark their cause.
const ABSENT: &str = "does not exist";
const REFUSED: &str = "has no endpoint that accepts connections";
const UNANSWERED: &str = "is not served until other clusters send their endpoints or policy";

/// Each kind of outage, the exchange topic in which replicas share it, and its fix.
const OUTAGES: [(Kind, &str, &str); 2] = [
    (
        NO_ENDPOINTS,
        "outages-no-endpoints",
        "restore the service's pods, or correct its route or policy; `portolan explain` shows why endpoints are not used",
    ),
    (
        ERRORS_RISING,
        "outages-errors-rising",
        "check the service's last rollout and its dependencies; `portolan loads` shows where calls fail",
    ),
];

/// Messages, by a key that stays the same while the condition lasts.
pub(crate) type Found = BTreeMap<String, String>;

/// The running checks. Dropping this stops them.
pub(crate) struct Outages {
    /// Those of the whole cluster, in the order of [`OUTAGES`].
    found: watch::Receiver<[Found; 2]>,
    _task: AbortOnDropHandle<()>,
}

impl Outages {
    pub(crate) fn start(
        catalog: Arc<LiveCatalog>,
        xds: &XdsServer,
        feedback: &Feedback,
        readiness: Readiness,
        exchange: Exchange,
    ) -> Self {
        let (slot, found) = watch::channel(<[Found; 2]>::default());
        let (cache, gateways) = (xds.services().clone(), xds.gateways().clone());
        let Feedback { errors, refused, stranded, failing, .. } = feedback.clone();
        let task = tasks::spawn("outages", async move {
            // A replica that is starting may not know of endpoints yet.
            readiness.wait().await;
            let cluster = catalog.with_inputs(|inputs| inputs.cluster.clone());
            let mut checks = tokio::time::interval(Duration::from_secs(1));
            checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            let (mut streaks, mut were_refused) = (Streaks::default(), BTreeSet::new());
            loop {
                checks.tick().await;
                let rises: Found = errors.lock().step().into_iter().map(errors_rising).collect();
                let has_pods = |name: &Name| catalog.with_inputs(|inputs| has_pods(inputs, name));
                let (refused, failing) = (refused.borrow().clone(), failing.borrow().clone());
                let mut unserved = cache.unserved();
                unserved.extend(gateways.unserved(&cluster));
                ignore_working(&mut unserved, &errors);
                continue_refusals(&mut were_refused, &refused, &slot.borrow()[0], &mut unserved);
                let (names, mut lacking) = without_endpoints(unserved, &refused, &failing, has_pods);
                stranded.send_replace(names);
                lacking.extend(gateways.missing().iter().map(no_gateway));
                let mut all = [streaks.lasting(lacking), rises.into_iter().take(MAX_LISTED).collect()];
                let shared = exchange.shared().borrow().clone();
                for ((_, topic, _), found) in OUTAGES.into_iter().zip(&mut all) {
                    exchange.share(
                        topic,
                        found.iter().map(|(key, text)| (key.clone(), Bytes::from(text.clone()))).collect(),
                    );
                    for (key, text) in shared.topic(topic).flat_map(|(_, entries)| entries.iter()) {
                        found.entry(key.clone()).or_insert_with(|| String::from_utf8_lossy(text).into_owned());
                    }
                }
                slot.send_if_modified(|before| std::mem::replace(before, all) != *before);
                // A loop that is always late would otherwise count as stalled.
                tokio::task::yield_now().await;
            }
        });
        Self { found, _task: task }
    }

    pub(crate) fn found(&self) -> watch::Receiver<[Found; 2]> {
        self.found.clone()
    }

    pub(in crate::admin) fn problems(&self) -> Vec<Problem> {
        let all = OUTAGES.into_iter().zip(self.found.borrow().clone());
        all.flat_map(|((kind, _, fix), found)| most_severe(found).map(move |(_, it)| kind.problem(it, fix))).collect()
    }
}

/// A client that has reconnected needs no answer while the endpoints that it has work.
fn ignore_working(unserved: &mut Vec<Unserved>, errors: &Mutex<Errors>) {
    let working = LazyCell::new(|| errors.lock().working());
    unserved.retain(|it| it.cause != Cause::Unanswered || !working(&it.name));
}

/// Removing pods that refuse connections does not end their outage, although without reports the name looks unused.
/// `names` keeps those that were refused, until they are served again or nobody subscribes.
fn continue_refusals(names: &mut BTreeSet<String>, refused: &[Refused], listed: &Found, unserved: &mut [Unserved]) {
    // Only one replica has probes. The others have its messages.
    let listed = listed.values().filter_map(|it| Some(it.split_once(REFUSED)?.0.trim_end().to_owned()));
    let before = std::mem::replace(names, refused.iter().map(|it| it.name.to_string()).chain(listed).collect());
    for it in unserved.iter_mut().filter(|it| before.contains(&it.name.to_string())) {
        it.is_dialed = true;
        names.insert(it.name.to_string());
    }
}

/// The names whose calls find no endpoint, and the outages among them.
fn without_endpoints(
    unserved: Vec<Unserved>,
    refused: &[Refused],
    failing: &Failing,
    has_pods: impl Fn(&Name) -> bool,
) -> (Stranded, Found) {
    let (mut stranded, mut found) = (Stranded::new(), Found::new());
    let mut add = |name: Option<&Name>, (key, mut message): (String, String)| {
        if let Some(((service, _), rate)) = name.and_then(|name| failing.get_key_value(name)) {
            message.push_str(&format!("; an estimated {rate:.0} calls/s to {service} fail"));
        }
        found.insert(key, message);
    };
    let name_of = |name: &ResourceName| (name.service.clone(), name.scope);
    let port_of = |name: &ResourceName| if let PortRef::Number(port) = name.port { Some(port) } else { None };
    // These may have been removed while they were called. One client can subscribe to thousands.
    let absent = unserved.iter().filter(|it| it.cause == Cause::Absent);
    let absent = BTreeSet::from_iter(absent.filter_map(|it| Some((name_of(&it.name), port_of(&it.name)?))));
    let missing_ports = BTreeSet::from_iter(absent.into_iter().filter(|(name, _)| has_pods(name)).take(MAX_LISTED));
    let lacks_port = |name: &ResourceName| port_of(name).is_some_and(|it| missing_ports.contains(&(name_of(name), it)));
    for it in unserved {
        let name = match &it.cause {
            Cause::Idle => Some(&it.name),
            Cause::Absent if lacks_port(&it.name) => Some(&it.name),
            Cause::IdleBackend(backend) => Some(backend),
            Cause::Absent | Cause::Unanswered | Cause::InvalidBackend => None,
        };
        let (name, port) = (name.map(name_of), name.and_then(port_of));
        let pods = name.clone().map(|name| (has_pods(&name), name));
        let is_unused = |(has_pods, name): &(bool, Name)| !has_pods && !it.is_dialed && !failing.contains_key(name);
        if it.cause != Cause::Idle || !pods.as_ref().is_some_and(is_unused) {
            add(name.as_ref(), no_endpoints(it));
        }
        stranded.extend(pods.map(|(has_pods, name)| (name, port, has_pods)));
    }
    for it in refused {
        add(Some(&name_of(&it.name)), no_connections(it));
        stranded.insert((name_of(&it.name), port_of(&it.name), true));
    }
    (stranded, found)
}

/// Whether a cluster that the name covers lists any pod, usable or not.
fn has_pods(inputs: &Inputs, (service, scope): &Name) -> bool {
    let own = inputs.local.services.get(service).into_iter().flat_map(|it| it.counts_by_zone().into_values());
    let others = inputs.remote.clusters.values().filter(|_| *scope == NameScope::Federation);
    let others =
        others.filter_map(|it| it.services.get(service)).flat_map(|it| it.zones.values().map(|it| it.endpoints));
    own.chain(others).any(|counts| counts.total > 0)
}

/// How many checks in a row have found each condition.
#[derive(Default)]
struct Streaks(BTreeMap<String, u32>);

impl Streaks {
    /// Counts one check, and returns the part of `found` that has lasted.
    fn lasting(&mut self, found: Found) -> Found {
        let longer = |key: &String| (key.clone(), self.0.get(key).map_or(1, |checks| checks.saturating_add(1)));
        self.0 = found.keys().map(longer).collect();
        let needed = |message: &str| if message.contains(UNANSWERED) { UNANSWERED_CHECKS } else { CHECKS };
        most_severe(found.into_iter().filter(|(key, message)| self.0[key] >= needed(message))).collect()
    }
}

/// Whether `message` is about a name that does not exist. One client can subscribe to thousands of those.
pub(in crate::admin) fn is_absent(message: &str) -> bool {
    message.contains(ABSENT)
}

/// As many of `found` as are listed.
fn most_severe(found: impl IntoIterator<Item = (String, String)>) -> impl Iterator<Item = (String, String)> {
    let mut found = Vec::from_iter(found);
    found.sort_by_cached_key(|(_, message)| (is_absent(message), message.contains(UNANSWERED)));
    found.into_iter().take(MAX_LISTED)
}

fn no_endpoints(Unserved { name, cluster, cause, .. }: Unserved) -> (String, String) {
    let key = match &cause {
        Cause::IdleBackend(backend) => format!("{name} {cluster} {backend}"),
        _ => format!("{name} {cluster}"),
    };
    let why = match cause {
        Cause::Absent => ABSENT.to_owned(),
        Cause::Unanswered => UNANSWERED.to_owned(),
        Cause::Idle => "has no usable endpoint".to_owned(),
        Cause::IdleBackend(backend) => format!("is routed to {backend}, which has no usable endpoint"),
        Cause::InvalidBackend => "is routed to a missing or invalid backend".to_owned(),
    };
    (key, format!("{name} {why}, and clients in {cluster} subscribe to it"))
}

fn no_gateway(name: &ObjectName) -> (String, String) {
    (name.to_string(), format!("{name} {ABSENT} as a Gateway of a Portolan class, so its Envoys have no listeners"))
}

fn no_connections(Refused { name, cluster, dialed }: &Refused) -> (String, String) {
    let subject = match dialed {
        Some(dialed) => {
            // Only a cluster-local name is routed to a cluster-local backend.
            let dialed =
                ResourceName { service: dialed.service.clone(), port: PortRef::Number(dialed.port), ..name.clone() };
            format!("{dialed} is routed to {name}, which")
        }
        None => name.to_string(),
    };
    let message = format!("{subject} {REFUSED}, and clients in {cluster} subscribe to it");
    (message.clone(), message)
}

fn errors_rising(Rise { name, recent, usual }: Rise) -> (String, String) {
    let before = if usual < recent { format!(", up from {:.0}%", 100.0 * usual) } else { String::new() };
    (name.to_string(), format!("{name} fails {:.0}% of its calls{before}", 100.0 * recent))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(keys: impl IntoIterator<Item = usize>) -> Found {
        keys.into_iter().map(|key| (key.to_string(), String::new())).collect()
    }

    #[test]
    fn only_an_unbroken_condition_is_an_outage_and_their_number_is_bounded() {
        let mut streaks = Streaks::default();
        (1..CHECKS).for_each(|_| assert_eq!(streaks.lasting(found([1, 2])), found([])));
        assert_eq!(streaks.lasting(found([1])), found([1]));
        assert_eq!(streaks.lasting(found([1, 2])), found([1]));
        let listed = (0..CHECKS).map(|_| streaks.lasting(found(0..1000)).len());
        assert_eq!(listed.max(), Some(MAX_LISTED));
    }

    #[test]
    fn missing_names_do_not_displace_an_outage() {
        let unserved = |name: &str, cause| {
            no_endpoints(Unserved {
                name: name.parse().unwrap(),
                cluster: "a".parse().unwrap(),
                cause,
                is_dialed: true,
            })
        };
        let missing = (0..5000).map(|n| unserved(&format!("a{n}.shop"), Cause::Absent));
        let (found, mut streaks) =
            (Found::from_iter(missing.chain([unserved("z.shop", Cause::Idle)])), Streaks::default());
        let listed = (0..CHECKS).map(|_| streaks.lasting(found.clone())).last().unwrap();
        assert!(most_severe(listed).next().unwrap().1.starts_with("z.shop has no usable endpoint"));
    }
}
