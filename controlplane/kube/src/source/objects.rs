//! The fields of Services, EndpointSlices, Pods and Nodes that both sources keep, and how they are joined into local
//! services. Pure.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::{IpAddr, SocketAddr};
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use portolan_federation::addressing::{Families, Family, ServiceAddressing};
use portolan_topology::diagnostic::nearest;
use portolan_topology::duration::DurationText;
use portolan_topology::names::{ServiceId, ZoneName};
use portolan_topology::service::{Endpoint, EndpointsByZone, Health, LocalService, Port, Shard};

use super::details::Unapplied;

/// The label by which a slice names its Service.
pub(super) const SERVICE_NAME: &str = "kubernetes.io/service-name";
/// The label by which a Node names its zone.
pub(super) const NODE_ZONE: &str = "topology.kubernetes.io/zone";

/// The prefix of Portolan's annotations.
const PREFIX: &str = "portolan.dev/";
/// An endpoint's relative weight. On a Service, it is the default for its Pods.
const WEIGHT: &str = "weight";
/// Capacity in requests per second. On a Service, that of a ready endpoint of weight 1; on a Pod, the Pod's own.
const CAPACITY: &str = "capacity";
/// How long a new endpoint's share ramps up. A Pod's value is used only if its Service has none.
const WARMUP: &str = "warmup";
/// The key of the object's label that names its shard. A Service's shard is the default for its Pods.
const SHARD_LABEL: &str = "shard-label";
/// The largest weight. A hundred such endpoints stay far below the limit on a priority's total weight (2³²).
const MAX_WEIGHT: u32 = 1_000;
/// The largest capacity.
const MAX_CAPACITY: u32 = 10_000_000;
/// The longest warm-up.
const MAX_WARMUP: Duration = Duration::from_secs(3600);
/// The longest shard name, which is the limit of a Kubernetes label value.
const MAX_SHARD: usize = 63;

/// An object's labels, by key.
type Labels<'a> = dyn Fn(&str) -> Option<&'a str> + 'a;

/// The settings from an object's annotations.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Settings {
    /// [`WEIGHT`].
    pub weight: Option<NonZeroU32>,
    /// [`CAPACITY`].
    pub capacity: Option<NonZeroU32>,
    /// [`WARMUP`].
    pub warmup: Option<Duration>,
    /// The value of the label named by [`SHARD_LABEL`].
    pub shard: Option<Shard>,
}

impl Settings {
    /// Parses Portolan's annotations. An invalid one is ignored and returned with its key. The others still apply,
    /// because a mistyped number must not remove a service.
    pub(super) fn read<'a>(
        annotations: impl IntoIterator<Item = (&'a str, &'a str)>,
        labels: &Labels<'a>,
    ) -> (Self, Vec<(&'a str, String)>) {
        let mut settings = Self::default();
        let mut errors = Vec::new();
        for (key, text) in annotations {
            let read = match key.strip_prefix(PREFIX) {
                None => continue,
                Some(WEIGHT) => whole_number(text, MAX_WEIGHT).map(|weight| settings.weight = Some(weight)),
                Some(CAPACITY) => whole_number(text, MAX_CAPACITY).map(|capacity| settings.capacity = Some(capacity)),
                Some(WARMUP) => duration(text, MAX_WARMUP).map(|warmup| settings.warmup = Some(warmup)),
                Some(SHARD_LABEL) => shard(text, labels).map(|shard| settings.shard = Some(shard)),
                Some(unknown) => Err(unknown_annotation(unknown)),
            };
            if let Err(wrong) = read {
                errors.push((key, wrong));
            }
        }
        (settings, errors)
    }

    /// Whether no setting is present.
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

fn whole_number(text: &str, most: u32) -> Result<NonZeroU32, String> {
    let number = text.trim().parse().ok().filter(|number: &NonZeroU32| number.get() <= most);
    number.ok_or_else(|| format!("`{}` is not a whole number from 1 to {most}", short(text)))
}

fn duration(text: &str, most: Duration) -> Result<Duration, String> {
    let given = text.trim().parse::<DurationText>().ok().map(|DurationText(given)| given);
    let given = given.filter(|given| !given.is_zero() && *given <= most);
    let most = DurationText(most);
    given.ok_or_else(|| format!("`{}` is not a duration such as `30s` or `2m`, above 0s and up to {most}", short(text)))
}

fn shard(label: &str, labels: &Labels<'_>) -> Result<Shard, String> {
    match labels(label.trim()) {
        None => Err(format!("it has no label `{}`", short(label))),
        Some("") => Err(format!("its label `{}` is empty", short(label))),
        Some(shard) if shard.len() > MAX_SHARD => Err(format!("`{}` is longer than {MAX_SHARD} bytes", short(shard))),
        Some(shard) => Ok(shard.into()),
    }
}

fn unknown_annotation(name: &str) -> String {
    let known = [WEIGHT, CAPACITY, WARMUP, SHARD_LABEL];
    match nearest(name, known) {
        Some(known) => format!("unknown annotation; did you mean `{PREFIX}{known}`?"),
        None => {
            let [first @ .., last] = known.map(|name| format!("`{PREFIX}{name}`"));
            format!("unknown annotation; supported annotations are {} and {last}", first.join(", "))
        }
    }
}

/// Truncates user input for an error message.
fn short(text: &str) -> String {
    const MOST: usize = 40;
    let mut shown: String = text.chars().take(MOST).collect();
    if shown.len() < text.len() {
        shown.push('…');
    }
    shown
}

/// Parses a Service's `ipFamilies`.
pub(super) fn families<'a>(names: impl IntoIterator<Item = &'a String>) -> Families {
    let mut known = names.into_iter().filter_map(|name| Family::named(name));
    let first = known.next();
    [first, known.find(|family| Some(*family) != first)]
}

