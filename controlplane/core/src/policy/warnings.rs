//! Finds TrafficPolicies that are valid, but probably do not do what their author wants. Pure.

use std::collections::BTreeSet;

use jiff::Timestamp;
use portolan_topology::diagnostic::nearest;
use portolan_topology::names::ServiceId;
use portolan_topology::policy::model::{PolicyObject, PolicySet, StayWithin, TrafficPolicy};
use portolan_topology::policy::{LocalityPolicy, Preference, Strategy, TargetRef};

use crate::catalog::model::Inputs;

/// The warnings about writing `objects`, which results in `after`. It needs only the policies that overlap them.
pub(super) fn of(inputs: &Inputs, after: &PolicySet, objects: &[PolicyObject]) -> Vec<String> {
    let keys: BTreeSet<String> = objects.iter().map(PolicyObject::key).collect();
    let loosened = after.loosened().into_iter().filter(|it| keys.contains(&it.by) || keys.contains(&it.overridden));
    let mut warnings = Vec::from_iter(BTreeSet::from_iter(loosened.map(|it| it.to_string())));
    for object in objects {
        let PolicyObject::TrafficPolicy(policy) = object else { continue };
        let missing = policy.spec.target_refs.iter().filter_map(|target| missing(inputs, &policy.namespace, target));
        let all = missing.chain(hashes_by_zone(after, policy)).chain(outside_boundaries(inputs, policy));
        warnings.extend(all.map(|warning| format!("{} {warning}", object.key())));
    }
    warnings
}

fn missing(inputs: &Inputs, namespace: &str, target: &TargetRef) -> Option<String> {
    let remote = || inputs.remote.clusters.values().map(|cluster| &cluster.services);
    let services = || {
        let all = inputs.local.services.keys().chain(remote().flat_map(|services| services.keys()));
        all.filter(|service| service.namespace() == namespace).map(ServiceId::name)
    };
    let hint = |meant: Option<&str>| meant.map(|meant| format!("; did you mean `{meant}`?")).unwrap_or_default();
    let TargetRef::Service { name, section_name } = target else {
        let is_empty = services().next().is_none();
        return is_empty.then(|| format!("targets Namespace {namespace}, in which no service is known"));
    };
    let id = ServiceId::new(name, namespace).ok()?;
    let local = inputs.local.services.get(&id).map(|service| &service.ports);
    let ports =
        Vec::from_iter(local.into_iter().chain(remote().filter_map(|services| Some(&services.get(&id)?.ports))));
    if ports.is_empty() {
        return Some(format!("targets Service {name}, which is not known{}", hint(nearest(name, services()))));
    }
    let (port, names) =
        (section_name.as_ref()?, || ports.iter().copied().flatten().filter_map(|it| it.name.as_deref()));
    let is_missing = names().all(|known| known != port);
    is_missing
        .then(|| format!("targets port {port}, which Service {name} does not have{}", hint(nearest(port, names()))))
}

fn hashes_by_zone(after: &PolicySet, policy: &TrafficPolicy) -> Option<String> {
    let spec = Some(&policy.spec).filter(|spec| spec.load_balancer.is_some() || spec.locality.is_some())?;
    let by_zone = |strategy: Strategy, locality: &LocalityPolicy| {
        matches!(strategy, Strategy::RingHash | Strategy::Maglev)
            && locality.preference == Preference::Zone
            && locality.cluster_weights.is_none()
    };
    let concerned = |target: &TargetRef| match target {
        TargetRef::Namespace { .. } => {
            let locality = spec.locality.clone().unwrap_or_default();
            spec.load_balancer.as_ref().is_some_and(|balancer| by_zone(balancer.strategy, &locality))
        }
        TargetRef::Service { name, section_name } => ServiceId::new(name, &policy.namespace).is_ok_and(|service| {
            let effective = after.effective(&service, section_name.as_deref(), Timestamp::UNIX_EPOCH);
            by_zone(effective.strategy, &effective.locality)
        }),
    };
    let warning = "hashes within each client's zone, so one key reaches a different endpoint from each zone; for the \
                   same endpoint, set `locality.preference` to `Region`, or to `None` across regions";
    spec.target_refs.iter().any(concerned).then(|| warning.to_owned())
}

