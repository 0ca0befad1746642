//! Resolves `pathHealth` and `capacityEstimate` for a service port.

use super::Strategy;
use super::spec::Effective;
use crate::feedback::{Mode, Modes};

/// A cluster's modes for the services whose policies set none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct ModeDefaults {
    /// The default of `pathHealth`.
    pub path_health: Mode,
    /// The default of `capacityEstimate`.
    pub capacity_estimate: Mode,
    /// Whether a `path_health` of `Enforce` is [limited to outages](Modes::outages_only).
    pub outages_only: bool,
}

impl Default for ModeDefaults {
    /// Avoids the paths that are unreachable or fail nearly every call, and observes the rest.
    fn default() -> Self {
        Self { outages_only: true, ..Self::new(Mode::Enforce, Mode::Enforce) }
    }
}

impl ModeDefaults {
    /// Creates the defaults from both modes, which apply in full.
    #[must_use]
    pub fn new(path_health: Mode, capacity_estimate: Mode) -> Self {
        Self { path_health, capacity_estimate, outages_only: false }
    }
}

impl Effective {
    /// The modes under this policy in a cluster with `defaults`.
    ///
    /// A mode that a policy sets always applies. A default of `Enforce` only observes degradation and capacity in two
    /// cases: with an `old_cluster`, which prevents policies from setting these fields, and for a service that is routed
    /// by key or `sharded`, because a shift would remap its keys.
    #[must_use]
    pub fn resolve_modes(&self, defaults: ModeDefaults, old_cluster: bool, sharded: bool) -> Modes {
        let keyed =
            sharded || matches!(self.strategy, Strategy::RingHash | Strategy::Maglev | Strategy::PrefixAffinity);
        let limited =
            |default| if default == Mode::Enforce && (old_cluster || keyed) { Mode::Observe } else { default };
        let degraded = self.path_health.unwrap_or(limited(defaults.path_health));
        Modes {
            unreachable: self.path_health.unwrap_or(defaults.path_health),
            degraded,
            outages_only: defaults.outages_only && self.path_health.is_none() && degraded == Mode::Enforce,
            capacity: self.capacity_estimate.unwrap_or(limited(defaults.capacity_estimate)),
        }
    }
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::*;
    use crate::feedback::Mode::{Enforce, Observe, Off};
    use crate::names::ServiceId;
    use crate::policy::document::parse_extended;
    use crate::policy::{Extended, OutlierDetection, Owner, PolicySet, StoredPolicy};

    const NAMESPACE: &str = "{kind: Namespace, name: shop}";
    const SERVICE: &str = "{kind: Service, name: checkout}";
    const PORT: &str = "{kind: Service, name: checkout, sectionName: grpc}";

    /// One policy for each target and spec, oldest first.
    fn set(policies: &[(&str, &str)]) -> Extended<PolicySet> {
        let mut set = Extended::<PolicySet>::default();
        for (created, (target, spec)) in (1..).zip(policies) {
            let text = format!(
                "{{apiVersion: portolan.dev/v1alpha1, kind: TrafficPolicy, metadata: {{name: p{created}, namespace: shop}}, \
                 spec: {{targetRefs: [{target}], {spec}}}}}"
            );
            let Extended { base: mut objects, extensions, .. } = parse_extended("test", &text, None).unwrap();
            let (object, by, at) = (objects.remove(0), String::new(), Timestamp::UNIX_EPOCH);
            let stored = StoredPolicy { object, owner: Owner::Admin, created, revision: created, by, at };
            set.base.objects.insert(stored.object.key(), stored);
            set.extensions.extend(extensions);
        }
        set
    }

    fn checkout() -> ServiceId {
        "checkout.shop".parse().unwrap()
    }

    fn all(modes: Modes) -> [Mode; 3] {
        [modes.unreachable, modes.degraded, modes.capacity]
    }