/// A Service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Service {
    pub id: ServiceId,
    pub families: Families,
    /// The TCP ports, in the Service's order.
    pub ports: Vec<Port>,
    pub settings: Settings,
    pub unapplied: Unapplied,
}

/// An EndpointSlice.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Slice {
    pub service: ServiceId,
    pub ports: Vec<SlicePort>,
    pub endpoints: Vec<SliceEndpoint>,
    /// The addresses of the endpoints that have a hostname.
    pub hosts: Box<[(Box<str>, IpAddr)]>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SlicePort {
    pub name: Option<String>,
    pub number: u16,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SliceEndpoint {
    pub address: IpAddr,
    pub health: Health,
    pub location: Arc<Location>,
    /// The Pod behind it.
    pub pod: Option<Box<str>>,
}

/// Where an endpoint runs.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(super) struct Location {
    /// The zone given in the slice.
    pub zone: Option<ZoneName>,
    /// Its Node, if the slice names no zone.
    pub node: Option<Box<str>>,
}

/// Interns locations, because most endpoints share theirs with others.
#[derive(Debug, Default)]
pub(super) struct Locations(BTreeSet<Arc<Location>>);

impl Locations {
    /// The shared instance that equals `location`.
    pub(super) fn shared(&mut self, location: Location) -> Arc<Location> {
        if let Some(known) = self.0.get(&location) {
            return known.clone();
        }
        let location = Arc::new(location);
        self.0.insert(location.clone());
        location
    }
}

/// The Pod and Node data that is joined with services.
#[derive(Debug, Default)]
pub(super) struct Surroundings {
    /// Pod settings, by namespace and name.
    pub pods: HashMap<(String, String), Settings>,
    /// Zones by Node.
    pub nodes: HashMap<String, ZoneName>,
}

impl Surroundings {
    /// The settings of an endpoint's Pod.
    fn pod(&self, service: &Service, endpoint: &SliceEndpoint) -> Option<&Settings> {
        let pod = endpoint.pod.as_ref().filter(|_| !self.pods.is_empty())?;
        self.pods.get(&(service.id.namespace().to_owned(), pod.to_string()))
    }

    fn zone(&self, endpoint: &SliceEndpoint) -> Option<ZoneName> {
        let of_node = || self.nodes.get(endpoint.location.node.as_deref()?).cloned();
        endpoint.location.zone.clone().or_else(of_node)
    }

    /// Joins a Service with its slices.
    pub(super) fn local_service(&self, service: &Service, slices: &[&Slice]) -> LocalService {
        // A dual-stack Pod is listed once per family, but is one endpoint. Use the Service's first family, unless no
        // endpoint has an address in it.
        self.in_family(service, slices, service.families[0].filter(|family| has_family(slices, *family)))
    }

