//! The immutable snapshot that picks read. On each change, the balancer builds a complete new one and swaps it in.

use std::sync::Arc;

use super::candidates::Draws;
use super::cell::{Cell, Chunks};
use super::chosen::{AnyState, Chooser, Chosen};
use super::hash_keys::HashKeys;
use super::slots::Slots;
use super::stripe::OpenRequests;
use super::{Endpoint, Member, PickError, RequestInfo, Rng};
use crate::load::LocalityLoad;
use crate::xds::model::Assignment;

/// The maximum number of draws to find an endpoint that the request has not tried yet.
const DRAWS: usize = 8;
/// The end of the range that shares are mapped onto.
const ALL: u64 = 1 << 32;

/// The localities' shares and the limit on open requests.
#[derive(Debug)]
pub(super) struct Snapshot<T> {
    /// The localities with a share, each with the end of its range in 0..2³². After the one that ends at 2³² come those
    /// without a share, by priority. They serve requests that failed at every endpoint of the others.
    pub(super) routes: Vec<Route<T>>,
    /// `max_requests`; no limit is `u32::MAX`.
    pub(super) limit: u32,
    /// The errors to return when there are no routes, and when too many requests are open.
    pub(super) empty: PickError,
    pub(super) overloaded: PickError,
    /// The assignment, if it has a drop policy.
    pub(super) dropping: Option<Arc<Assignment>>,
    pub(super) open_requests: Arc<OpenRequests>,
    pub(super) chosen: Chosen,
}

#[derive(Debug)]
pub(super) struct Route<T> {
    until: u64,
    priority: u32,
    locality: Locality<T>,
}

/// The usable endpoints of a locality, laid out for picking. Clones share the tables, so each snapshot holds them
/// directly. That saves a pick one indirection, both when it draws and when it looks up its endpoint.
#[derive(Debug)]
pub(super) struct Locality<T> {
    slots: Slots,
    chooser: Chooser,
    /// In the slots' order.
    endpoints: Arc<[Arc<Endpoint<T>>]>,
    /// The strategy's state for each endpoint; empty if it has none.
    strategy_states: Arc<[Arc<dyn AnyState>]>,
}

// Deriving `Clone` would require `T: Clone`.
impl<T> Clone for Locality<T> {
    fn clone(&self) -> Self {
        Self {
            slots: self.slots.clone(),
            chooser: self.chooser.clone(),
            endpoints: Arc::clone(&self.endpoints),
            strategy_states: Arc::clone(&self.strategy_states),
        }
    }
}

/// An endpoint to include in a locality's layout.
pub(super) struct Laid<T> {
    pub(super) endpoint: Arc<Endpoint<T>>,
    /// At least 1.
    pub(super) weight: u32,
    pub(super) strategy_state: Option<Arc<dyn AnyState>>,
}

impl<T> Locality<T> {
    /// `None` without endpoints.
    pub(super) fn new(chosen: &Chosen, chunks: &Chunks, laid: Vec<Laid<T>>, keys: &HashKeys) -> Option<Self> {
        let cells = laid.iter().map(|it| (it.endpoint.allocation.number(), it.weight));
        let slots = Slots::new(chunks, cells)?;
        let member = |it: &Laid<T>| Member {
            address: it.endpoint.address(),
            weight: it.weight,
            node: it.strategy_state.clone(),
        };
        let members: Vec<_> = laid.iter().map(member).collect();
        let chooser = chosen.chooser(&members, keys);
        let strategy_states = members.into_iter().filter_map(|member| member.node).collect();
        Some(Self { slots, chooser, endpoints: laid.into_iter().map(|it| it.endpoint).collect(), strategy_states })
    }
}

/// A usable locality and its share, which may be zero.
pub(super) struct Taker<T> {
    pub(super) share: f64,
    pub(super) priority: u32,
    pub(super) locality: Locality<T>,
}

/// Maps the localities' shares onto 0..2³². The result is empty if no locality has a share.
pub(super) fn routes<T>(takers: impl Iterator<Item = Taker<T>>) -> Vec<Route<T>> {
    let (takers, standby): (Vec<_>, Vec<_>) = takers.partition(|taker| taker.share > 0.0);
    let mut sum = 0.0;
    let mut routes = Vec::new();
    for Taker { share, priority, locality } in takers {
        sum += share;
        let until = (sum * ALL as f64) as u64;
        routes.push(Route { until, priority, locality });
    }
    if let Some(last) = routes.last_mut() {
        last.until = ALL;
        routes.extend(standby.into_iter().map(|Taker { priority, locality, .. }| Route {
            until: ALL,
            priority,
            locality,
        }));
    }
    routes
}

/// The position of a picked endpoint in a snapshot.
#[derive(Debug, Clone, Copy)]
pub(super) struct Drawn {
    route: u32,
    at: u32,
    /// The index of the endpoint that lost the comparison; equal to `at` if there was none.
    over: u32,
    pub(super) cell: u32,
    pub(super) priority: u32,
}

impl<T> Snapshot<T> {
    #[cold]
    #[inline(never)]
    pub(super) fn nothing(&self) -> PickError {
        self.empty.clone()
    }

    #[cold]
    #[inline(never)]
    pub(super) fn too_much(&self) -> PickError {
        self.overloaded.clone()
    }

