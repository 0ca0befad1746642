//! Runs a model client against random histories. Once no message is in flight, it must hold the current resources.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use proptest::prelude::*;

use super::*;
use crate::resources::Encoded;

const NAMES: [&str; 4] = ["a", "b", "c", "d"];
/// See [`Step::Set`].
const NAMELESS: u32 = 102;

/// What happens next.
#[derive(Debug, Clone)]
enum Step {
    /// Sets a resource's content. 0 means absent, and the client NACKs 100 and above. The NACK of [`NAMELESS`] does not
    /// name the resource.
    Set(Kind, usize, u32),
    /// The resource is unknown to the server.
    Forget(Kind, usize),
    /// The client subscribes to exactly these names, using its latest nonce.
    Subscribe(Kind, BTreeSet<usize>),
    /// The client turns its wildcard subscription on or off.
    Wildcard(Kind, bool),
    /// Sets the names that the wildcard covers.
    Members(Kind, BTreeSet<usize>),
    /// The server sends its pending responses.
    Flush,
    /// The client receives the oldest in-flight response, and ACKs or NACKs it.
    Deliver,
    /// The server receives the oldest in-flight request.
    Hear,
    /// The connection breaks and in-flight messages are lost. The client keeps its resources and resubscribes.
    Reconnect,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let kind = || prop::sample::select(&Kind::ALL[..]);
    let complete = || prop::sample::select(vec![Kind::Cds, Kind::Lds]);
    let name = || 0..NAMES.len();
    let names = move || prop::collection::btree_set(name(), 0..4);
    let content = prop_oneof![1 => Just(0_u32), 6 => 1..4_u32, 2 => 100..103_u32];
    let step = prop_oneof![
        6 => (kind(), name(), content).prop_map(|(kind, name, content)| Step::Set(kind, name, content)),
        1 => (kind(), name()).prop_map(|(kind, name)| Step::Forget(kind, name)),
        3 => (kind(), names()).prop_map(|(kind, names)| Step::Subscribe(kind, names)),
        1 => (complete(), any::<bool>()).prop_map(|(kind, on)| Step::Wildcard(kind, on)),
        1 => (complete(), names()).prop_map(|(kind, names)| Step::Members(kind, names)),
        5 => Just(Step::Flush),
        5 => Just(Step::Deliver),
        5 => Just(Step::Hear),
        1 => Just(Step::Reconnect),
    ];
    prop::collection::vec(step, 0..100)
}

/// A request's type, version, names, nonce and error.
type Asked = (Kind, String, Vec<String>, String, Option<String>);

/// Malformed requests: plausible strings in arbitrary fields.
fn requests() -> impl Strategy<Value = Vec<Asked>> {
    let words =
        ["", "a", "b", "*", "CDS-1", "EDS-2", "LDS-1", "00", "EDS--1", "18446744073709551616", "ä\u{0}", "a: b"];
    let word = move || prop::sample::select(words.to_vec()).prop_map(str::to_owned);
    let names = prop::collection::vec(word(), 0..5);
    let kind = prop::sample::select(&Kind::ALL[..]);
    prop::collection::vec((kind, word(), names, word(), prop::option::of(word())), 0..40)
}

#[derive(Default)]
struct ClientKind {
    named: BTreeSet<usize>,
    wildcard: bool,
    holds: BTreeMap<String, u32>,
    nonce: String,
    version: String,
    begun: bool,
}

impl ClientKind {
    fn names(&self, name: &str) -> bool {
        self.named.iter().any(|named| NAMES[*named] == name)
    }

    /// Drops the resources that the client does not subscribe to.
    fn forget(&mut self) {
        let holds = std::mem::take(&mut self.holds);
        self.holds = holds.into_iter().filter(|(name, _)| self.wildcard || self.names(name)).collect();
    }
}

#[derive(Default)]
struct World {
    server: Stream,
    truth: BTreeMap<(Kind, usize), Option<u32>>,
    members: BTreeMap<Kind, BTreeSet<usize>>,
    client: [ClientKind; Kind::ALL.len()],
    under_way: VecDeque<Response>,
    requests: VecDeque<Asked>,
    /// Every content that the client has accepted, by resource.
    accepted: BTreeSet<(Kind, String, u32)>,
    /// Resources in a response whose NACK named none, and not ACKed since. The server may treat them as NACKed.
    suspected: BTreeSet<(Kind, String, u32)>,
}

fn is_bad(content: u32) -> bool {
    content >= 100
}

/// The client's NACK message for a bad resource.
fn refusal(name: &str, content: u32) -> String {
    if content == NAMELESS { "something is wrong".to_owned() } else { format!("resource {name}: refused") }
}

