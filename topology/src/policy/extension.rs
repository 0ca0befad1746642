//! The TrafficPolicy fields that were added after 0.1.0.
//!
//! Programs construct [`TrafficPolicySpec`](super::TrafficPolicySpec) and the types around it with struct literals, so those
//! cannot get new fields. The fields are kept in an [`Extension`], and [`Extended`] carries them next to any value that
//! contains policy objects.

use std::collections::BTreeMap;
use std::ops::Deref;

use serde::{Deserialize, Serialize};

use super::PolicyObject;
use crate::feedback::Mode;

/// The additional fields of one TrafficPolicy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
#[non_exhaustive]
pub struct Extension {
    /// `spec.pathHealth`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path_health: Option<Mode>,
    /// `spec.capacityEstimate`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub capacity_estimate: Option<Mode>,
}

impl Extension {
    /// The names of the fields that are set, as in a document.
    #[must_use]
    pub fn fields(&self) -> Vec<&'static str> {
        let fields = [("pathHealth", self.path_health), ("capacityEstimate", self.capacity_estimate)];
        fields.into_iter().filter_map(|(name, value)| value.map(|_| name)).collect()
    }
}

/// The authenticated author of a change. The change's `by` field is only a claim.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Verified {
    /// The cluster whose certificate sent the change to the Raft leader.
    pub cluster: String,
    /// The name of the admin API token that this cluster accepted, if it requires tokens.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
}

/// A value that contains policy objects, and their extensions. It serializes like the value, with the additional key
/// `extensions` if there are any.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Extended<T> {
    /// The value.
    #[serde(flatten)]
    pub base: T,
    /// The extensions by [`PolicyObject::key`]. Objects that set no additional field are left out.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub extensions: BTreeMap<String, Extension>,
    /// The authenticated author, if the value is a change. Version 0.1.0 neither records nor keeps it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verified: Option<Box<Verified>>,
}

impl<T> Extended<T> {
    /// The extension of the object `key`.
    #[must_use]
    pub fn extension(&self, key: &str) -> Extension {
        self.extensions.get(key).copied().unwrap_or_default()
    }

    /// Replaces the extension of the object `key`.
    pub fn set_extension(&mut self, key: &str, extension: Extension) {
        if extension == Extension::default() {
            self.extensions.remove(key);
        } else {
            self.extensions.insert(key.to_owned(), extension);
        }
    }

    /// Converts the value and keeps the extensions.
    pub fn map<U>(self, convert: impl FnOnce(T) -> U) -> Extended<U> {
        Extended { base: convert(self.base), extensions: self.extensions, verified: self.verified }
    }

    /// One of the value's objects, with its extension.
    #[must_use]
    pub fn extend(&self, object: &PolicyObject) -> Extended<PolicyObject> {
        let (key, mut extended) = (object.key(), Extended::from(object.clone()));
        extended.set_extension(&key, self.extension(&key));
        extended
    }
}

impl<T> From<T> for Extended<T> {
    fn from(base: T) -> Self {
        Self { base, extensions: BTreeMap::new(), verified: None }
    }
}

impl<T> Deref for Extended<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.base
    }
}