fn outside_boundaries(inputs: &Inputs, policy: &TrafficPolicy) -> Option<String> {
    policy.spec.stay_within.filter(|it| *it == StayWithin::Boundary)?;
    let regions = inputs.topology.regions.iter().map(|region| &region.name);
    let outside = regions.filter(|region| !inputs.topology.boundaries.contains_key(region));
    let outside = Vec::from_iter(outside.map(|region| region.as_str())).join(", ");
    (!outside.is_empty()).then(|| {
        format!(
            "sets `stayWithin: Boundary`, so no call enters or leaves a region that is not in the topology's \
             `boundaries`: {outside}"
        )
    })
}

#[cfg(test)]
mod tests {
    use portolan_topology::policy::model::parse;

    use super::*;
    use crate::policy::drain::fixtures::inputs;
    use crate::policy::preview::with_objects;

    const SHOP: &str = "targetRefs: [{kind: Namespace, name: shop}]";
    const CHECKOUT: &str = "targetRefs: [{kind: Service, name: checkout}]";

    /// Checks the warnings about the last of `specs`, which are named `p0`, `p1` and so on.
    #[track_caller]
    fn check(specs: &[(&str, &str)], wanted: &[&str]) {
        let object = |(at, (targets, fields)): (usize, &(&str, &str))| {
            let text = format!(
                "{{apiVersion: portolan.dev/v1alpha1, kind: TrafficPolicy, metadata: {{name: p{at}, namespace: shop}}, \
                 spec: {{{targets}, {fields}}}}}"
            );
            parse("p", &text, None).unwrap().remove(0)
        };
        let objects = Vec::from_iter(specs.iter().enumerate().map(object));
        let after = with_objects(&PolicySet::default(), &objects);
        let found = of(&inputs(&["use1-a/a"], &[]), &after, &objects[objects.len() - 1..]);
        assert!(
            found.len() == wanted.len() && found.iter().zip(wanted).all(|(it, part)| it.contains(part)),
            "{found:?}"
        );
    }

    #[test]
    fn dropping_or_widening_allowed_regions_is_named_whichever_policy_comes_last() {
        let strict = (SHOP, "locality: {allowedRegions: [a, b]}");
        let drops = (CHECKOUT, "locality: {failback: {ramp: 1s}}");
        check(&[strict, drops], &["TrafficPolicy/shop/p1 replaces the `locality` of TrafficPolicy/shop/p0"]);
        check(&[drops, strict], &["add `allowedRegions: [a, b]`"]);
        check(&[strict, (CHECKOUT, "locality: {allowedRegions: [a, c]}")], &["p1 replaces"]);
        check(&[strict, (CHECKOUT, "locality: {allowedRegions: [a]}")], &[]);
        check(&[strict, (CHECKOUT, "timeout: 1s")], &[]);
        // The younger policy on a target has no effect.
        check(&[strict, (CHECKOUT, "timeout: 1s"), drops], &[]);
        let port = ("targetRefs: [{kind: Service, name: checkout, sectionName: grpc}]", strict.1);
        let service = (CHECKOUT, "locality: {allowedRegions: [a]}");
        check(
            &[strict, service, port],
            &["of TrafficPolicy/shop/p1", "port grpc, which Service checkout does not have"],
        );
    }

    #[test]
    fn a_misspelled_target_is_named() {
        let wanted = "p0 targets Service chekout, which is not known; did you mean `checkout`?";
        check(&[("targetRefs: [{kind: Service, name: chekout}]", "timeout: 1s")], &[wanted]);
    }

    #[test]
    fn hashing_with_the_zone_preference_is_named() {
        let hash = "loadBalancer: {type: RingHash, ringHash: {header: user}}";
        check(&[(CHECKOUT, hash)], &["hashes within each client's zone"]);
        check(&[(SHOP, hash)], &["hashes within"]);
        check(&[(SHOP, "locality: {preference: Region}"), (CHECKOUT, hash)], &[]);
    }

    #[test]
    fn regions_without_a_boundary_are_named() {
        check(&[(SHOP, "stayWithin: Boundary")], &["`boundaries`: us-east, eu-west, us-west"]);
        check(&[(SHOP, "stayWithin: Region")], &[]);
    }
}