    /// What other clusters need besides [`Surroundings::local_service`].
    pub(super) fn addressing(&self, service: &Service, slices: &[&Slice]) -> ServiceAddressing {
        let second = service.families[1].filter(|family| has_family(slices, *family));
        let second = second.map(|family| Arc::new(self.in_family(service, slices, Some(family))));
        let hosts = slices.iter().flat_map(|slice| slice.hosts.iter().cloned()).collect();
        ServiceAddressing { families: service.families, hosts, second }
    }

    /// The service with only the endpoints of `family`, or with all.
    fn in_family(&self, service: &Service, slices: &[&Slice], family: Option<Family>) -> LocalService {
        let capacity = self.capacity(service, slices);
        let of_port = |port: &Port| (port.number, self.endpoints(service, port, slices, family, capacity));
        LocalService {
            id: service.id.clone(),
            ports: service.ports.clone(),
            endpoints: service.ports.iter().map(of_port).collect(),
            capacity,
            warmup: self.warmup(service, slices),
        }
    }

    /// The capacity of an endpoint of weight 1. If the Service sets none, it is the lowest capacity among its Pods.
    fn capacity(&self, service: &Service, slices: &[&Slice]) -> Option<NonZeroU32> {
        let least = || self.pod_settings(service, slices).filter_map(|pod| pod.capacity).min();
        service.settings.capacity.or_else(least)
    }

    /// The warm-up period, of which xDS has only one per service. If the Service sets none, it is the longest among its
    /// Pods.
    fn warmup(&self, service: &Service, slices: &[&Slice]) -> Option<Duration> {
        let longest = || self.pod_settings(service, slices).filter_map(|pod| pod.warmup).max();
        service.settings.warmup.or_else(longest)
    }

    /// The settings of the Pods in a service's slices.
    fn pod_settings(&self, service: &Service, slices: &[&Slice]) -> impl Iterator<Item = &Settings> {
        slices.iter().flat_map(|slice| &slice.endpoints).filter_map(|endpoint| self.pod(service, endpoint))
    }

    /// The endpoints of one port. An address in several slices appears once, with its best health, because a new Pod
    /// may reuse the address of a terminating one while both are listed.
    fn endpoints(
        &self,
        service: &Service,
        port: &Port,
        slices: &[&Slice],
        family: Option<Family>,
        capacity: Option<NonZeroU32>,
    ) -> EndpointsByZone {
        let is_of = |family, endpoint: &SliceEndpoint| Family::of(endpoint.address) == family;
        let mut best: BTreeMap<SocketAddr, &SliceEndpoint> = BTreeMap::new();
        for slice in slices {
            // Service and slice ports are matched by name. A single port may be unnamed on both sides.
            let Some(target) = slice.ports.iter().find(|target| target.name == port.name) else { continue };
            for endpoint in slice.endpoints.iter().filter(|it| family.is_none_or(|family| is_of(family, it))) {
                let address = SocketAddr::new(endpoint.address, target.number);
                let known = best.entry(address).or_insert(endpoint);
                if rank(endpoint.health) < rank(known.health) {
                    *known = endpoint;
                }
            }
        }
        let mut zones: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (address, endpoint) in best {
            let pod = self.pod(service, endpoint);
            let carried = || pod?.capacity.zip(capacity).map(|(own, one)| weight_for(own, one));
            let own = pod.and_then(|pod| pod.weight).or_else(carried);
            let weight = own.or(service.settings.weight).unwrap_or(NonZeroU32::MIN);
            let shard = pod.and_then(|pod| pod.shard.clone()).or_else(|| service.settings.shard.clone());
            let listed = Endpoint { address, weight, health: endpoint.health, shard };
            zones.entry(self.zone(endpoint)).or_default().push(listed);
        }
        // These vectors are long-lived, so clone them to drop spare capacity. The allocator ignores a request to shrink
        // a block by less than half.
        zones.values_mut().for_each(|endpoints| *endpoints = endpoints.clone());
        zones.into()
    }
}

