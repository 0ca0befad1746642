//! Delta xDS: requests add and remove names, and responses carry only changed and removed resources.

#[cfg(test)]
mod model_tests;
#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use tokio::time::Instant;

use super::protocol::ack_state::{Before, Current};
use super::protocol::subscription::Subscription;
use super::protocol::{self, Changes, MAX_NAMES, Meaning, RequestError, Response, Variant};
use crate::resources::{Encoded, Kind, Lookup};

/// The server's end of one delta stream.
pub type Stream = protocol::Stream<Delta>;

/// A delta discovery request of a known type.
#[derive(Debug, Clone, Copy)]
pub struct Request<'a> {
    /// The type.
    pub kind: Kind,
    /// Names to subscribe to.
    pub subscribe: &'a [String],
    /// Names to unsubscribe from.
    pub unsubscribe: &'a [String],
    /// On a type's first request, the version of each resource that the client holds from an earlier stream.
    pub initial_versions: &'a HashMap<String, String>,
    /// The nonce of the response that this ACKs or NACKs, or empty.
    pub nonce: &'a str,
    /// The error message of a NACK.
    pub error: Option<&'a str>,
}

/// One type's subscription on a delta stream.
#[derive(Debug, Default)]
pub struct Delta {
    subscription: Subscription,
}

impl Delta {
    fn subscribe(&mut self, names: &[String], held: &HashMap<String, String>, changes: &mut Changes) {
        for name in names {
            let before = held.get(name).map_or(Before::Nothing, |version| before(version));
            let again = self.subscription.name(name, before, changes);
            // Resend a name that was already subscribed, by name or by the wildcard.
            if again || changes.added.last().is_none_or(|added| **added != **name) {
                self.subscription.acks.repeat(&Arc::from(name.as_str()));
            }
        }
    }

    fn unsubscribe(&mut self, names: &[String], changes: &mut Changes) {
        for name in names {
            if !self.subscription.acks.is_named(name) {
                continue;
            }
            let name = Arc::from(name.as_str());
            // The client dropped the resource, but the wildcard still covers it.
            if self.subscription.unname(&name, changes) {
                self.subscription.acks.repeat(&name);
            }
        }
    }
}

/// Parses a client's initial version. One that Portolan did not issue means that the client holds unknown content.
fn before(version: &str) -> Before {
    version.parse().map_or(Before::Something, Before::Version)
}

impl Variant for Delta {
    type Request<'a> = Request<'a>;

    fn kind(request: Request<'_>) -> Kind {
        request.kind
    }

    fn request(&mut self, request: Request<'_>, now: Instant) -> Result<(Meaning, Changes), RequestError> {
        let Request { kind, subscribe, unsubscribe, initial_versions, nonce, error } = request;
        protocol::check_lengths(kind, subscribe.iter().chain(initial_versions.keys()))?;
        let acks = &mut self.subscription.acks;
        if !subscribe.is_empty() || !initial_versions.is_empty() {
            let new = subscribe.iter().filter(|name| !acks.is_named(name)).count();
            let names = (acks.names().count() + new).max(initial_versions.len());
            if names > MAX_NAMES {
                return Err(RequestError::TooManyNames { kind, names });
            }
        }
        let meaning = match (nonce.is_empty(), acks.issued(kind, nonce), error) {
            (true, ..) => Meaning::Subscription,
            (false, None, _) => Meaning::Stale,
            (false, Some(number), error) => {
                acks.answer(number, error, now);
                if error.is_some() { Meaning::Nack } else { Meaning::Ack }
            }
        };
        let first = self.subscription.begin(!initial_versions.is_empty());
        let mut changes = Changes::default();
        let star = |names: &[String]| kind.is_complete() && names.iter().any(|name| name == "*");
        let (ours, theirs): (Vec<_>, Vec<_>) = (without_star(subscribe), without_star(unsubscribe));
        self.unsubscribe(&theirs, &mut changes);
        // A first request without names is a wildcard subscription.
        if star(unsubscribe) {
            self.subscription.set_wildcard(false, false, &mut changes);
        } else if star(subscribe) || (kind.is_complete() && first && subscribe.is_empty()) {
            let new = !self.subscription.is_wildcard();
            self.subscription.set_wildcard(true, false, &mut changes);
            // The new wildcard accepts in-flight resources that were unsubscribed, so their removal must be sent too.
            for name in self.subscription.acks.given_up_under_way().into_iter().filter(|_| new) {
                self.subscription.holds(&name, Before::Something, &mut changes);
            }
        }
        let nothing = HashMap::new();
        let held = if first { initial_versions } else { &nothing };
        self.subscribe(&ours, held, &mut changes);
        if self.subscription.is_wildcard() {
            for (name, version) in held {
                if !self.subscription.acks.is_named(name) {
                    self.subscription.holds(name, before(version), &mut changes);
                }
            }
        }
        Ok((meaning, changes))
    }

    fn update(&mut self, kind: Kind, name: &str, lookup: Lookup) {
        let acks = &mut self.subscription.acks;
        let current = match lookup {
            Lookup::Unknown => Current::Unknown,
            // Envoy ignores the removal of endpoints that it holds, so send an empty assignment instead.
            Lookup::Absent(Some(none)) if kind == Kind::Eds && acks.holds(name) => Current::Present(none),
            Lookup::Absent(_) => Current::Absent,
            Lookup::Present(encoded) => Current::Present(encoded),
        };
        acks.update(name, current);
    }

    fn respond(&mut self, kind: Kind, keep_absent: bool, changed: &mut BTreeSet<Arc<str>>) -> Option<Response> {
        if !self.subscription.is_dirty() || self.subscription.must_wait() {
            return None;
        }
        let owed = self.subscription.take_owed();
        let acks = &mut self.subscription.acks;
        let due = acks.take_due(keep_absent);
        let again = acks.take_again();
        if !owed && due.is_empty() && again.is_empty() {
            return None;
        }
        let (mut resources, mut removed): (Vec<Encoded>, Vec<Arc<str>>) = (Vec::new(), Vec::new());
        for due in due {
            match due.now {
                Some(encoded) => {
                    changed.insert(encoded.assignment().clone());
                    resources.push(encoded);
                }
                None => removed.push(due.name),
            }
        }
        let mut there: BTreeSet<Arc<str>> = resources.iter().map(|encoded| encoded.name().clone()).collect();
        let others = again.into_iter().chain(acks.take_doubtful().unwrap_or_default());
        resources.extend(others.filter(|held| there.insert(held.name().clone())));
        let (version, number) = acks.send(resources.clone());
        Some(Response { kind, version, number, resources, removed })
    }

    fn subscription(&self) -> &Subscription {
        &self.subscription
    }

    fn subscription_mut(&mut self) -> &mut Subscription {
        &mut self.subscription
    }
}

fn without_star(names: &[String]) -> Vec<String> {
    names.iter().filter(|name| *name != "*").cloned().collect()
}