fn content_of(encoded: &Encoded) -> u32 {
    String::from_utf8(encoded.bytes().to_vec()).unwrap().rsplit('=').next().unwrap().parse().unwrap()
}

impl World {
    fn lookup(&self, kind: Kind, name: usize) -> Lookup {
        match self.truth.get(&(kind, name)) {
            None | Some(None) => Lookup::Unknown,
            // As in the resource builder, only a cluster is ever absent.
            Some(Some(0)) if kind == Kind::Cds => Lookup::Absent(None),
            Some(Some(content)) => {
                let bytes = format!("{}={content}", NAMES[name]).into_bytes();
                Lookup::Present(Encoded::new(kind, Arc::from(NAMES[name]), &bytes))
            }
        }
    }

    fn request(&mut self, kind: Kind, error: Option<&str>) {
        let client = &mut self.client[kind as usize];
        let wildcard = client.wildcard.then(|| "*".to_owned());
        let names: Vec<String> = client.named.iter().map(|name| NAMES[*name].to_owned()).chain(wildcard).collect();
        // A first request that names nothing would be a wildcard.
        client.begun |= !names.is_empty();
        if !client.begun {
            return;
        }
        let request = (kind, client.version.clone(), names, client.nonce.clone(), error.map(str::to_owned));
        self.requests.push_back(request);
    }

    fn hear(&mut self) -> bool {
        let Some((kind, version_info, names, nonce, error)) = self.requests.pop_front() else { return false };
        let request =
            Request { kind, version_info: &version_info, names: &names, nonce: &nonce, error: error.as_deref() };
        let (_, changes) = self.server.request(request, Instant::now()).unwrap();
        self.follow(kind, changes);
        true
    }

    fn follow(&mut self, kind: Kind, changes: Changes) {
        for name in changes.added {
            let index = NAMES.iter().position(|known| **known == *name).unwrap();
            let lookup = self.lookup(kind, index);
            self.server.update(kind, &name, lookup);
        }
    }

    fn deliver(&mut self) -> bool {
        let Some(response) = self.under_way.pop_front() else { return false };
        let kind = response.kind;
        let client = &mut self.client[kind as usize];
        client.nonce = response.nonce();
        let mut refused = None;
        let mut names_no_resource = false;
        let mut there = BTreeSet::new();
        for encoded in &response.resources {
            let (name, content) = (encoded.name().to_string(), content_of(encoded));
            there.insert(name.clone());
            if is_bad(content) {
                refused = Some(refusal(&name, content));
                names_no_resource = content == NAMELESS;
            } else if client.wildcard || client.names(&name) {
                self.accepted.insert((kind, name.clone(), content));
                client.holds.insert(name, content);
            }
        }
        for encoded in &response.resources {
            let resource = (kind, encoded.name().to_string(), content_of(encoded));
            if refused.is_none() {
                self.suspected.remove(&resource);
            } else if names_no_resource {
                self.suspected.insert(resource);
            }
        }
        if kind.is_complete() {
            client.holds.retain(|name, _| there.contains(name));
        }
        if refused.is_none() {
            client.version = response.version.to_string();
        }
        self.request(kind, refused.as_deref());
        true
    }

    fn step(&mut self, step: Step) {
        match step {
            Step::Set(kind, name, content) => {
                self.truth.insert((kind, name), Some(content));
                let lookup = self.lookup(kind, name);
                self.server.update(kind, NAMES[name], lookup);
            }
            Step::Forget(kind, name) => {
                // The server keeps known resources, so only one that was never known can be unknown.
                if self.truth.get(&(kind, name)).is_none_or(Option::is_none) {
                    self.truth.insert((kind, name), None);
                    self.server.update(kind, NAMES[name], Lookup::Unknown);
                }
            }
            Step::Subscribe(kind, names) => {
                let client = &mut self.client[kind as usize];
                client.named = names;
                client.forget();
                self.request(kind, None);
            }
            Step::Wildcard(kind, on) => {
                let client = &mut self.client[kind as usize];
                client.wildcard = on;
                client.forget();
                self.request(kind, None);
            }
            Step::Members(kind, members) => {
                let names = members.iter().map(|name| Arc::from(NAMES[*name])).collect();
                self.members.insert(kind, members);
                let changes = self.server.set_members(kind, names);
                self.follow(kind, changes);
            }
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
            Step::Reconnect => {
                self.server = Stream::default();
                self.under_way.clear();
                self.requests.clear();
                for (kind, members) in self.members.clone() {
                    self.step(Step::Members(kind, members));
                }
                for kind in Kind::ALL {
                    let client = &mut self.client[kind as usize];
                    client.nonce.clear();
                    // A gRPC client sends no request for a type without subscriptions.
                    client.begun = false;
                    self.request(kind, None);
                }
            }
        }
    }