    #[test]
    fn each_field_is_inherited_separately() {
        let set = set(&[
            (NAMESPACE, "pathHealth: Observe, capacityEstimate: Off, locality: {preference: Region}"),
            (SERVICE, "capacityEstimate: Enforce"),
            (PORT, "pathHealth: Off"),
            (SERVICE, "pathHealth: Enforce"),
        ]);
        let of = |service: &str, port| {
            all(set.modes(&service.parse().unwrap(), port, ModeDefaults::default(), false, false))
        };
        assert_eq!(of("cart.shop", None), [Observe, Observe, Off]);
        assert_eq!(of("checkout.shop", Some("http")), [Observe, Observe, Enforce]);
        assert_eq!(of("checkout.shop", Some("grpc")), [Off, Off, Enforce]);
        assert_eq!(of("checkout.other", Some("grpc")), [Enforce; 3]);
        let locality = set.effective(&checkout(), Some("grpc"), Timestamp::UNIX_EPOCH).locality;
        assert_eq!(locality.preference, crate::policy::Preference::Region);
    }

    #[test]
    fn old_clusters_and_keys_limit_the_defaults_but_not_a_policy() {
        for (balancer, old_cluster, sharded) in [
            ("{}", true, false),
            ("{}", false, true),
            ("{type: RingHash, ringHash: {header: k}}", false, false),
            ("{type: Maglev, maglev: {header: k}}", false, false),
            ("{type: PrefixAffinity}", false, false),
        ] {
            let balancer = format!("loadBalancer: {balancer}");
            let of = |spec, defaults| {
                let set = set(&[(NAMESPACE, &balancer), (SERVICE, spec)]);
                all(set.modes(&checkout(), None, defaults, old_cluster, sharded))
            };
            assert_eq!(of("timeout: 1s", ModeDefaults::default()), [Enforce, Observe, Observe], "{balancer}");
            assert_eq!(of("timeout: 1s", ModeDefaults::new(Off, Enforce)), [Off, Off, Observe], "{balancer}");
            assert_eq!(of("timeout: 1s", ModeDefaults::new(Observe, Off)), [Observe, Observe, Off], "{balancer}");
            let explicit = "pathHealth: Enforce, capacityEstimate: Enforce";
            assert_eq!(of(explicit, ModeDefaults::new(Off, Enforce)), [Enforce; 3], "{balancer}");
        }
    }

    #[test]
    fn only_an_explicit_enforce_acts_on_more_than_outages() {
        let of = |spec, defaults| set(&[(SERVICE, spec)]).modes(&checkout(), None, defaults, false, false).outages_only;
        assert!(of("capacityEstimate: Enforce", ModeDefaults::default()));
        assert!(!of("pathHealth: Enforce", ModeDefaults::default()));
        assert!(!of("timeout: 1s", ModeDefaults::new(Enforce, Enforce)));
    }

    #[test]
    fn only_the_load_balancer_in_effect_counts_as_routing_by_key() {
        let set = set(&[(NAMESPACE, "loadBalancer: {type: PrefixAffinity}"), (SERVICE, "loadBalancer: {}")]);
        assert_eq!(all(set.modes(&checkout(), None, ModeDefaults::default(), false, false)), [Enforce; 3]);
    }

    #[test]
    fn path_health_selects_only_the_default_outlier_detection() {
        let detection = |spec| {
            let set = set(&[(SERVICE, spec)]);
            let mut policy = set.effective(&checkout(), None, Timestamp::UNIX_EPOCH);
            policy.apply_modes(Modes { degraded: Off, ..Modes::default() });
            policy.apply_modes(set.modes(&checkout(), None, ModeDefaults::default(), false, false));
            (policy.default_outlier_detection(), policy.explicit_outlier_detection())
        };
        assert_eq!(detection("capacityEstimate: Off"), (Some(Enforce), None));
        assert_eq!(detection("pathHealth: Observe"), (Some(Observe), None));
        assert_eq!(detection("pathHealth: Off"), (Some(Off), None));
        assert_eq!(detection("pathHealth: Off, outlierDetection: {}"), (None, Some(OutlierDetection::default())));
    }
}
