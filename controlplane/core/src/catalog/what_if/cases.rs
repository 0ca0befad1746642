//! Validates the scopes of a what-if request, and expands each `each-*` value into one case per scope.

use std::fmt;
use std::str::FromStr;

use portolan_topology::diagnostic::{nearest, one_of};
use portolan_topology::names::{ClusterName, Locality};
use portolan_topology::policy::{Scope, ScopeError};
use portolan_topology::topology::Topology;

use super::model::LostDemand;
use super::{Error, Question};

const EACH: [(&str, &str); 3] = [("each-region", "region"), ("each-cluster", "cluster"), ("each-zone", "zone")];

/// One scope, or every scope of a kind in turn.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Scopes {
    One(Scope),
    /// `region`, `cluster` or `zone`.
    Each(&'static str),
}

impl FromStr for Scopes {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if let Some((_, kind)) = EACH.iter().find(|(word, _)| *word == text) {
            return Ok(Self::Each(kind));
        }
        text.parse().map(Self::One).map_err(|error| match error {
            ScopeError::NotAScope(_) => format!("{error}, or {}", one_of(EACH.map(|(word, _)| word))),
            error => error.to_string(),
        })
    }
}

impl fmt::Display for Scopes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::One(scope) => scope.fmt(f),
            Self::Each(kind) => write!(f, "each-{kind}"),
        }
    }
}

/// The changes of one case that need no other policy or topology.
#[derive(Debug, Clone, Default)]
pub(super) struct Change {
    pub(super) lose: Vec<Scope>,
    pub(super) drain: Vec<Scope>,
    pub(super) demand: Option<f64>,
    pub(super) lost_demand: LostDemand,
}

impl Change {
    pub(super) fn name(&self, question: &Question) -> String {
        let mut parts: Vec<String> = self.lose.iter().map(|scope| format!("lose {scope}")).collect();
        parts.extend(self.drain.iter().map(|scope| format!("drain {scope}")));
        parts.extend(question.policy.as_ref().map(|_| "new policy".to_owned()));
        parts.extend(question.topology.as_ref().map(|_| "new topology".to_owned()));
        parts.extend(self.demand.map(|factor| format!("demand {factor}x")));
        if parts.is_empty() { "no change".to_owned() } else { parts.join(", ") }
    }
}

pub(super) fn contains(scopes: &[Scope], locality: &Locality) -> bool {
    scopes.iter().any(|scope| scope.contains(locality))
}

/// Whether `scopes` contain every zone of `cluster`.
pub(super) fn cover(scopes: &[Scope], cluster: &ClusterName, topology: &Topology) -> bool {
    let covered = |zone| topology.locality(cluster, zone).is_some_and(|locality| contains(scopes, &locality));
    let zones = topology.cluster(cluster).map_or(&[][..], |cluster| &cluster.zones);
    covered(None) || (!zones.is_empty() && zones.iter().all(|zone| covered(Some(zone))))
}

pub(super) fn changes(question: &Question, topology: &Topology) -> Result<Vec<Change>, Error> {
    let mut common = Change { demand: question.demand, lost_demand: question.lost_demand, ..Change::default() };
    let mut each = None;
    let all = question.lose.iter().map(|it| (it, true)).chain(question.drain.iter().map(|it| (it, false)));
    let add = |change: &mut Change, lost, scope| if lost { change.lose.push(scope) } else { change.drain.push(scope) };
    for (scopes, lost) in all {
        match scopes {
            Scopes::One(scope) => add(&mut common, lost, check_scope(scope, topology).map(|()| scope.clone())?),
            Scopes::Each(_) if each.is_some() => {
                return Err(Error::Invalid(format!("`{scopes}` is a second `each-`; give at most one")));
            }
            Scopes::Each(kind) => each = Some((*kind, lost)),
        }
    }
    let Some((kind, lost)) = each else { return Ok(vec![common]) };
    let change = |name: &String| {
        let mut change = common.clone();
        add(&mut change, lost, format!("{kind}={name}").parse().ok()?);
        Some(change)
    };
    Ok(names(kind, topology).iter().filter_map(change).collect())
}

fn names(kind: &str, topology: &Topology) -> Vec<String> {
    match kind {
        "region" => topology.regions.iter().map(|region| region.name.to_string()).collect(),
        "cluster" => topology.clusters().map(|cluster| cluster.name.to_string()).collect(),
        _ => topology.zone_references(),
    }
}

/// Rejects a scope that matches nothing in `topology`, or that matches several zones.
pub(crate) fn check_scope(scope: &Scope, topology: &Topology) -> Result<(), Error> {
    let (kind, name, found) = match scope {
        Scope::Region(name) => ("region", name.as_str(), usize::from(topology.region(name).is_some())),
        Scope::Cluster(name) => ("cluster", name.as_str(), usize::from(topology.cluster(name).is_some())),
        Scope::Zone(name) => ("zone", name.as_str(), topology.find_zones(name.as_str()).count()),
    };
    if found == 1 {
        return Ok(());
    }
    if found > 1 {
        return Err(Error::Invalid(format!("zone `{name}` is in several regions; write it as zone=REGION:{name}")));
    }
    let known = names(kind, topology);
    let known = || known.iter().map(String::as_str);
    let other_kind = EACH.iter().find(|(_, other)| names(other, topology).iter().any(|known| known == name));
    let fix = match (other_kind, nearest(name, known())) {
        (Some((_, other)), _) => format!("did you mean `{other}={name}`?"),
        (None, Some(meant)) => format!("did you mean `{meant}`?"),
        (None, None) => format!("expected {}", one_of(known())),
    };
    Err(Error::NotFound(format!("the topology has no {kind} `{name}`; {fix}")))
}
