//! Models a gateway's Envoy, from observed behavior, while routes change. Envoy applies a route at once, but activates
//! a cluster only when it has its endpoints. No route may point to a cluster that is not active yet.

use std::collections::{BTreeMap, HashMap, VecDeque};

use proptest::prelude::*;

use super::*;
use crate::xds::delta::{self, Delta};
use crate::xds::sotw::{self, StateOfTheWorld};

/// The `http1/` clusters share their endpoints with the other two.
const CLUSTERS: [&str; 4] = ["a", "b", "http1/a", "http1/b"];
const ASSIGNMENTS: [&str; 2] = ["a", "b"];
const LISTENER: &str = "l";
const ROUTES: &str = "r";
/// The marker that makes the Envoy NACK routes.
const SPOILED: &str = "!";

/// What happens next.
#[derive(Debug, Clone)]
enum Step {
    /// The gateway's routes lead to exactly these clusters.
    Lead(BTreeSet<usize>),
    /// Makes the routes invalid for the Envoy, or valid again.
    Spoil(bool),
    /// A cluster changes, and its endpoints do not.
    Change(usize),
    /// An endpoint assignment becomes known, or changes.
    Endpoints(usize),
    /// The server sends its pending responses.
    Flush,
    /// The Envoy receives the oldest in-flight response.
    Deliver,
    /// The server receives the oldest in-flight request.
    Hear,
    /// The Envoy's 15 s wait for endpoints times out.
    GiveUp,
    /// Delivers all in-flight messages, then breaks the connection. While the Envoy is disconnected, one cluster
    /// changes and the routes may change. The server receives `heard` of the first requests before it responds.
    Reconnect { leads: Option<BTreeSet<usize>>, changed: usize, heard: usize },
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let leads = || prop::collection::btree_set(0..CLUSTERS.len(), 0..4);
    let reconnect = (prop::option::of(leads()), 0..CLUSTERS.len(), 1..5_usize);
    let step = prop_oneof![
        3 => leads().prop_map(Step::Lead),
        1 => (0..CLUSTERS.len()).prop_map(Step::Change),
        2 => (0..ASSIGNMENTS.len()).prop_map(Step::Endpoints),
        1 => any::<bool>().prop_map(Step::Spoil),
        6 => Just(Step::Flush),
        8 => Just(Step::Deliver),
        8 => Just(Step::Hear),
        1 => Just(Step::GiveUp),
        1 => reconnect.prop_map(|(leads, changed, heard)| Step::Reconnect { leads, changed, heard }),
    ];
    prop::collection::vec(step, 0..120)
}

/// A request, with the fields of both variants.
#[derive(Debug)]
struct Asked {
    kind: Kind,
    /// All subscribed names.
    names: Vec<String>,
    /// The names added since the last request.
    new: Vec<String>,
    /// The names removed since the last request.
    gone: Vec<String>,
    /// The versions that the Envoy holds, by name. Only a stream's first request uses them.
    held: HashMap<String, String>,
    version: String,
    nonce: String,
    error: Option<&'static str>,
}

trait Spoken: Variant {
    /// Whether clusters that are left out of a response are gone.
    const WHOLE: bool;

    fn hear(stream: &mut Stream<Self>, asked: &Asked) -> Changes;
}

impl Spoken for StateOfTheWorld {
    const WHOLE: bool = true;

    fn hear(stream: &mut Stream<Self>, asked: &Asked) -> Changes {
        let Asked { kind, names, version, nonce, .. } = asked;
        let request = sotw::Request { kind: *kind, version_info: version, names, nonce, error: asked.error };
        stream.request(request, Instant::now()).unwrap().1
    }
}

impl Spoken for Delta {
    const WHOLE: bool = false;

    fn hear(stream: &mut Stream<Self>, asked: &Asked) -> Changes {
        let Asked { kind, new, gone, held, nonce, .. } = asked;
        let (kind, initial_versions) = (*kind, held);
        let request =
            delta::Request { kind, subscribe: new, unsubscribe: gone, initial_versions, nonce, error: asked.error };
        stream.request(request, Instant::now()).unwrap().1
    }
}

