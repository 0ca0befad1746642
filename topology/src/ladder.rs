//! The failover order: the tiers that clients use, nearest first, for each zone and cluster.
//!
//! It is computed by the planner for a service that runs identically everywhere and has no policy, so `portolan
//! topology check` prints the order that clients receive.

use std::collections::BTreeMap;
use std::fmt::{self, Write};

use crate::duration::DurationText;
use crate::feedback::Feedback;
use crate::names::{ClusterName, Locality, RegionName, ServiceId};
use crate::plan::{Omitted, Plan, Route, Solution, Tier};
use crate::policy::EffectivePolicy;
use crate::service::EndpointCounts;
use crate::topology::{Distance, Topology};
use crate::view::{LocalityFacts, ServiceView};

/// The failover order of the clients in one locality.
#[derive(Debug, Clone, PartialEq)]
pub struct Ladder {
    /// Where the clients are.
    pub client: Locality,
    /// The tiers, nearest first. A tier is used when the nearer ones have no spare capacity.
    pub rungs: Vec<Rung>,
    /// Clusters that its clients cannot reach.
    pub omitted: Vec<Omitted>,
}

/// A tier: localities that are used together.
#[derive(Debug, Clone, PartialEq)]
pub struct Rung {
    /// The parts that split the tier's traffic: a single one, or one for each failover region.
    pub parts: Vec<Part>,
}

/// A part of a tier.
#[derive(Debug, Clone, PartialEq)]
pub struct Part {
    /// Its tier, with the percentage of a failover region.
    pub tier: Tier,
    /// Its region.
    pub region: RegionName,
    /// How far the region is.
    pub distance: Distance,
    /// Its localities and the route to each. Traffic splits over them by ready capacity.
    pub places: Vec<(Locality, Route)>,
}

/// All failover orders of a topology, in the file's order.
#[must_use]
pub fn ladders(topology: &Topology) -> Vec<Ladder> {
    ladders_of(topology, |_| true)
}

/// The failover orders of the `selected` clients, in the file's order.
#[must_use]
pub fn ladders_of(topology: &Topology, selected: impl Fn(&Locality) -> bool) -> Vec<Ladder> {
    let Ok(service) = ServiceId::new("any", "any") else { return Vec::new() };
    let view = everywhere(topology, service);
    let (policy, feedback) = (EffectivePolicy::default(), Feedback::default());
    let solution = Solution::new(&view, topology, &policy, &feedback);
    let mut ladders = Vec::new();
    for region in &topology.regions {
        let mut distances = BTreeMap::new();
        let mut distance =
            |to: &RegionName| *distances.entry(to.clone()).or_insert_with(|| topology.distance(&region.name, to));
        for zone in &region.zones {
            for cluster in region.clusters.iter().filter(|cluster| cluster.zones.contains(zone)) {
                let client =
                    Locality { region: region.name.clone(), zone: Some(zone.clone()), cluster: cluster.name.clone() };
                ladders.extend(selected(&client).then(|| Ladder::of(solution.plan(&client), &mut distance)));
            }
        }
    }
    ladders
}

/// A service with the same endpoints, all ready, in every zone of every cluster.
fn everywhere(topology: &Topology, service: ServiceId) -> ServiceView {
    let endpoints = EndpointCounts { total: 10, ready: 10, draining: 0, ready_weight: 10 };
    let facts = LocalityFacts { endpoints, ..LocalityFacts::default() };
    let localities = topology.clusters().flat_map(|cluster| {
        let place = |zone: &_| Locality {
            region: cluster.region.clone(),
            zone: Some(Clone::clone(zone)),
            cluster: cluster.name.clone(),
        };
        cluster.zones.iter().map(place)
    });
    ServiceView {
        service,
        localities: localities.map(|locality| (locality, facts.clone())).collect(),
        demand: BTreeMap::new(),
        liveness: BTreeMap::new(),
    }
}

