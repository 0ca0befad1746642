//! Keeps a route's last accepted version in effect while an edit is rejected. Controllers edit live routes in the middle
//! of a release, and withdrawing the route would fail or misdirect all of its requests. Pure.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::conditions::Fault;
use super::objects::{GrpcRule, HttpRule, Object, ObjectName, ParentRef, RouteSpec};

type Route<R> = Arc<Object<RouteSpec<R>>>;

/// The version of each route that each of its parents serves.
#[derive(Debug, Default)]
pub struct Accepted {
    pub(super) http: Versions<HttpRule>,
    pub(super) grpc: Versions<GrpcRule>,
}

#[derive(Debug, Default)]
pub(super) struct Versions<R> {
    /// From the previous plan.
    before: BTreeMap<ObjectName, Vec<(ParentRef, Route<R>)>>,
    now: BTreeMap<ObjectName, Vec<(ParentRef, Route<R>)>>,
}

impl<R> Versions<R> {
    /// Begins a plan. A version that it does not attach is forgotten.
    pub(super) fn begin(&mut self) {
        self.before = std::mem::take(&mut self.now);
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
            fault.message.push_str("; the last accepted version is still served");
        }
        Some(fault)
    }
}