fn has_family(slices: &[&Slice], family: Family) -> bool {
    slices.iter().flat_map(|slice| &slice.endpoints).any(|endpoint| Family::of(endpoint.address) == family)
}

/// The weight for capacity `own`, given capacity `one` at weight 1, rounded to the nearest integer.
fn weight_for(own: NonZeroU32, one: NonZeroU32) -> NonZeroU32 {
    let nearest = (own.get() + one.get() / 2) / one;
    NonZeroU32::new(nearest.min(MAX_WEIGHT)).unwrap_or(NonZeroU32::MIN)
}

/// Lower is healthier.
fn rank(health: Health) -> u8 {
    match health {
        Health::Ready => 0,
        Health::Draining => 1,
        Health::NotReady => 2,
    }
}

/// An endpoint's health from its conditions. Defaults: `ready` is true, `serving` is `ready`, `terminating` is false.
pub(super) fn health(ready: Option<bool>, serving: Option<bool>, terminating: Option<bool>) -> Health {
    let ready = ready.unwrap_or(true);
    if terminating.unwrap_or(false) {
        if serving.unwrap_or(ready) { Health::Draining } else { Health::NotReady }
    } else if ready {
        Health::Ready
    } else {
        Health::NotReady
    }
}

/// Whether a port's protocol is one that xDS clients speak.
pub(super) fn is_tcp(protocol: Option<&str>) -> bool {
    protocol.is_none_or(|protocol| protocol == "TCP")
}

/// A port's name. An empty name counts as absent.
pub(super) fn port_name(name: Option<&str>) -> Option<String> {
    name.filter(|name| !name.is_empty()).map(str::to_owned)
}

/// A port's number, if it is in the valid range.
pub(super) fn port_number(number: i64) -> Option<u16> {
    u16::try_from(number).ok().filter(|port| *port > 0)
}

#[cfg(test)]
mod tests {
    use portolan_topology::service::EndpointCounts;

    use super::*;

    #[test]
    fn annotations_are_read_or_named() {
        let read = |key: &'static str, text: &'static str| {
            let (settings, errors) = Settings::read([("other/weight", "x"), (key, text)], &|_| None);
            (settings.weight.map(NonZeroU32::get), settings.capacity.map(NonZeroU32::get), errors)
        };
        assert_eq!(read("portolan.dev/weight", "20"), (Some(20), None, vec![]));
        assert_eq!(read("portolan.dev/capacity", " 250 "), (None, Some(250), vec![]));
        for hostile in ["-1", "0", "1e30", "abc", "", "1.5", "NaN", "99999999999999999999", "1001"] {
            let (weight, _, errors) = read("portolan.dev/weight", hostile);
            assert_eq!((weight, errors.len()), (None, 1), "{hostile}");
            assert_eq!(errors[0].1, format!("`{hostile}` is not a whole number from 1 to 1000"));
        }
        let (.., errors) = read("portolan.dev/wieght", "1");
        assert_eq!(errors, [("portolan.dev/wieght", "unknown annotation; did you mean `portolan.dev/weight`?".into())]);
        let long = "9".repeat(10_000).leak();
        assert!(read("portolan.dev/weight", long).2[0].1.len() < 120);
    }