impl Ladder {
    fn of(plan: Plan, distance: &mut dyn FnMut(&RegionName) -> Distance) -> Self {
        let rungs = plan.priorities.into_iter().map(|priority| {
            let mut parts: Vec<Part> = Vec::new();
            for planned in priority {
                let place = (planned.locality, planned.route);
                let region = place.0.region.clone();
                match parts.iter_mut().rfind(|part| part.tier == planned.tier && part.region == region) {
                    Some(part) => part.places.push(place),
                    None => {
                        let distance = distance(&region);
                        parts.push(Part { tier: planned.tier, region, distance, places: vec![place] });
                    }
                }
            }
            parts.sort_by_key(|part| match part.tier {
                Tier::Failover { percent } => (std::cmp::Reverse(percent), part.region.clone()),
                _ => (std::cmp::Reverse(0), part.region.clone()),
            });
            Rung { parts }
        });
        Self { rungs: rungs.collect(), omitted: plan.omitted, client: plan.client }
    }
}

impl Part {
    fn label(&self) -> String {
        match self.tier {
            Tier::Zone => "own zone".to_owned(),
            Tier::ZoneElsewhere => "own zone, other clusters".to_owned(),
            Tier::Region => "own region".to_owned(),
            Tier::Failover { percent } => format!("failover {percent}%"),
            Tier::Distant => "others, by distance".to_owned(),
            Tier::Weighted { percent } => format!("weight {percent}%"),
        }
    }

    /// Formats the localities as `us-east-1b/use1-a us-east-1b/use1-b`. For another region, lists each cluster once.
    fn places(&self, client: &Locality) -> String {
        let via = |route: &Route| if *route == Route::Gateway { " (gateway)" } else { "" };
        if self.region == client.region {
            let place = |(locality, route): &(Locality, Route)| format!("{locality}{}", via(route));
            return self.places.iter().map(place).collect::<Vec<_>>().join(" ");
        }
        let mut clusters: Vec<(&ClusterName, &Route)> = Vec::new();
        for (locality, route) in &self.places {
            if !clusters.iter().any(|(cluster, _)| **cluster == locality.cluster) {
                clusters.push((&locality.cluster, route));
            }
        }
        let names: Vec<_> = clusters.into_iter().map(|(name, route)| format!("{name}{}", via(route))).collect();
        let far = match self.distance {
            Distance::Linked { cost, rtt } => format!("  rtt {} cost {cost}", DurationText(rtt)),
            Distance::Here | Distance::Unknown => String::new(),
        };
        format!("{}: {}{far}", self.region, names.join(" "))
    }
}

/// Formats the failover order as a table: a header, then a line for each part of each tier.
impl fmt::Display for Ladder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.client)?;
        for (number, rung) in (1..).zip(&self.rungs) {
            for (index, part) in rung.parts.iter().enumerate() {
                let number = if index == 0 { format!("{number}.") } else { String::new() };
                write!(f, "\n  {number:3} {:24}  {}", part.label(), part.places(&self.client))?;
            }
        }
        for omitted in &self.omitted {
            write!(f, "\n  !   {}: {}", omitted.cluster, omitted.because)?;
        }
        Ok(())
    }
}

/// The output of `portolan topology check` for a valid topology: a summary line, then every failover order.
#[must_use]
pub fn chart(topology: &Topology) -> String {
    let mut text = headline(topology);
    ladders(topology).iter().for_each(|ladder| _ = writeln!(text, "\n{ladder}"));
    text
}

/// The first line of [`chart`], then one line for each region: its size, and the first regions that it fails over to.
#[must_use]
pub fn summary(topology: &Topology) -> String {
    const SHOWN: usize = 3;
    let mut text = headline(topology) + "\n";
    let width = topology.regions.iter().map(|region| region.name.as_str().len()).max().unwrap_or_default();
    let is_first = |client: &Locality| {
        let first = topology.region(&client.region).and_then(|region| region.clusters.first());
        first.is_some_and(|first| first.name == client.cluster && first.zones.first() == client.zone.as_ref())
    };
    for ladder in ladders_of(topology, is_first) {
        let Some(region) = topology.region(&ladder.client.region) else { continue };
        let others = ladder.rungs.iter().flat_map(|rung| &rung.parts).filter(|part| part.region != region.name);
        let named = |part: &Part| match part.tier {
            Tier::Failover { percent } => format!("{} {percent}%", part.region),
            _ => part.region.to_string(),
        };
        let mut order: Vec<String> = others.map(named).collect();
        if order.len() > SHOWN {
            let rest = order.drain(SHOWN..).count();
            order.push(format!("{rest} more"));
        }
        let order = if order.is_empty() { "no other region".to_owned() } else { order.join(", ") };
        let unreachable = match ladder.omitted.len() {
            0 => String::new(),
            omitted => format!("; {} has no route to {}", ladder.client.cluster, count(omitted, "cluster")),
        };
        let size = format!("{}, {}", count(region.zones.len(), "zone"), count(region.clusters.len(), "cluster"));
        let _ = writeln!(text, "{:width$}  {size}; fails over to {order}{unreachable}", region.name);
    }
    text
}

