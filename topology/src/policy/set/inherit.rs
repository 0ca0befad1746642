//! The policy of a route's backend, for the calls that reach it under another service's name.

use jiff::Timestamp;

use super::{Effective, PolicySet};
use crate::names::ServiceId;

impl PolicySet {
    /// The effective policy at `now` for calls to `dialed` that a route sends to `backend`. Each is a service and a port's
    /// name. The backend inherits each field that it does not set, except `capacity`. Restrictions and drains of both apply.
    #[must_use]
    pub fn inherited(
        &self,
        backend: (&ServiceId, Option<&str>),
        dialed: (&ServiceId, Option<&str>),
        now: Timestamp,
    ) -> Effective {
        let own = self.effective(backend.0, backend.1, now);
        let mut effective = self.effective(dialed.0, dialed.1, now);
        let allowed = effective.locality.allowed_regions.clone();
        // A policy that covers both, such as their namespace's, must not override the dialed service's own.
        let shared: Vec<_> = self.applying(dialed.0, dialed.1).collect();
        for policy in self.applying(backend.0, backend.1).filter(|policy| !shared.contains(policy)) {
            effective.merge(&policy.spec);
        }
        effective.capacity = own.capacity;
        effective.locality.allowed_regions = match (allowed, own.base.locality.allowed_regions) {
            (Some(dialed), Some(own)) => Some(dialed.into_iter().filter(|region| own.contains(region)).collect()),
            (dialed, own) => dialed.or(own),
        };
        effective.drains.extend(own.base.drains);
        effective.drains.sort_by(|a, b| a.name.cmp(&b.name));
        effective.drains.dedup();
        effective
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::policy::model::{StoredPolicy, parse};
    use crate::policy::{Capacity, Owner, Strategy};

    fn traffic(kind: &str, name: &str, fields: &str) -> String {
        format!(
            "kind: TrafficPolicy, metadata: {{name: {name}, namespace: shop}}, \
             spec: {{targetRefs: [{{kind: {kind}, name: {name}}}], {fields}}}"
        )
    }

    /// The policy of calls to `cart.shop` that go to `next.shop`.
    fn inherited(objects: &[String]) -> Effective {
        let mut set = PolicySet::default();
        for object in objects {
            let text = format!("{{apiVersion: portolan.dev/v1alpha1, {object}}}");
            let (object, at) = (parse("test", &text, None).unwrap().remove(0), Timestamp::UNIX_EPOCH);
            let stored = StoredPolicy { object, owner: Owner::Admin, created: 1, revision: 1, by: String::new(), at };
            set.objects.insert(stored.object.key(), stored.into());
        }
        let [backend, dialed] = ["next.shop", "cart.shop"].map(|name| name.parse().unwrap());
        set.inherited((&backend, None), (&dialed, None), Timestamp::UNIX_EPOCH)
    }

    #[test]
    fn a_backend_inherits_what_it_does_not_set_except_capacity() {
        let hash = "loadBalancer: {type: RingHash, ringHash: {header: user}}";
        let effective = inherited(&[
            traffic("Namespace", "shop", "loadBalancer: {}, capacity: {requestsPerSecond: 5}"),
            traffic("Service", "cart", &format!("{hash}, timeout: 9s, capacity: {{requestsPerSecond: 70}}")),
            traffic("Service", "next", "timeout: 2s"),
        ]);
        assert_eq!((effective.strategy, effective.timeout), (Strategy::RingHash, Some(Duration::from_secs(2))));
        assert_eq!(effective.capacity, Some(Capacity::RequestsPerSecond(5.0)));
    }

    #[test]
    fn the_restrictions_of_both_apply() {
        for (dialed, own, allowed) in [
            ("allowedRegions: [a, b]", "allowedRegions: [b, c]", "b"),
            ("allowedRegions: [a]", "preference: Region", "a"),
            ("preference: Region", "allowedRegions: [c]", "c"),
            ("allowedRegions: [a]", "allowedRegions: [c]", ""),
        ] {
            let objects = [("cart", dialed), ("next", own)];
            let effective =
                inherited(&objects.map(|(name, it)| traffic("Service", name, &format!("locality: {{{it}}}"))));
            let regions = effective.base.locality.allowed_regions.unwrap();
            assert_eq!(regions.iter().map(|region| region.as_str()).collect::<String>(), allowed);
        }
    }

    #[test]
    fn the_stricter_stay_within_applies() {
        for (dialed, own) in [("Cluster", "Boundary"), ("Region", "Cluster")] {
            let objects = [("cart", dialed), ("next", own)];
            let effective =
                inherited(&objects.map(|(name, it)| traffic("Service", name, &format!("stayWithin: {it}"))));
            assert_eq!(effective.stay_within, Some(crate::policy::model::StayWithin::Cluster));
        }
    }

    #[test]
    fn the_drains_of_both_apply_once() {
        let drain = |name: &str, services: &str| {
            format!("kind: Drain, metadata: {{name: {name}}}, spec: {{scope: {{region: a}}, reason: test, {services}}}")
        };
        let of = |name: &str| drain(name, &format!("services: [{name}.shop]"));
        let effective = inherited(&[drain("all", ""), of("cart"), of("next"), of("other")]);
        assert_eq!(Vec::from_iter(effective.drains.iter().map(|drain| &drain.name)), ["all", "cart", "next"]);
    }
}