/// The Envoy's side.
#[derive(Default)]
struct Envoy {
    /// The resources received of each type, by name.
    has: [BTreeMap<String, Encoded>; Kind::ALL.len()],
    /// The clusters that wait for endpoints.
    warming: BTreeSet<String>,
    /// The active clusters.
    in_service: BTreeSet<String>,
    /// Where its routes lead.
    routes: BTreeSet<String>,
    /// The subscribed names of each type.
    names: [BTreeSet<String>; Kind::ALL.len()],
    /// The last version and nonce of each type.
    last: [(String, String); Kind::ALL.len()],
    /// CDS ACKs that are delayed while any cluster is warming.
    kept_back: Vec<Asked>,
}

struct World<V> {
    server: Stream<V>,
    /// `None`: it is not known yet where the gateway's routes lead.
    leads: Option<BTreeSet<usize>>,
    spoiled: bool,
    /// How often each resource changed; endpoints of which nothing is known are not in it.
    contents: BTreeMap<(Kind, &'static str), u32>,
    under_way: VecDeque<Response>,
    requests: VecDeque<Asked>,
    envoy: Envoy,
}

impl<V: Spoken> World<V> {
    fn new() -> Self {
        let mut world = Self {
            server: Stream::default(),
            leads: None,
            spoiled: false,
            contents: BTreeMap::new(),
            under_way: VecDeque::new(),
            requests: VecDeque::new(),
            envoy: Envoy::default(),
        };
        world.ask(Kind::Cds, BTreeSet::new());
        world
    }

    fn lookup(&self, kind: Kind, name: &Arc<str>) -> Lookup {
        let content = match kind {
            Kind::Rds => {
                let leads = self.leads.iter().flatten().map(|at| CLUSTERS[*at]);
                leads.chain(self.spoiled.then_some(SPOILED)).collect::<Vec<_>>().join(" ")
            }
            _ => match self.contents.get(&(kind, &**name)) {
                None if kind == Kind::Eds => return Lookup::Unknown,
                changes => format!("{changes:?}"),
            },
        };
        Lookup::Present(match name.strip_prefix("http1/") {
            Some(assignment) => Encoded::cluster(name.clone(), assignment.into(), content.as_bytes()),
            None => Encoded::new(kind, name.clone(), content.as_bytes()),
        })
    }

    fn changed(&mut self, kind: Kind, name: &'static str) {
        *self.contents.entry((kind, name)).or_default() += 1;
        let name = name.into();
        let lookup = self.lookup(kind, &name);
        self.server.update(kind, &name, lookup);
    }

    fn follow(&mut self, kind: Kind, changes: Changes) {
        for name in changes.added {
            let lookup = self.lookup(kind, &name);
            self.server.update(kind, &name, lookup);
        }
    }

    /// The Envoy asks for exactly these by name.
    fn ask(&mut self, kind: Kind, names: BTreeSet<String>) {
        let before = std::mem::replace(&mut self.envoy.names[kind as usize], names.clone());
        let new = names.difference(&before).cloned().collect();
        let gone: Vec<String> = before.difference(&names).cloned().collect();
        let has = &mut self.envoy.has[kind as usize];
        has.retain(|name, _| !gone.contains(name));
        let held = has.iter().map(|(name, encoded)| (name.clone(), encoded.version().to_string())).collect();
        let (version, nonce) = if V::WHOLE { self.envoy.last[kind as usize].clone() } else { Default::default() };
        self.requests.push_back(Asked {
            kind,
            names: names.into_iter().collect(),
            new,
            gone,
            held,
            version,
            nonce,
            error: None,
        });
    }

