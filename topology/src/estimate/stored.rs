//! The estimator's stored form, which earlier releases read too. A recording has the whole state instead.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::flat_map::FlatMap;

/// State of which only a part survives a restart. The other fields are left out of JSON when they have their default.
pub(super) trait Stored {
    fn stored(&self) -> Self;
}

pub(super) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Writes the stored part of each value, as [`pairs`].
pub(super) fn values<K: Serialize, V: Stored + Serialize, S: Serializer>(
    map: &FlatMap<K, V>,
    to: S,
) -> Result<S::Ok, S::Error> {
    to.collect_seq(map.iter().map(|(key, value)| (key, value.stored())))
}

/// A map as a list of pairs, because JSON keys must be strings.
pub(super) mod pairs {
    use super::{Deserialize, Deserializer, FlatMap, Serialize, Serializer};

    pub(crate) fn serialize<K: Serialize, V: Serialize, S: Serializer>(
        map: &FlatMap<K, V>,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        to.collect_seq(map)
    }

    pub(crate) fn deserialize<'de, K: Deserialize<'de> + Ord, V: Deserialize<'de>, D: Deserializer<'de>>(
        from: D,
    ) -> Result<FlatMap<K, V>, D::Error> {
        Ok(Vec::deserialize(from)?.into_iter().collect())
    }
}

/// A map as a JSON object.
pub(super) mod object {
    use std::collections::BTreeMap;

    use super::{Deserialize, Deserializer, FlatMap, Serialize, Serializer};

    pub(crate) fn serialize<V: Serialize, S: Serializer>(map: &FlatMap<u64, V>, to: S) -> Result<S::Ok, S::Error> {
        to.collect_map(map)
    }

    pub(crate) fn deserialize<'de, V: Deserialize<'de>, D: Deserializer<'de>>(
        from: D,
    ) -> Result<FlatMap<u64, V>, D::Error> {
        BTreeMap::deserialize(from).map(FlatMap::from)
    }
}

/// Counts with one entry for each of three kinds of client. Only their sum matters.
pub(super) mod by_kind {
    use super::{Deserialize, Deserializer, Serialize, Serializer};
    use crate::estimate::counts::Counts;

    pub(in crate::estimate) fn serialize<S: Serializer>(counts: &Counts, to: S) -> Result<S::Ok, S::Error> {
        [*counts, Counts::default(), Counts::default()].serialize(to)
    }

    pub(in crate::estimate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Counts, D::Error> {
        Ok(<[Counts; 3]>::deserialize(from)?.into_iter().sum())
    }
}