    #[test]
    fn a_warm_up_is_a_duration() {
        let read = |text: &'static str| {
            let (settings, errors) = Settings::read([("portolan.dev/warmup", text)], &|_| None);
            (settings.warmup.map(|warmup| warmup.as_secs()), errors.into_iter().map(|(_, wrong)| wrong).next())
        };
        assert_eq!(read("90s"), (Some(90), None));
        assert_eq!(read(" 1h "), (Some(3600), None));
        for hostile in ["0s", "-5s", "2h", "60", "1e9s", "soon", "", "99999999999999999999h"] {
            let (warmup, error) = read(hostile);
            let wanted = format!("`{hostile}` is not a duration such as `30s` or `2m`, above 0s and up to 1h");
            assert_eq!((warmup, error), (None, Some(wanted)));
        }
    }

    #[test]
    fn a_shard_is_the_value_of_the_named_label() {
        let long = "x".repeat(64).leak();
        let labels = |key: &str| match key {
            "region" => Some("eu"),
            "empty" => Some(""),
            "long" => Some(&*long),
            _ => None,
        };
        let read = |text: &'static str| {
            let (settings, errors) = Settings::read([("portolan.dev/shard-label", text)], &labels);
            (settings.shard, errors.into_iter().map(|(_, wrong)| wrong).next())
        };
        assert_eq!(read("region"), (Some("eu".into()), None));
        assert_eq!(read("zone"), (None, Some("it has no label `zone`".to_owned())));
        assert_eq!(read("empty"), (None, Some("its label `empty` is empty".to_owned())));
        let wrong = format!("`{}…` is longer than 63 bytes", "x".repeat(40));
        assert_eq!(read("long"), (None, Some(wrong)));
    }

    #[test]
    fn health_follows_the_conditions() {
        let (yes, no) = (Some(true), Some(false));
        for (ready, serving, terminating, wanted) in [
            (None, None, None, Health::Ready),
            (yes, yes, no, Health::Ready),
            (no, yes, yes, Health::Draining),
            (no, no, yes, Health::NotReady),
            (no, yes, no, Health::NotReady),
            (yes, None, yes, Health::Draining),
        ] {
            assert_eq!(health(ready, serving, terminating), wanted, "{ready:?} {serving:?} {terminating:?}");
        }
    }

    #[test]
    fn a_pod_with_addresses_of_two_families_is_one_endpoint() {
        let service = |family| Service {
            unapplied: Default::default(),
            id: "checkout.shop".parse().unwrap(),
            families: [family, None],
            ports: vec![Port { number: 80, name: None }],
            settings: Settings { capacity: NonZeroU32::new(50), ..Settings::default() },
        };
        let slice = |addresses: [&str; 2]| Slice {
            hosts: [].into(),
            service: "checkout.shop".parse().unwrap(),
            ports: vec![SlicePort { name: None, number: 8080 }],
            endpoints: addresses
                .map(|address| SliceEndpoint {
                    address: address.parse().unwrap(),
                    health: Health::Ready,
                    location: Arc::default(),
                    pod: None,
                })
                .into(),
        };
        let (four, six) = (slice(["10.1.0.1", "10.1.0.2"]), slice(["fd00::1", "fd00::2"]));
        let shown = |family, slices: &[&Slice]| {
            let local = Surroundings::default().local_service(&service(family), slices);
            let endpoints = &local.endpoints[&80][&None];
            let capacity = local.capacity_of(EndpointCounts::of(endpoints));
            (endpoints[0].address.to_string(), endpoints.len(), capacity)
        };
        let both = [&six, &four];
        assert_eq!(shown(Some(Family::V4), &both), ("10.1.0.1:8080".into(), 2, Some(100.0)));
        assert_eq!(shown(Some(Family::V6), &both), ("[fd00::1]:8080".into(), 2, Some(100.0)));
        assert_eq!(shown(Some(Family::V4), &[&six]), ("[fd00::1]:8080".into(), 2, Some(100.0)), "it has no other");
        assert_eq!(shown(None, &both).1, 4, "who writes slices by hand means each");
    }

    #[test]
    fn a_pods_weight_overrides_its_services_and_a_nodes_zone_replaces_a_missing_one() {
        let weight = |number| NonZeroU32::new(number).unwrap();
        let zone: ZoneName = "z-1".parse().unwrap();
        let big = Settings { weight: Some(weight(8)), shard: Some("eu".into()), ..Settings::default() };
        let around = Surroundings {
            pods: [(("shop".to_owned(), "big".to_owned()), big)].into(),
            nodes: [("n".to_owned(), zone.clone())].into(),
        };
        let service = Service {
            unapplied: Default::default(),
            id: "checkout.shop".parse().unwrap(),
            families: [None; 2],
            ports: vec![Port { number: 80, name: None }],
            settings: Settings {
                weight: Some(weight(2)),
                capacity: Some(weight(50)),
                warmup: Some(Duration::from_secs(9)),
                shard: Some("us".into()),
            },
        };
        let endpoint = |last, pod: &str, node: Option<&str>| SliceEndpoint {
            address: IpAddr::from([10, 1, 0, last]),
            health: Health::Ready,
            location: Location { zone: None, node: node.map(Into::into) }.into(),
            pod: Some(pod.into()),
        };
        let slice = Slice {
            hosts: [].into(),
            service: service.id.clone(),
            ports: vec![SlicePort { name: None, number: 8080 }],
            endpoints: vec![endpoint(1, "big", Some("n")), endpoint(2, "small", Some("unknown"))],
        };
        let local = around.local_service(&service, &[&slice]);
        assert_eq!(local.endpoints[&80][&Some(zone)][0].weight, weight(8));
        assert_eq!(local.endpoints[&80][&None][0].weight, weight(2));
        let shards = local.endpoints[&80].values().map(|endpoints| endpoints[0].shard.as_deref());
        assert_eq!(shards.collect::<Vec<_>>(), [Some("us"), Some("eu")]);
        assert_eq!((local.capacity, local.warmup), (Some(weight(50)), Some(Duration::from_secs(9))));
    }

    #[test]
    fn what_a_pod_carries_becomes_its_weight() {
        let number = |number| NonZeroU32::new(number).unwrap();
        let pods = [("a", 100), ("b", 240), ("c", 1)].map(|(name, capacity)| {
            let settings = Settings { capacity: Some(number(capacity)), ..Settings::default() };
            (("shop".to_owned(), name.to_owned()), settings)
        });
        let around =
            |count: usize| Surroundings { pods: pods.iter().take(count).cloned().collect(), ..Default::default() };
        let service = |capacity: Option<u32>| Service {
            unapplied: Default::default(),
            id: "checkout.shop".parse().unwrap(),
            ports: vec![Port { number: 80, name: None }],
            families: [None; 2],
            settings: Settings { capacity: capacity.map(number), weight: Some(number(4)), ..Settings::default() },
        };
        let endpoint = |last, pod: &str| SliceEndpoint {
            address: IpAddr::from([10, 1, 0, last]),
            health: Health::Ready,
            location: Arc::default(),
            pod: Some(pod.into()),
        };
        let slice = Slice {
            hosts: [].into(),
            service: "checkout.shop".parse().unwrap(),
            ports: vec![SlicePort { name: None, number: 8080 }],
            endpoints: vec![endpoint(1, "a"), endpoint(2, "b"), endpoint(3, "c")],
        };
        let read = |around: Surroundings, service: Service| {
            let local = around.local_service(&service, &[&slice]);
            let weights = local.endpoints[&80][&None].iter().map(|endpoint| endpoint.weight.get()).collect::<Vec<_>>();
            (local.capacity.map(NonZeroU32::get), weights)
        };
        assert_eq!(read(around(3), service(Some(10))), (Some(10), vec![10, 24, 1]), "in units of the Service's");
        assert_eq!(read(around(2), service(None)), (Some(100), vec![1, 2, 4]), "the third says nothing");
        assert_eq!(read(around(0), service(None)), (None, vec![4, 4, 4]));
    }

    #[test]
    fn the_longest_warm_up_of_the_pods_is_the_default_for_the_service() {
        let warmup = |seconds| Settings { warmup: Some(Duration::from_secs(seconds)), ..Settings::default() };
        let pods = [("a", 20), ("b", 30), ("of-another", 90)];
        let pods = pods.map(|(name, seconds)| (("shop".to_owned(), name.to_owned()), warmup(seconds)));
        let around = Surroundings { pods: pods.into(), ..Surroundings::default() };
        let endpoint = |last, pod: &str| SliceEndpoint {
            address: IpAddr::from([10, 1, 0, last]),
            health: Health::Ready,
            location: Arc::default(),
            pod: Some(pod.into()),
        };
        let slice = Slice {
            hosts: [].into(),
            service: "checkout.shop".parse().unwrap(),
            ports: vec![SlicePort { name: None, number: 8080 }],
            endpoints: vec![endpoint(1, "a"), endpoint(2, "b"), endpoint(3, "silent")],
        };
        let read = |settings| {
            let ports = vec![Port { number: 80, name: None }];
            let service = Service {
                unapplied: Default::default(),
                id: slice.service.clone(),
                ports,
                families: [None; 2],
                settings,
            };
            around.local_service(&service, &[&slice]).warmup.map(|warmup| warmup.as_secs())
        };
        assert_eq!(read(Settings::default()), Some(30));
        assert_eq!(read(warmup(5)), Some(5));
    }
}