    fn deliver(&mut self) -> bool {
        let Some(response) = self.under_way.pop_front() else { return false };
        let kind = response.kind;
        let (version, nonce) = (response.version.to_string(), response.nonce());
        self.envoy.last[kind as usize] = (version.clone(), nonce.clone());
        let names = self.envoy.names[kind as usize].iter().cloned().collect();
        let (new, gone, held) = (Vec::new(), Vec::new(), HashMap::new());
        let answer = Asked { kind, names, new, gone, held, version, nonce, error: None };
        if kind == Kind::Rds && response.resources.iter().any(|routes| routes.bytes().ends_with(SPOILED.as_bytes())) {
            self.requests.push_back(Asked { error: Some("no"), ..answer });
            return true;
        }
        if kind == Kind::Cds {
            self.envoy.kept_back.push(answer);
            self.take_clusters(&response);
            return true;
        }
        self.requests.push_back(answer);
        let delivered = response.resources.iter().map(|encoded| (encoded.name().to_string(), encoded.clone()));
        self.envoy.has[kind as usize].extend(delivered);
        match kind {
            Kind::Eds => {
                let clusters = &self.envoy.has[Kind::Cds as usize];
                let came = |cluster: &String| {
                    let assignment = clusters[cluster].assignment();
                    response.resources.iter().any(|encoded| encoded.name() == assignment)
                };
                let warm: Vec<_> = self.envoy.warming.iter().filter(|cluster| came(cluster)).cloned().collect();
                self.take_into_service(warm);
            }
            Kind::Lds => {
                if self.envoy.names[Kind::Rds as usize].is_empty() {
                    self.ask(Kind::Rds, [ROUTES.to_owned()].into());
                }
            }
            // It keeps routes that a response leaves out or removes.
            _ if response.resources.is_empty() => {}
            _ => {
                let text = String::from_utf8(response.resources[0].bytes().to_vec()).unwrap();
                self.envoy.routes = text.split_whitespace().map(str::to_owned).collect();
                let (routes, in_service) = (&self.envoy.routes, &self.envoy.in_service);
                assert!(routes.is_subset(in_service), "calls to {:?} fail", routes - in_service);
            }
        }
        true
    }

    fn take_clusters(&mut self, response: &Response) {
        let envoy = &mut self.envoy;
        let there: BTreeSet<&str> = response.resources.iter().map(|encoded| &**encoded.name()).collect();
        let gone = |name: &str| {
            response.removed.iter().any(|removed| **removed == *name) || (V::WHOLE && !there.contains(name))
        };
        let clusters = &mut envoy.has[Kind::Cds as usize];
        for name in clusters.keys().filter(|name| gone(name)).cloned().collect::<Vec<_>>() {
            assert!(!envoy.routes.contains(&name), "a route still leads to {name}");
            clusters.remove(&name);
            envoy.warming.remove(&name);
            envoy.in_service.remove(&name);
        }
        for encoded in &response.resources {
            let name = encoded.name().to_string();
            if clusters.insert(name.clone(), encoded.clone()).as_ref() != Some(encoded) {
                envoy.warming.insert(name);
            }
        }
        let assignments: BTreeSet<String> = clusters.values().map(|encoded| encoded.assignment().to_string()).collect();
        if assignments != envoy.names[Kind::Eds as usize] {
            self.ask(Kind::Eds, assignments);
        }
        self.take_into_service(Vec::new());
    }

    fn take_into_service(&mut self, clusters: Vec<String>) {
        for cluster in clusters {
            self.envoy.warming.remove(&cluster);
            self.envoy.in_service.insert(cluster);
        }
        if self.envoy.warming.is_empty() {
            self.requests.extend(self.envoy.kept_back.drain(..));
            // It asks for listeners when its first clusters are warm.
            if self.envoy.last[Kind::Lds as usize].1.is_empty() {
                self.ask(Kind::Lds, BTreeSet::new());
            }
        }
    }

