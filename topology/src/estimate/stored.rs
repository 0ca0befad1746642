//! The estimator's stored form, which earlier releases read too. A recording has the whole state instead.

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Value, json};

use super::Estimator;
use super::counts::Counts;
use super::path::Path;
use super::source::Paths;

impl Serialize for Estimator {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let sources = Vec::from_iter(self.sources.iter().map(|(from, it)| (from, source(it))));
        let capacities = Vec::from_iter(self.capacities.iter().map(|(to, it)| (to, it.stored())));
        json!({"sources": sources, "capacities": capacities, "modes": self.modes}).serialize(to)
    }
}

fn source(source: &Paths) -> Value {
    let paths = Vec::from_iter(source.paths.iter().map(|(to, it)| (to, path(it))));
    if source.region_fails { json!({"paths": paths, "region_fails": true}) } else { json!({"paths": paths}) }
}

fn path(Path { history, avoided, strikes, .. }: &Path) -> Value {
    json!({"history": {"baseline": history.baseline}, "avoided": avoided, "strikes": strikes})
}

/// Counts with one entry for each of three kinds of client. Only their sum matters.
pub(super) mod by_kind {
    use super::{Counts, Deserialize, Deserializer, Serialize, Serializer};

    pub(in crate::estimate) fn serialize<S: Serializer>(counts: &Counts, to: S) -> Result<S::Ok, S::Error> {
        [*counts, Counts::default(), Counts::default()].serialize(to)
    }

    pub(in crate::estimate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Counts, D::Error> {
        Ok(<[Counts; 3]>::deserialize(from)?.into_iter().sum())
    }
}
