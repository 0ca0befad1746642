//! Keeps a route's last accepted version in effect while an edit is rejected. Controllers edit live routes in the middle
//! of a release, and withdrawing the route would fail or misdirect all of its requests. Pure.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::conditions::Fault;
use super::objects::{GrpcRule, HttpRule, Object, ObjectName, ParentRef, RouteSpec};

type Route<R> = Arc<Object<RouteSpec<R>>>;

/// The version of each route that each of its parents serves.
#[derive(Debug, Default)]
pub struct Accepted {
    pub(super) http: Versions<HttpRule>,
    pub(super) grpc: Versions<GrpcRule>,
}

/// Accepted versions of routes, in the form that is stored and sent to other replicas.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct AcceptedRoutes {
    http: Vec<(ParentRef, Route<HttpRule>)>,
    grpc: Vec<(ParentRef, Route<GrpcRule>)>,
}

impl Accepted {
    /// The versions in the last plan.
    pub fn all(&self) -> AcceptedRoutes {
        AcceptedRoutes { http: self.http.list(false), grpc: self.grpc.list(false) }
    }

    /// Those that the source no longer has, because they are served in place of a rejected edit.
    pub fn fallbacks(&self) -> AcceptedRoutes {
        AcceptedRoutes { http: self.http.list(true), grpc: self.grpc.list(true) }
    }

    /// Offers the next plan the versions of an earlier run or another replica. The highest generation is used.
    pub fn restore(&mut self, routes: &AcceptedRoutes) {
        self.http.restore(&routes.http);
        self.grpc.restore(&routes.grpc);
    }
}

#[derive(Debug, Default)]
pub(super) struct Versions<R> {
    /// From the previous plan.
    before: BTreeMap<ObjectName, Vec<(ParentRef, Route<R>)>>,
    now: BTreeMap<ObjectName, Vec<(ParentRef, Route<R>)>>,
    /// The routes in `now` whose current version is rejected.
    rejected: BTreeSet<ObjectName>,
}

impl<R> Versions<R> {
    fn list(&self, only_rejected: bool) -> Vec<(ParentRef, Route<R>)> {
        let listed = self.now.iter().filter(|(name, _)| !only_rejected || self.rejected.contains(name));
        listed.flat_map(|(_, versions)| versions.iter().cloned()).collect()
    }

    fn restore(&mut self, versions: &[(ParentRef, Route<R>)]) {
        for version in versions {
            let known = self.now.entry(version.1.metadata.object_name()).or_default();
            known.push(version.clone());
            known.sort_by_key(|(_, route)| Reverse(route.metadata.generation));
        }
    }

    /// Begins a plan. A version that it does not attach is forgotten.
    pub(super) fn begin(&mut self) {
        self.before = std::mem::take(&mut self.now);
        self.rejected.clear();
    }

    /// Takes the `result` of attaching `route` to `parent`. If its content was rejected, attaches the last accepted version
    /// with `attach`, and says so in the fault.
    pub(super) fn settle(
        &mut self,
        (name, route): (&ObjectName, &Route<R>),
        parent: &ParentRef,
        result: Result<(), Fault>,
        attach: impl FnOnce(&ParentRef, &RouteSpec<R>) -> Result<(), Fault>,
    ) -> Option<Fault> {
        let mut keep = |version| self.now.entry(name.clone()).or_default().push(version);
        let Err(mut fault) = result else {
            keep((parent.clone(), route.clone()));
            return None;
        };
        let is_same = |(old, version): &&(ParentRef, Route<R>)| {
            // The rejected edit may be to the reference itself.
            let edited = (&old.object.kind, &old.object.name) == (&parent.object.kind, &parent.object.name)
                && old.object.namespace == parent.object.namespace
                && !route.spec.parent_refs.contains(old);
            (old == parent || edited) && version.metadata.creation_timestamp == route.metadata.creation_timestamp
        };
        if matches!(fault.reason, "UnsupportedValue" | "IncompatibleFilters")
            && let Some(last) = self.before.get(name).into_iter().flatten().find(is_same)
            && attach(&last.0, &last.1.spec).is_ok()
        {
            keep(last.clone());
            self.rejected.insert(name.clone());
            fault.message.push_str("; the last accepted version is still served");
        }
        Some(fault)
    }
}
