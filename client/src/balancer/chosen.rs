//! The active strategy: the default, which picks call directly, or another one through dynamic dispatch.

use std::any::{Any, TypeId};
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use super::candidates::Draws;
use super::hash_keys::HashKeys;
use super::slots::Slots;
use super::{Candidates, Choice, Cost, End, LeastRequest, Member, RequestInfo, Strategy};

/// A type-erased [`Strategy`].
#[derive(Debug, Clone, Default)]
pub struct Chosen(Option<Arc<dyn AnyStrategy>>);

impl<S: Strategy> From<S> for Chosen {
    fn from(strategy: S) -> Self {
        if TypeId::of::<S>() == TypeId::of::<LeastRequest>() {
            return Self(None);
        }
        Self(Some(Arc::new(Erased(Arc::new(strategy)))))
    }
}

impl Chosen {
    /// Whether both are the same strategy instance, and so share their state.
    pub(super) fn is(&self, other: &Self) -> bool {
        match (&self.0, &other.0) {
            (None, None) => true,
            (Some(one), Some(other)) => Arc::ptr_eq(one, other),
            _ => false,
        }
    }

    /// Creates the strategy's state for an endpoint. The default strategy has none.
    pub(super) fn endpoint_state(&self, address: SocketAddr) -> Option<Arc<dyn AnyState>> {
        self.0.as_ref().map(|strategy| strategy.endpoint_state(address))
    }

    /// Builds the chooser for a locality. Each member's state must come from this strategy's `endpoint_state`.
    pub(super) fn chooser(&self, members: &[Member<Option<Arc<dyn AnyState>>>], keys: &HashKeys) -> Chooser {
        match &self.0 {
            None => Chooser::LeastRequest,
            Some(strategy) => Chooser::Other(strategy.chooser(members, keys)),
        }
    }

    #[inline]
    pub(super) fn affinity(&self, request: &RequestInfo<'_>) -> Option<u64> {
        self.0.as_ref()?.affinity(request)
    }
}

/// Chooses among the endpoints of one locality.
#[derive(Debug, Clone)]
pub(super) enum Chooser {
    LeastRequest,
    Other(Arc<dyn AnyChooser>),
}

impl Chooser {
    #[inline(always)]
    pub(super) fn choose(&self, slots: &Slots, draws: Draws<'_>, request: &RequestInfo<'_>) -> Choice {
        match self {
            Self::LeastRequest => {
                let candidates: Candidates<'_, ()> = Candidates::new(slots, &[], draws);
                candidates.least_loaded()
            }
            Self::Other(chooser) => chooser.choose(slots, draws, request),
        }
    }
}

trait AnyStrategy: fmt::Debug + Send + Sync {
    fn endpoint_state(&self, address: SocketAddr) -> Arc<dyn AnyState>;
    fn chooser(&self, members: &[Member<Option<Arc<dyn AnyState>>>], keys: &HashKeys) -> Arc<dyn AnyChooser>;
    fn affinity(&self, request: &RequestInfo<'_>) -> Option<u64>;
}

pub(super) trait AnyChooser: fmt::Debug + Send + Sync {
    fn choose(&self, slots: &Slots, draws: Draws<'_>, request: &RequestInfo<'_>) -> Choice;
}

/// A strategy together with its state for one endpoint. A request's guard reports progress to it.
pub(super) trait AnyState: Any + Send + Sync {
    fn started(&self, request: &RequestInfo<'_>);
    fn answered(&self, after: Duration, cost: Cost);
    fn ended(&self, end: &End<'_>);
}

impl fmt::Debug for dyn AnyState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("AnyState")
    }
}

#[derive(Debug)]
struct Erased<S>(Arc<S>);

struct TypedState<S: Strategy> {
    strategy: Arc<S>,
    node: S::Node,
}

struct Typed<S: Strategy> {
    strategy: Arc<S>,
    nodes: Box<[S::Node]>,
    table: S::Table,
}

impl<S: Strategy> AnyStrategy for Erased<S> {
    fn endpoint_state(&self, address: SocketAddr) -> Arc<dyn AnyState> {
        Arc::new(TypedState { strategy: Arc::clone(&self.0), node: self.0.node(address) })
    }

    fn chooser(&self, members: &[Member<Option<Arc<dyn AnyState>>>], keys: &HashKeys) -> Arc<dyn AnyChooser> {
        let strategy = Arc::clone(&self.0);
        let node = |member: &Member<Option<Arc<dyn AnyState>>>| {
            let state = member.node.as_deref().and_then(|state| (state as &dyn Any).downcast_ref::<TypedState<S>>());
            // State from another strategy cannot occur here. A fresh node is a safe fallback that only lacks history.
            state.map_or_else(|| strategy.node(member.address), |state| state.node.clone())
        };
        let typed = |member: &Member<_>| Member { address: member.address, weight: member.weight, node: node(member) };
        let members: Vec<Member<S::Node>> = members.iter().map(typed).collect();
        let table = strategy.table_with_hash_keys(&members, keys);
        let nodes = members.into_iter().map(|member| member.node).collect();
        Arc::new(Typed { strategy, nodes, table })
    }

    fn affinity(&self, request: &RequestInfo<'_>) -> Option<u64> {
        self.0.affinity(request)
    }
}

impl<S: Strategy> AnyChooser for Typed<S> {
    fn choose(&self, slots: &Slots, draws: Draws<'_>, request: &RequestInfo<'_>) -> Choice {
        let candidates = Candidates::new(slots, &self.nodes, draws);
        let Choice { at, over } = self.strategy.choose(&candidates, &self.table, request);
        // If a custom strategy returns an invalid index, draw at random instead of failing the request.
        let at = if at < candidates.len() { at } else { candidates.draw() };
        Choice { at, over: over.filter(|over| *over < candidates.len()) }
    }
}

impl<S: Strategy> fmt::Debug for Typed<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Typed").field("strategy", &self.strategy).finish_non_exhaustive()
    }
}

impl<S: Strategy> AnyState for TypedState<S> {
    fn started(&self, request: &RequestInfo<'_>) {
        self.strategy.started(&self.node, request);
    }

    fn answered(&self, after: Duration, cost: Cost) {
        self.strategy.answered(&self.node, after, cost);
    }

    fn ended(&self, end: &End<'_>) {
        self.strategy.ended(&self.node, end);
    }
}
