//! A client's subscription to one type: explicit names, a wildcard, or both. A name stays in the [`AckState`] while
//! either covers it.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::Changes;
use super::ack_state::{AckState, Before};

/// One type's subscription on one stream.
#[derive(Debug, Default)]
pub struct Subscription {
    /// Whether any request of the type came.
    begun: bool,
    /// Whether the first request reported resources from an earlier stream.
    returned: bool,
    /// The ACK state.
    pub(in crate::xds) acks: AckState,
    /// Whether the client has a wildcard subscription.
    wildcard: bool,
    /// The names that the wildcard covers, or `None` if they are not known yet.
    members: Option<BTreeSet<Arc<str>>>,
    /// Whether a response is due even if it is empty.
    owed: bool,
    /// Whether the client may hold unnamed resources from an earlier stream. Applies until the first response.
    comes_back: bool,
}

impl Subscription {
    /// Whether any request of the type came.
    pub(in crate::xds) fn has_begun(&self) -> bool {
        self.begun
    }

    /// Whether the client reconnected with resources from an earlier stream.
    pub(in crate::xds) fn has_returned(&self) -> bool {
        self.returned
    }

    /// Records a request, and returns whether it is the first of its type. `returned` is whether the request reports
    /// resources from an earlier stream.
    pub(in crate::xds) fn begin(&mut self, returned: bool) -> bool {
        let first = !std::mem::replace(&mut self.begun, true);
        self.returned |= first && returned;
        first
    }

    /// Whether there may be something to send.
    pub(in crate::xds) fn is_dirty(&self) -> bool {
        self.owed || self.acks.is_dirty()
    }

    /// Whether the first response to a wildcard must wait, because Envoy treats it as the complete set.
    pub(in crate::xds) fn must_wait(&self) -> bool {
        self.owed && (self.members.is_none() || self.acks.awaits_members())
    }

    /// Whether the first response to a wildcard is still unsent.
    pub(in crate::xds) fn is_owed(&self) -> bool {
        self.owed
    }

    /// Whether the next response is the first to a client that may hold unnamed resources. It deletes any omitted.
    pub(in crate::xds) fn may_lose_unnamed(&self) -> bool {
        self.owed && self.comes_back
    }

    /// Records that the client holds no unnamed resource that it still needs.
    pub(in crate::xds) fn forget_unnamed(&mut self) {
        self.comes_back = false;
    }

    /// Returns and clears the `owed` flag.
    pub(in crate::xds) fn take_owed(&mut self) -> bool {
        std::mem::take(&mut self.owed)
    }

    /// Whether the client has a wildcard subscription.
    pub(in crate::xds) fn is_wildcard(&self) -> bool {
        self.wildcard
    }

    /// Sets the names that the wildcard covers.
    pub(in crate::xds) fn set_members(&mut self, members: BTreeSet<Arc<str>>) -> Changes {
        self.members = Some(members);
        let mut changes = Changes::default();
        if self.wildcard {
            self.follow_members(&mut changes);
        }
        changes
    }

    /// Marks the wildcard's members as unknown, which delays its first response until they are set.
    pub(in crate::xds) fn withhold_members(&mut self) {
        self.members = None;
    }

    /// Turns the wildcard on or off. `comes_back` is whether the client may hold resources from an earlier stream.
    pub(in crate::xds) fn set_wildcard(&mut self, wildcard: bool, comes_back: bool, changes: &mut Changes) {
        if wildcard == self.wildcard {
            return;
        }
        self.wildcard = wildcard;
        self.owed = wildcard;
        self.comes_back = comes_back;
        if wildcard {
            self.follow_members(changes);
        } else {
            let only_by_wildcard: Vec<_> =
                self.acks.names().filter(|name| !self.acks.is_named(name)).cloned().collect();
            for name in only_by_wildcard {
                self.acks.forget(&name);
                changes.removed.push(name);
            }
        }
    }

    fn follow_members(&mut self, changes: &mut Changes) {
        let Some(members) = &self.members else { return };
        let is_left = |name: &&Arc<str>| !members.contains(*name) && !self.acks.is_named(name);
        let left: Vec<_> = self.acks.names().filter(is_left).cloned().collect();
        for name in left {
            self.acks.leave(&name, false);
            changes.removed.push(name);
        }
        // The client cannot already hold a member that is added after the first response.
        let before = if self.may_lose_unnamed() { Before::Something } else { Before::Nothing };
        for name in members {
            if self.acks.follow(name, false, before) {
                changes.added.push(name.clone());
            }
        }
    }

    /// Records that the client holds `name` from an earlier stream, and subscribes to it only by the wildcard.
    pub(in crate::xds) fn holds(&mut self, name: &str, before: Before, changes: &mut Changes) {
        let name: Arc<str> = name.into();
        let known_to_be_gone = self.members.as_ref().is_some_and(|members| !members.contains(&name));
        if self.acks.follow(&name, false, before) {
            if known_to_be_gone {
                self.acks.leave(&name, true);
            } else {
                changes.added.push(name);
            }
        }
    }

    /// Subscribes to `name` explicitly. Returns whether it was already subscribed explicitly.
    pub(in crate::xds) fn name(&mut self, name: &str, before: Before, changes: &mut Changes) -> bool {
        if self.acks.is_named(name) {
            return true;
        }
        let name: Arc<str> = name.into();
        if self.acks.follow(&name, true, before) {
            changes.added.push(name);
        }
        false
    }

    /// Ends the explicit subscription to `name`. Returns whether the wildcard still covers it.
    pub(in crate::xds) fn unname(&mut self, name: &Arc<str>, changes: &mut Changes) -> bool {
        let is_member = self.members.as_ref().is_none_or(|members| members.contains(name));
        if self.wildcard && is_member {
            self.acks.unname(name);
            return true;
        }
        if self.wildcard {
            // The client's wildcard would accept an in-flight copy, so a removal must be sent.
            self.acks.leave(name, false);
        } else {
            self.acks.forget(name);
        }
        changes.removed.push(name.clone());
        false
    }
}