    fn step(&mut self, step: Step) {
        match step {
            Step::Lead(clusters) => {
                self.leads = Some(clusters);
                self.lead();
                let changes = self.server.set_members(Kind::Lds, [LISTENER.into()].into());
                self.follow(Kind::Lds, changes);
                let routes = self.lookup(Kind::Rds, &ROUTES.into());
                self.server.update(Kind::Rds, ROUTES, routes);
            }
            Step::Spoil(spoiled) => {
                self.spoiled = spoiled;
                self.step(Step::Lead(self.leads.clone().unwrap_or_default()));
            }
            Step::Change(at) => self.changed(Kind::Cds, CLUSTERS[at]),
            Step::Endpoints(at) => self.changed(Kind::Eds, ASSIGNMENTS[at]),
            Step::Flush => {
                let responses = self.server.flush();
                self.under_way.extend(responses);
            }
            Step::Deliver => {
                self.deliver();
            }
            Step::Hear => {
                self.hear();
            }
            Step::GiveUp => self.take_into_service(self.envoy.warming.iter().cloned().collect()),
            Step::Reconnect { leads, changed, heard } => self.reconnect(leads, changed, heard),
        }
    }

    /// Passes the clusters that the gateway's routes use to the server.
    fn lead(&mut self) {
        let Some(leads) = &self.leads else { return };
        let changes = self.server.set_clusters(leads.iter().map(|at| CLUSTERS[*at].into()).collect());
        self.follow(Kind::Cds, changes);
    }

    fn reconnect(&mut self, leads: Option<BTreeSet<usize>>, changed: usize, heard: usize) {
        self.settle();
        self.step(Step::GiveUp);
        self.settle();
        self.server = Stream::default();
        self.step(Step::Lead(leads.or_else(|| self.leads.clone()).unwrap_or_default()));
        self.step(Step::Change(changed));
        for kind in [Kind::Cds, Kind::Eds, Kind::Lds, Kind::Rds] {
            let nonce = std::mem::take(&mut self.envoy.last[kind as usize].1);
            let names = std::mem::take(&mut self.envoy.names[kind as usize]);
            if kind == Kind::Cds || !nonce.is_empty() || !names.is_empty() {
                self.ask(kind, names);
            }
        }
        for _ in 0..heard {
            self.hear();
        }
        self.step(Step::Flush);
        while self.hear() {}
    }

    fn hear(&mut self) -> bool {
        let Some(asked) = self.requests.pop_front() else { return false };
        let changes = V::hear(&mut self.server, &asked);
        self.follow(asked.kind, changes);
        self.lead();
        true
    }

    /// Delivers messages until none is in flight. Panics if the exchange does not end.
    fn settle(&mut self) {
        for _ in 0..100 {
            while self.hear() {}
            self.step(Step::Flush);
            if self.under_way.is_empty() {
                return;
            }
            while self.deliver() {}
        }
        panic!("server and Envoy talk for ever");
    }
}

/// Runs `steps`, then makes every resource known and delivers all messages.
fn play<V: Spoken>(steps: Vec<Step>) {
    let mut world = World::<V>::new();
    for step in steps {
        world.step(step);
    }
    world.step(Step::Spoil(false));
    for (at, name) in ASSIGNMENTS.into_iter().enumerate() {
        // Leave known endpoints unchanged: an update would hide a failure to resend them to a warming Envoy.
        if !world.contents.contains_key(&(Kind::Eds, name)) {
            world.step(Step::Endpoints(at));
        }
    }
    world.settle();
    let leads: BTreeSet<String> = world.leads.iter().flatten().map(|at| CLUSTERS[*at].to_owned()).collect();
    let Envoy { routes, in_service, warming, .. } = world.envoy;
    assert_eq!((&routes, &in_service, warming), (&leads, &leads, BTreeSet::new()));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 256, ..ProptestConfig::default() })]

    #[test]
    fn no_route_leads_an_envoy_to_a_cluster_that_it_does_not_serve_yet(steps in steps()) {
        play::<StateOfTheWorld>(steps.clone());
        play::<Delta>(steps);
    }
}