    /// Applies the drop policy of the drawn endpoint's cluster. Returns the error if the request is dropped.
    #[cold]
    #[inline(never)]
    pub(super) fn dropped(&self, assignment: &Assignment, drawn: Drawn, rng: &Rng) -> Option<PickError> {
        let drops = assignment.drops.get(drawn.priority as usize)?;
        let category = &drops.iter().find(|drop| rng.below(1_000_000) < drop.per_million)?.category;
        self.report(drawn, |load| load.dropped(category));
        let cluster = Arc::clone(assignment.cluster_of(drawn.priority));
        Some(PickError::Dropped { cluster, category: Arc::clone(category) })
    }

    /// Records that the drawn request was rejected because too many are open, and returns the error.
    #[cold]
    #[inline(never)]
    pub(super) fn refused(&self, drawn: Drawn) -> PickError {
        self.report(drawn, LocalityLoad::refused);
        self.too_much()
    }

    /// Updates the load report counters of the drawn endpoint's locality, if it has any.
    fn report(&self, drawn: Drawn, count: impl FnOnce(&LocalityLoad)) {
        if let Some(load) = &self.endpoint(drawn).place().load {
            count(load);
        }
    }

    /// Chooses an endpoint, without counting the request yet.
    #[inline(always)]
    pub(super) fn choose(&self, draws: Draws<'_>, request: &RequestInfo<'_>) -> Option<Drawn> {
        let drawn = self.draw(draws, request)?;
        if request.avoid.is_empty() { Some(drawn) } else { self.avoiding(drawn, draws, request) }
    }

    #[inline(always)]
    fn draw(&self, draws: Draws<'_>, request: &RequestInfo<'_>) -> Option<Drawn> {
        let route = match self.routes.as_slice() {
            [] => return None,
            [Route { until: ALL, .. }, ..] => 0,
            _ => self.route(draws, request),
        };
        let locality = &self.routes[route].locality;
        let choice = locality.chooser.choose(&locality.slots, draws, request);
        Some(self.drawn(route, choice.at, choice.over.unwrap_or(choice.at)))
    }

    #[inline(never)]
    fn route(&self, draws: Draws<'_>, request: &RequestInfo<'_>) -> usize {
        let at = self.chosen.affinity(request).unwrap_or_else(|| draws.rng.next_of(draws.stripe)) >> 32;
        // The last range ends above every possible draw.
        self.routes.partition_point(|route| route.until <= at)
    }

    #[inline(always)]
    fn drawn(&self, route: usize, at: usize, over: usize) -> Drawn {
        let Route { priority, locality, .. } = &self.routes[route];
        Drawn {
            route: route as u32,
            at: at as u32,
            over: over as u32,
            // Read from the endpoint rather than the slots, so that the endpoint is fetched before the atomic update
            // that counts the request, which waits for all earlier loads, instead of after it.
            cell: locality.endpoints[at].allocation.number(),
            priority: *priority,
        }
    }

    /// Redraws to prefer an endpoint where the request has not failed yet.
    #[cold]
    #[inline(never)]
    fn avoiding(&self, mut drawn: Drawn, draws: Draws<'_>, request: &RequestInfo<'_>) -> Option<Drawn> {
        let tried = |endpoint: &Endpoint<T>| request.avoid.contains(&endpoint.address());
        let mut other = RequestInfo { prefix: &[], ..*request };
        for _ in 0..DRAWS {
            if !tried(self.endpoint(drawn)) {
                return Some(drawn);
            }
            // The same key or prompt would select the same endpoint again. Deriving the next key from the current one
            // keeps requests with one key together, and spreads different keys.
            other.hash = other.hash.map(Rng::after);
            drawn = self.draw(draws, &other)?;
        }
        // The random draws found no untried endpoint, so scan for one in priority order.
        let fresh = (0..).zip(&self.routes).find_map(|(route, Route { locality, .. })| {
            let admits = |it: &Endpoint<T>| it.allocation.cell().admission().admits(it.allocation.cell().in_flight());
            let first = locality.chooser.choose(&locality.slots, draws, &other).at;
            let mut all = (first..locality.endpoints.len()).chain(0..first);
            let at = all.find(|at| !tried(&locality.endpoints[*at]) && admits(&locality.endpoints[*at]))?;
            Some(self.drawn(route, at, at))
        });
        Some(fresh.unwrap_or(drawn))
    }

    #[inline]
    pub(super) fn endpoint(&self, drawn: Drawn) -> &Arc<Endpoint<T>> {
        &self.routes[drawn.route as usize].locality.endpoints[drawn.at as usize]
    }

    /// The endpoint that the chosen one was preferred to.
    pub(super) fn passed_over(&self, drawn: Drawn) -> Option<&Arc<Endpoint<T>>> {
        let other = Drawn { at: drawn.over, ..drawn };
        (drawn.over != drawn.at).then(|| self.endpoint(other))
    }

    #[inline]
    pub(super) fn cell(&self, drawn: Drawn) -> &Cell {
        self.routes[drawn.route as usize].locality.slots.numbered(drawn.cell)
    }

    /// Returns the strategy's state for the drawn endpoint, which is notified of the request's progress.
    #[inline]
    pub(super) fn strategy_state(&self, drawn: Drawn) -> Option<&Arc<dyn AnyState>> {
        let locality = &self.routes[drawn.route as usize].locality;
        match locality.chooser {
            Chooser::LeastRequest => None,
            Chooser::Other(_) => locality.strategy_states.get(drawn.at as usize),
        }
    }
}