    /// Replaces NACKed listeners and routes with new content. Until then clusters stay, as old routes may use them.
    fn fix_routes(&mut self) {
        for kind in [Kind::Lds, Kind::Rds] {
            if self.server.standing(kind).nack.is_some() {
                (0..NAMES.len()).for_each(|name| self.step(Step::Set(kind, name, 99)));
            }
        }
        self.settle();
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
        panic!("server and client talk for ever");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 256, ..ProptestConfig::default() })]

    #[test]
    fn in_the_end_a_client_holds_what_is_current(steps in steps()) {
        let mut world = World::default();
        for step in steps {
            world.step(step);
        }
        // Everything becomes known in the end.
        for kind in Kind::ALL {
            if !world.members.contains_key(&kind) {
                world.step(Step::Members(kind, BTreeSet::new()));
            }
            for name in 0..NAMES.len() {
                if world.truth.get(&(kind, name)).copied().flatten().is_none() {
                    world.step(Step::Set(kind, name, 1));
                }
            }
        }
        world.settle();
        for kind in [Kind::Lds, Kind::Rds, Kind::Eds, Kind::Sds, Kind::Cds] {
            if kind == Kind::Cds {
                world.fix_routes();
            }
            let client = &world.client[kind as usize];
            for (name, text) in NAMES.into_iter().enumerate() {
                let wanted = client.named.contains(&name) || client.wildcard && world.members[&kind].contains(&name);
                let current = world.truth[&(kind, name)].unwrap();
                let holds = client.holds.get(text).copied();
                if !wanted || (current == 0 && kind == Kind::Cds) {
                    prop_assert_eq!(holds, None, "{} {}", kind, text);
                } else if is_bad(current) || world.suspected.contains(&(kind, text.to_owned(), current)) {
                    // The current content is or appears NACKed: the client holds a version that it accepted, or none.
                    if let Some(holds) = holds {
                        prop_assert!(world.accepted.contains(&(kind, text.to_owned(), holds)));
                    }
                } else {
                    prop_assert_eq!(holds, Some(current), "{} {}", kind, text);
                }
            }
        }
    }

    #[test]
    fn a_client_loses_nothing_by_a_nack(wildcard in any::<bool>(), steps in steps()) {
        let mut world = World::default();
        let all: BTreeSet<usize> = (0..NAMES.len()).collect();
        for kind in Kind::ALL {
            all.iter().for_each(|name| world.step(Step::Set(kind, *name, 1)));
            world.step(Step::Members(kind, all.clone()));
            let wildcard = wildcard && kind.is_complete();
            world.step(if wildcard { Step::Wildcard(kind, true) } else { Step::Subscribe(kind, all.clone()) });
        }
        world.settle();
        // Skip the steps that remove a resource or a subscription.
        let removes = |step: &Step| match step {
            Step::Subscribe(..) | Step::Wildcard(..) | Step::Members(..) => true,
            Step::Set(kind, _, content) => *kind == Kind::Cds && *content == 0,
            _ => false,
        };
        let has_all = |world: &World| world.client.iter().all(|client| client.holds.len() == all.len());
        for step in steps.into_iter().filter(|step| !removes(step)) {
            world.step(step);
            prop_assert!(has_all(&world));
        }
        world.settle();
        prop_assert!(has_all(&world));
    }

    #[test]
    fn a_cluster_is_never_removed_before_the_routes_that_are_sent_with_it(steps in steps()) {
        let mut world = World::default();
        for step in steps {
            if let Step::Flush = step {
                let responses = world.server.flush();
                let position = |kind: Kind| responses.iter().position(|response| response.kind == kind);
                let last_cds = responses.iter().rposition(|response| response.kind == Kind::Cds);
                for (earlier, later) in [(Kind::Cds, Kind::Eds), (Kind::Eds, Kind::Lds), (Kind::Lds, Kind::Rds)] {
                    if let (Some(earlier_at), Some(later_at)) = (position(earlier), position(later)) {
                        // A CDS that only removes is alone, and last.
                        prop_assert!(earlier_at < later_at || (earlier == Kind::Cds && last_cds == Some(responses.len() - 1)));
                    }
                }
                world.under_way.extend(responses);
            } else {
                world.step(step);
            }
        }
    }

    #[test]
    fn hostile_requests_never_panic(
        requests in requests(),
    ) {
        let mut stream = Stream::default();
        for (kind, version_info, names, nonce, error) in &requests {
            let request = Request { kind: *kind, version_info, names, nonce, error: error.as_deref() };
            for name in stream.request(request, Instant::now()).unwrap().1.added {
                stream.update(*kind, &name, Lookup::Present(Encoded::new(*kind, name.clone(), name.as_bytes())));
            }
            let sent = stream.flush();
            prop_assert!(sent.len() <= 5);
        }
    }
}