fn count(number: usize, what: &str) -> String {
    format!("{number} {what}{}", if number == 1 { "" } else { "s" })
}

fn headline(topology: &Topology) -> String {
    let voters: Vec<_> = topology.voters().iter().map(|cluster| cluster.name.to_string()).collect();
    format!(
        "topology {} {}: {}, {}, {}; Raft voters: {}\n",
        topology.name,
        topology.short_hash(),
        count(topology.regions.len(), "region"),
        count(topology.regions.iter().map(|region| region.zones.len()).sum(), "zone"),
        count(topology.clusters().count(), "cluster"),
        voters.join(", "),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    const EXAMPLE: &str = include_str!("../../examples/three-regions/topology.yaml");

    fn topology(text: &str) -> Topology {
        Topology::parse("topology.yaml", text).unwrap_or_else(|refused| panic!("{refused}")).0
    }

    fn ladder(text: &str, client: &str) -> String {
        let ladders = ladders(&topology(text));
        ladders.iter().find(|ladder| ladder.client.to_string() == client).unwrap().to_string()
    }

    #[test]
    fn the_example_s_chart() {
        insta::assert_snapshot!(chart(&topology(EXAMPLE)));
    }

    #[test]
    fn the_summary_has_a_line_for_each_region() {
        let summary = summary(&topology(EXAMPLE));
        assert_eq!(summary.lines().count(), 5, "{summary}");
        assert!(
            summary.contains("\nus-east  3 zones, 2 clusters; fails over to us-west 70%, eu-west 30%\n"),
            "{summary}"
        );
    }

    #[test]
    fn a_region_without_failover_goes_by_distance() {
        let text = EXAMPLE.replace("    us-east: [{region: us-west, weight: 70}, {region: eu-west, weight: 30}]\n", "");
        let ladder = ladder(&text, "us-east-1a/use1-a");
        let rest: Vec<_> = ladder.lines().skip(3).collect();
        assert_eq!(
            rest,
            [
                "  3.  others, by distance       us-west: usw2-a usw2-b  rtt 62ms cost 2",
                "  4.  others, by distance       eu-west: euw1-a euw1-b  rtt 76ms cost 3",
            ]
        );
    }

    #[test]
    fn another_network_is_reached_through_gateways_or_not_at_all() {
        let text = EXAMPLE
            .replacen(
                "usw2-a\n          zones: [us-west-2a, us-west-2b]\n          network: backbone",
                "usw2-a\n          network: west\n          gateways: [gw.example.com:15443]",
                1,
            )
            .replacen(
                "usw2-b\n          zones: [us-west-2b, us-west-2c]\n          network: backbone",
                "usw2-b\n          network: west",
                1,
            );
        let ladder = ladder(&text, "us-east-1a/use1-a");
        assert!(ladder.contains("failover 70%              us-west: usw2-a (gateway)  rtt"), "{ladder}");
        assert!(
            ladder.ends_with("  !   usw2-b: no route: it is on another network and has no usable gateway"),
            "{ladder}"
        );
    }

    #[test]
    fn every_zone_of_every_cluster_has_a_ladder_to_every_locality() {
        let topology = topology(EXAMPLE);
        let ladders = ladders(&topology);
        assert_eq!(ladders.len(), 12);
        for ladder in &ladders {
            let places = ladder.rungs.iter().flat_map(|rung| &rung.parts).flat_map(|part| &part.places);
            assert_eq!(places.count(), 12, "{ladder}");
            assert_eq!(ladder.rungs[0].parts[0].places, [(ladder.client.clone(), Route::Direct)]);
        }
    }
}
