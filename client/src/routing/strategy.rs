//! Selects a cluster's strategy: the application's choice, then the control plane's, then the default.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use crate::balancer::strategies::{
    HotCold, Maglev, PeakEwma, PickFirst, PrefixAffinity, RandomChoices, RequestCost, RingHash, WeightedRoundRobin,
};
use crate::balancer::{Chosen, LeastRequest};
use crate::xds::balancing::CHOICES;
use crate::xds::model::Balancing;

type Make = Arc<dyn Fn() -> Chosen + Send + Sync>;

/// The strategies available to a channel. A fixed strategy takes precedence over the control plane's choice, which
/// takes precedence over the default.
#[derive(Clone, Default)]
pub struct Strategies {
    fixed: Option<Chosen>,
    registered: BTreeMap<String, Make>,
}

impl fmt::Debug for Strategies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let registered: Vec<_> = self.registered.keys().collect();
        f.debug_struct("Strategies").field("fixed", &self.fixed).field("registered", &registered).finish()
    }
}

impl<S: Into<Chosen>> From<S> for Strategies {
    /// Uses this strategy regardless of the control plane's choice.
    fn from(strategy: S) -> Self {
        Self { fixed: Some(strategy.into()), registered: BTreeMap::new() }
    }
}

impl Strategies {
    /// Registers a strategy that the control plane can select by name. `make` is called once for each cluster that uses
    /// it.
    pub fn register(&mut self, name: &str, make: impl Fn() -> Chosen + Send + Sync + 'static) {
        self.registered.insert(name.to_owned(), Arc::new(make));
    }

    /// Selects the strategy for a cluster, given its policies in order of preference. `seed` shuffles endpoints.
    pub(super) fn choose(&self, preferred: &[Balancing], seed: u64) -> Chosen {
        let known = || preferred.iter().find_map(|balancing| self.make(balancing, seed));
        self.fixed.clone().or_else(known).unwrap_or_default()
    }

    fn make(&self, balancing: &Balancing, seed: u64) -> Option<Chosen> {
        Some(match balancing {
            Balancing::LeastRequest => LeastRequest.into(),
            Balancing::WeightedRoundRobin(weighting) => WeightedRoundRobin::from(*weighting).into(),
            Balancing::PeakEwma => PeakEwma::default().into(),
            Balancing::RingHash(ring) => RingHash::from(*ring).into(),
            Balancing::Maglev(lookup) => Maglev::from(*lookup).into(),
            Balancing::HotCold => HotCold.into(),
            Balancing::RequestCost => RequestCost.into(),
            Balancing::PrefixAffinity => PrefixAffinity::default().into(),
            Balancing::PickFirst { shuffled } => PickFirst { seed: shuffled.then_some(seed) }.into(),
            Balancing::Custom(name) => match name.strip_prefix(CHOICES).and_then(|count| count.parse().ok()) {
                Some(count) => RandomChoices::new(count).into(),
                None => self.registered.get(&**name)?(),
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::balancer::{Balancer, RequestInfo, Status};
    use crate::xds::balancing::{Lookup, Ring, TableSize, Weighting};
    use crate::xds::model::{AssignedEndpoint, Assignment, EndpointHealth, LocalityEndpoints, LocalityName};

    #[test]
    fn the_applications_word_goes_before_the_control_planes_and_what_is_not_known_is_passed_over() {
        let mut strategies = Strategies::default();
        strategies.register("shop.Mine", || RequestCost.into());
        let chosen =
            |strategies: &Strategies, preferred: &[Balancing]| format!("{:?}", strategies.choose(preferred, 7));
        let default = format!("{:?}", Chosen::default());
        let maglev = || Balancing::Maglev(Lookup::default());
        let custom = |name: &str| Balancing::Custom(name.into());
        assert_eq!(chosen(&strategies, &[]), default);
        assert!(chosen(&strategies, &[maglev()]).contains("Maglev"));
        assert!(chosen(&strategies, &[custom("shop.Mine"), maglev()]).contains("RequestCost"));
        assert!(chosen(&strategies, &[custom("shop.Other"), maglev()]).contains("Maglev"));
        assert_eq!(chosen(&strategies, &[custom("shop.Other")]), default);
        assert!(chosen(&HotCold.into(), &[maglev()]).contains("HotCold"));
    }

    #[tokio::test(start_paused = true)]
    async fn an_explicit_choice_count_compares_that_many_endpoints() {
        // All of ten endpoints but one are busy. It is picked whenever it is among the candidates.
        for (count, expected) in [(2, 0.2), (4, 1.0 - 0.8 * (8.0_f64 / 9.0).powi(2))] {
            let preferred = [Balancing::Custom(format!("portolan.Choices{count}").into()), Balancing::LeastRequest];
            let balancer: Balancer = Balancer::new(Strategies::default().choose(&preferred, 7), 7);
            let endpoint = |port| AssignedEndpoint {
                address: ([127, 0, 0, 1], port).into(),
                weight: 1,
                health: EndpointHealth::Healthy,
            };
            let locality = LocalityName { region: "r".into(), zone: "z".into(), sub_zone: "c".into() };
            let locality = LocalityEndpoints { locality, weight: 1, endpoints: (1..=10).map(endpoint).collect() };
            let now = tokio::time::Instant::now();
            balancer.assign(Arc::new(Assignment { priorities: vec![vec![locality]], ..Assignment::default() }), now);
            balancer.wanted().iter().for_each(|endpoint| balancer.report(endpoint, Status::Ready, now));
            let pick = || balancer.pick(&RequestInfo::default()).unwrap().hold();
            let _busy: Vec<_> = (0..200).map(|_| pick()).filter(|it| it.endpoint().address().port() != 1).collect();
            let idle = (0..10_000).filter(|_| pick().endpoint().address().port() == 1).count();
            assert!((idle as f64 / 10_000.0 - expected).abs() < 0.02, "{count} choices: {idle} of 10,000");
        }
    }

    #[test]
    fn settings_reach_the_strategy() {
        let chosen = |balancing| format!("{:?}", Strategies::default().choose(&[balancing], 7));
        let ring = chosen(Balancing::RingHash(Ring { least: 7, most: 70, bound_percent: 150 }));
        assert!(ring.contains("RingHash { bound: 1.5, least: 7, most: 70 }"), "{ring}");
        let maglev = chosen(Balancing::Maglev(Lookup { size: TableSize::new(1009), bound_percent: 110 }));
        assert!(maglev.contains("Maglev { bound: 1.1, size: Some(TableSize(1009)) }"), "{maglev}");
        let weighting = Weighting { error_penalty: 2.5, ..Weighting::default() };
        let weighted = chosen(Balancing::WeightedRoundRobin(weighting));
        assert!(weighted.contains(&format!("{weighting:?}")), "{weighted}");
        for (shuffled, seed) in [(false, "None"), (true, "Some(7)")] {
            let first = chosen(Balancing::PickFirst { shuffled });
            assert!(first.contains(&format!("PickFirst {{ seed: {seed} }}")), "{first}");
        }
    }
}
