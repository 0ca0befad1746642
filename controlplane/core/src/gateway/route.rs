//! Validates a route independently of its parents.

use super::backends::{Access, shares};
use super::conditions::Fault;
use super::hostname::Hostname;
use super::objects::{ObjectName, RouteKind, RouteSpec};
use super::plan::{Backend, Known};
use super::rules::{AnyRule, Rule, RuleAction};
use super::snapshot::Snapshot;

/// A route's validation results, which apply to all of its parents.
pub(super) struct ValidatedRoute {
    /// The route's hostnames.
    pub(super) hostnames: Result<Vec<Hostname>, Fault>,
    /// The route's rules.
    pub(super) rules: Result<Vec<Rule>, Fault>,
    /// The first error among the route's backend references.
    pub(super) resolved: Option<Fault>,
}

/// Validates the route `name`. `known` looks up a backend's state.
pub(super) fn validate_route<R: AnyRule>(
    name: &ObjectName,
    spec: &RouteSpec<R>,
    objects: &Snapshot,
    access: Access,
    known: &dyn Fn(&Backend) -> Known,
) -> ValidatedRoute {
    let hostnames = spec.hostnames.iter().map(|host| Hostname::read(Some(host)));
    let hostnames = hostnames.collect::<Result<Vec<_>, _>>().map_err(|message| Fault::new("UnsupportedValue", message));
    let mut resolved = None;
    // An API server gives an HTTPRoute without rules one that matches everything, but nothing does so for a file.
    let default = (R::KIND == RouteKind::Http && spec.rules.is_empty()).then(R::default);
    let rules = spec.rules.iter().chain(&default).map(|rule| {
        let mut validated = rule.validate()?;
        if let RuleAction::Forward(forward) = &mut validated.action {
            let (found, fault) = shares((R::KIND, name), rule.backend_refs(), objects, access, known);
            forward.shares = found;
            resolved = resolved.take().or(fault);
        }
        Ok(validated)
    });
    let rules = rules.collect();
    ValidatedRoute { hostnames, rules, resolved }
}
