//! The changes pending for one stream: one latest-wins slot per resource, never a queue.

use std::collections::HashMap;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use parking_lot::Mutex;
use portolan_core::gateway::plan::Backend;
use tokio::time::Instant;

use crate::resources::cache::Watcher;
use crate::resources::gateway::GatewayResources;
use crate::resources::gateway::book::GatewayWatcher;
use crate::resources::{Kind, Lookup};

/// One stream's slots.
#[derive(Debug, Default)]
pub(super) struct Inbox {
    state: Mutex<State>,
}

/// The latest state of each changed resource. `One` spares thousands of streams an allocation in the common case.
#[derive(Debug, Default)]
pub(super) enum News {
    /// Nothing changed.
    #[default]
    None,
    /// One resource.
    One(Name, Lookup),
    /// Several.
    Many(HashMap<Name, Lookup>),
}

type Name = (Kind, Arc<str>);

impl News {
    pub(super) fn is_empty(&self) -> bool {
        matches!(self, Self::None)
    }

    fn insert(&mut self, name: Name, lookup: Lookup) {
        *self = match std::mem::take(self) {
            Self::None => Self::One(name, lookup),
            Self::One(known, _) if known == name => Self::One(name, lookup),
            Self::One(known, of_known) => Self::Many([(known, of_known), (name, lookup)].into()),
            Self::Many(mut many) => {
                many.insert(name, lookup);
                Self::Many(many)
            }
        };
    }

    fn remove(&mut self, kind: Kind, name: &Arc<str>) {
        match self {
            Self::One((of, known), _) if *of == kind && known == name => *self = Self::None,
            Self::None | Self::One(..) => {}
            Self::Many(many) => {
                many.remove(&(kind, name.clone()));
                if many.is_empty() {
                    *self = Self::None;
                }
            }
        }
    }

    /// Calls `take` for each changed resource.
    pub(super) fn for_each(self, mut take: impl FnMut(Name, Lookup)) {
        match self {
            Self::None => {}
            Self::One(name, lookup) => take(name, lookup),
            Self::Many(many) => many.into_iter().for_each(|(name, lookup)| take(name, lookup)),
        }
    }
}

/// The changes since the last [`Inbox::take`].
#[derive(Debug, Default)]
pub(super) struct Heard {
    /// Resources.
    pub(super) news: News,
    /// When the oldest endpoint change in `news` began.
    pub(super) origin: Option<Instant>,
    /// Whether the topology changed.
    pub(super) moved: bool,
    /// The new resources of the client's gateway, if they changed.
    pub(super) gateway: Option<Arc<GatewayResources>>,
}

#[derive(Debug, Default)]
struct State {
    news: News,
    origin: Option<Instant>,
    /// The topology changed.
    moved: bool,
    /// The new resources of the client's gateway.
    gateway: Option<Arc<GatewayResources>>,
    waker: Option<Waker>,
    /// Since when a change or a response has been waiting for the client to read.
    owed_since: Option<Instant>,
    routing: Routing,
}

/// What decides which of its subscribed endpoints a client calls.
#[derive(Debug, Default)]
pub(super) enum Routing {
    /// Its own configuration, so it may call any of them.
    #[default]
    Own,
    /// The routes of services. It may stay subscribed to a backend for minutes after that has lost its weight.
    Services,
    /// The routes of its gateway, once they are known. It also subscribes to backends without weight.
    Gateway(Option<Arc<GatewayResources>>),
}

impl State {
    fn wake(&mut self) -> Option<Waker> {
        self.owed_since.get_or_insert_with(Instant::now);
        self.waker.take()
    }
}

impl Inbox {
    pub(super) fn set_routing(&self, routing: Routing) {
        self.state.lock().routing = routing;
    }

    /// Takes the pending changes, and registers `waker` for the next one.
    pub(super) fn take(&self, waker: &Waker) -> Heard {
        let mut state = self.state.lock();
        state.owed_since = None;
        if !state.waker.as_ref().is_some_and(|known| known.will_wake(waker)) {
            state.waker = Some(waker.clone());
        }
        Heard {
            news: std::mem::take(&mut state.news),
            origin: state.origin.take(),
            moved: std::mem::take(&mut state.moved),
            gateway: state.gateway.take(),
        }
    }

    /// Discards a resource's pending change.
    pub(super) fn forget(&self, kind: Kind, name: &Arc<str>) {
        self.state.lock().news.remove(kind, name);
    }

    /// The topology changed.
    pub(super) fn topology_moved(&self) {
        let waker = {
            let mut state = self.state.lock();
            state.moved = true;
            state.wake()
        };
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Starts the stall timer: the transport has taken a response and has not yet polled for the next.
    pub(super) fn handed_over(&self) {
        self.state.lock().owed_since.get_or_insert_with(Instant::now);
    }

    /// How long a change or a response has been waiting for the client to read.
    pub(super) fn stalled_for(&self) -> Duration {
        self.state.lock().owed_since.map_or(Duration::ZERO, |since| since.elapsed())
    }
}

impl Watcher for Inbox {
    fn calls(&self, backend: &Backend) -> bool {
        match &self.state.lock().routing {
            Routing::Own => true,
            Routing::Services | Routing::Gateway(None) => false,
            Routing::Gateway(Some(gateway)) => gateway.weighted.contains(backend),
        }
    }

    fn never_unsubscribes(&self) -> bool {
        matches!(&self.state.lock().routing, Routing::Gateway(Some(gateway)) if gateway.is_proxy)
    }

    fn changed(&self, kind: Kind, name: &Arc<str>, lookup: Lookup) {
        self.changed_since(kind, name, lookup, None);
    }

    fn changed_since(&self, kind: Kind, name: &Arc<str>, lookup: Lookup, origin: Option<Instant>) {
        let waker = {
            let mut state = self.state.lock();
            state.origin = state.origin.or(origin);
            state.news.insert((kind, name.clone()), lookup);
            state.wake()
        };
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}

impl GatewayWatcher for Inbox {
    fn gateway_changed(&self, resources: Arc<GatewayResources>) {
        let waker = {
            let mut state = self.state.lock();
            state.gateway = Some(resources);
            state.wake()
        };
        if let Some(waker) = waker {
            waker.wake();
        }
    }
}
