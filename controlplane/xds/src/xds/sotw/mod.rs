//! State-of-the-world xDS: each request lists the whole subscription, and each CDS or LDS response lists all subscribed
//! resources.

#[cfg(test)]
mod model_tests;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;

use tokio::time::Instant;

use super::protocol::ack_state::{Answered, Before, Current};
use super::protocol::subscription::Subscription;
use super::protocol::{self, Changes, MAX_NAMES, Meaning, RequestError, Response, Variant};
use crate::resources::{Kind, Lookup, Version};

/// The server's end of one state-of-the-world stream.
pub type Stream = protocol::Stream<StateOfTheWorld>;

/// A discovery request of a known type.
#[derive(Debug, Clone, Copy)]
pub struct Request<'a> {
    /// The type.
    pub kind: Kind,
    /// The version that the client last accepted, possibly on an earlier stream.
    pub version_info: &'a str,
    /// All subscribed names of the type.
    pub names: &'a [String],
    /// The nonce of the response that this ACKs or NACKs, or empty.
    pub nonce: &'a str,
    /// The error message of a NACK.
    pub error: Option<&'a str>,
}

/// One type's subscription on a state-of-the-world stream.
#[derive(Debug, Default)]
pub struct StateOfTheWorld {
    /// Whether any request has listed a name. After that, an empty list means no resources instead of a wildcard.
    named: bool,
    subscription: Subscription,
}

/// Whether `version_info` has the format of a non-empty Portolan response's version.
fn is_of_ours(version_info: &str) -> bool {
    let is_ours = |version: Version| version != Version(0) && version.to_string() == version_info;
    version_info.parse::<Version>().is_ok_and(is_ours)
}

impl Variant for StateOfTheWorld {
    type Request<'a> = Request<'a>;

    fn kind(request: Request<'_>) -> Kind {
        request.kind
    }

    fn request(&mut self, request: Request<'_>, now: Instant) -> Result<(Meaning, Changes), RequestError> {
        let Request { kind, version_info, names, nonce, .. } = request;
        protocol::check_lengths(kind, names.iter())?;
        if names.len() > MAX_NAMES {
            return Err(RequestError::TooManyNames { kind, names: names.len() });
        }
        let acks = &mut self.subscription.acks;
        let meaning = match (nonce.is_empty(), acks.issued(kind, nonce)) {
            (true, _) => Meaning::Subscription,
            // Older Envoys repeat the nonce of their previous stream until they get a response.
            (false, None) if !acks.has_responded() => Meaning::Subscription,
            (false, None) => return Ok((Meaning::Stale, Changes::default())),
            (false, Some(number)) => match (acks.answer(number, request.error, now), request.error) {
                (_, Some(_)) => Meaning::Nack,
                (Answered::Last, None) => Meaning::Ack,
                (Answered::Earlier, None) => Meaning::Stale,
            },
        };
        let holds_something = !version_info.is_empty();
        let comes_back = self.subscription.begin(holds_something) && holds_something;
        // Fast path: most requests are ACKs that repeat the previous names.
        let as_before = self.subscription.acks.named().map(|name| &**name).eq(names);
        if self.named && !self.subscription.is_wildcard() && as_before {
            return Ok((meaning, Changes::default()));
        }
        let mut wanted: BTreeSet<&str> = names.iter().map(String::as_str).collect();
        self.named |= !names.is_empty();
        let wildcard = kind.is_complete() && (wanted.remove("*") || !self.named);
        let mut changes = Changes::default();
        let unwanted: Vec<_> =
            self.subscription.acks.named().filter(|name| !wanted.contains(&***name)).cloned().collect();
        for name in unwanted {
            self.subscription.unname(&name, &mut changes);
        }
        self.subscription.set_wildcard(wildcard, comes_back && is_of_ours(version_info), &mut changes);
        let before = if comes_back { Before::Something } else { Before::Nothing };
        for name in wanted {
            self.subscription.name(name, before, &mut changes);
        }
        Ok((meaning, changes))
    }

    /// This variant has no explicit removal, so an absent resource's placeholder is sent if it has one.
    fn update(&mut self, _: Kind, name: &str, lookup: Lookup) {
        let current = match lookup {
            Lookup::Unknown => Current::Unknown,
            Lookup::Absent(None) => Current::Absent,
            Lookup::Absent(Some(encoded)) | Lookup::Present(encoded) => Current::Present(encoded),
        };
        self.subscription.acks.update(name, current);
    }

    fn respond(&mut self, kind: Kind, keep_absent: bool, changed: &mut BTreeSet<Arc<str>>) -> Option<Response> {
        let Subscription { acks, .. } = &self.subscription;
        if !self.subscription.is_dirty() || self.subscription.must_wait() || (kind.is_complete() && acks.must_wait()) {
            return None;
        }
        let owed = self.subscription.take_owed();
        let acks = &mut self.subscription.acks;
        let due = acks.take_due(keep_absent);
        let again = acks.take_again();
        if !owed && due.is_empty() && again.is_empty() {
            return None;
        }
        if kind == Kind::Cds {
            changed.extend(due.iter().filter_map(|due| Some(due.now.as_ref()?.assignment().clone())));
        }
        let doubt = acks.take_doubtful().is_some();
        let resources = if kind.is_complete() {
            acks.whole()
        } else if doubt {
            acks.held()
        } else {
            due.into_iter().filter_map(|due| due.now).chain(again).collect()
        };
        let (version, number) = acks.send(resources.clone());
        Some(Response { kind, version, number, resources, removed: Vec::new() })
    }

    fn subscription(&self) -> &Subscription {
        &self.subscription
    }

    fn subscription_mut(&mut self) -> &mut Subscription {
        &mut self.subscription
    }
}
