//! Names of regions, zones, clusters, services and localities.
//!
//! A name is validated on construction and is cheap to clone.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use crate::intern::Text;

/// Why a text is not a name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    /// The text is not a DNS label or subdomain.
    #[error("`{text}` is not a valid {kind} name: {why}")]
    Malformed {
        /// What the text was meant to name, such as `region`.
        kind: &'static str,
        /// The text as given.
        text: String,
        /// The rule that it breaks.
        why: &'static str,
    },
    /// A service was not written as `service.namespace`.
    #[error("`{text}` is not a service: expected SERVICE.NAMESPACE, such as `checkout.shop`")]
    NotAService {
        /// The text as given.
        text: String,
    },
}

pub(crate) fn check_label(kind: &'static str, text: &str) -> Result<(), NameError> {
    let malformed = |why| Err(NameError::Malformed { kind, text: text.to_owned(), why });
    if text.is_empty() {
        return malformed("it is empty");
    }
    if text.len() > 63 {
        return malformed("it is longer than 63 characters");
    }
    if !text.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-') {
        return malformed("only lower-case letters, digits and `-` are allowed");
    }
    if text.starts_with('-') || text.ends_with('-') {
        return malformed("it begins or ends with `-`");
    }
    Ok(())
}

/// Checks a non-empty Kubernetes label value.
fn check_label_value(kind: &'static str, text: &str) -> Result<(), NameError> {
    let why = if text.is_empty() {
        "it is empty"
    } else if text.len() > 63 {
        "it is longer than 63 characters"
    } else if !text.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_.".contains(&b)) {
        "only letters, digits, `-`, `_` and `.` are allowed"
    } else if text.trim_matches(['-', '_', '.']) != text {
        "it must begin and end with a letter or digit"
    } else {
        return Ok(());
    };
    Err(NameError::Malformed { kind, text: text.to_owned(), why })
}

/// Checks a name of dot-separated DNS labels, such as `shop.example`.
pub(crate) fn check_subdomain(kind: &'static str, text: &str) -> Result<(), NameError> {
    if text.len() > 253 {
        return Err(NameError::Malformed { kind, text: text.to_owned(), why: "it is longer than 253 characters" });
    }
    text.split('.').try_for_each(|label| check_label(kind, label))
}

macro_rules! label {
    ($(#[$doc:meta])* $name:ident, $kind:literal) => {
        label!($(#[$doc])* $name, $kind, check_label, "Checks `text` as a DNS label.");
    };
    ($(#[$doc:meta])* $name:ident, $kind:literal, $check:ident, $rule:literal) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        #[serde(try_from = "String", into = "String")]
        pub struct $name(Text);

        impl $name {
            #[doc = $rule]
            pub fn new(text: impl AsRef<str>) -> Result<Self, NameError> {
                $check($kind, text.as_ref())?;
                Ok(Self(Text::new(text.as_ref())))
            }

            /// The name as text.
            #[must_use]
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(&self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Debug::fmt(&*self.0, f)
            }
        }

        impl FromStr for $name {
            type Err = NameError;
            fn from_str(text: &str) -> Result<Self, NameError> {
                Self::new(text)
            }
        }

        impl TryFrom<String> for $name {
            type Error = NameError;
            fn try_from(text: String) -> Result<Self, NameError> {
                Self::new(text)
            }
        }

        impl From<$name> for String {
            fn from(name: $name) -> String {
                name.as_str().to_owned()
            }
        }
    };
}

label!(
    /// A region of the topology file, such as `us-east`.
    RegionName,
    "region"
);
label!(
    /// A zone, unique in its region, such as `us-east-1a`.
    ZoneName,
    "zone",
    check_label_value,
    "Checks `text` as a non-empty Kubernetes label value."
);
label!(
    /// A Kubernetes cluster, such as `use1-a`.
    ClusterName,
    "cluster"
);
label!(
    /// A network: clusters on one network reach each other's pods directly.
    NetworkName,
    "network"
);
label!(
    /// A replica of a cluster's control plane, such as `portolan-0`.
    NodeName,
    "node"
);

impl ZoneName {
    /// Parses a reference to a zone: `ZONE`, or `REGION:ZONE` for a name that several regions have. Only a
    /// [`Scope`](crate::policy::Scope) holds the second form.
    pub(crate) fn reference(text: &str) -> Result<Self, NameError> {
        let Some((region, zone)) = text.split_once(':') else { return Self::new(text) };
        check_label("region", region)?;
        check_label_value("zone", zone)?;
        Ok(Self(Text::new(text)))
    }

    /// Whether `reference`, which is `ZONE` or `REGION:ZONE`, matches this zone of `region`.
    pub(crate) fn matches(&self, region: &RegionName, reference: &str) -> bool {
        self.as_str() == reference || reference.split_once(':') == Some((region.as_str(), self.as_str()))
    }

    /// Whether the name is a DNS label. Release 0.1.0 accepts no other zone names.
    #[must_use]
    pub fn is_dns_label(&self) -> bool {
        check_label("zone", &self.0).is_ok()
    }

    /// The name itself if it is a DNS label, or else a DNS label that is derived from it. Clusters send this form to each
    /// other, and [`Topology::locality`](crate::topology::Topology::locality) resolves it.
    #[must_use]
    pub fn to_dns_label(&self) -> Self {
        if self.is_dns_label() {
            return self.clone();
        }
        let plain = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' };
        let prefix: String = self.0.chars().take(54).map(plain).collect();
        Self(Text::new(&format!("{prefix}-{:08x}", xxh3_64(self.0.as_bytes()) >> 32)))
    }
}

impl NetworkName {
    /// The network of clusters that do not specify one.
    #[must_use]
    pub fn default_network() -> Self {
        Self(Text::new("default"))
    }
}

/// A service, the same in all clusters: `checkout.shop` is the Service `checkout` of namespace `shop`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ServiceId(
    /// The namespace, a space and the name. A space sorts before every label character, so IDs sort by namespace, then
    /// by name.
    Text,
);

impl ServiceId {
    /// Checks both parts as DNS labels.
    pub fn new(name: impl AsRef<str>, namespace: impl AsRef<str>) -> Result<Self, NameError> {
        let (name, namespace) = (name.as_ref(), namespace.as_ref());
        check_label("service", name)?;
        check_label("namespace", namespace)?;
        Ok(Self(Text::new(&[namespace, " ", name].concat())))
    }

    /// The Service's own name, `checkout`.
    #[must_use]
    pub fn name(&self) -> &str {
        self.parts().1
    }

    /// Its namespace, `shop`.
    #[must_use]
    pub fn namespace(&self) -> &str {
        self.parts().0
    }

    fn parts(&self) -> (&str, &str) {
        self.0.split_once(' ').unwrap_or_default()
    }
}

impl fmt::Display for ServiceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (namespace, name) = self.parts();
        if f.width().is_none() && f.precision().is_none() {
            return [name, ".", namespace].into_iter().try_for_each(|part| f.write_str(part));
        }
        f.pad(&[name, ".", namespace].concat())
    }
}

impl fmt::Debug for ServiceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{self}\"")
    }
}

impl FromStr for ServiceId {
    type Err = NameError;
    fn from_str(text: &str) -> Result<Self, NameError> {
        match text.split_once('.') {
            Some((name, namespace)) if !namespace.contains('.') => Self::new(name, namespace),
            _ => Err(NameError::NotAService { text: text.to_owned() }),
        }
    }
}

impl TryFrom<String> for ServiceId {
    type Error = NameError;
    fn try_from(text: String) -> Result<Self, NameError> {
        text.parse()
    }
}

impl From<ServiceId> for String {
    fn from(service: ServiceId) -> String {
        service.to_string()
    }
}

/// One port of a service, written `checkout.shop:8080`. Each has its own endpoint list.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct ServicePort {
    /// The service.
    pub service: ServiceId,
    /// The Service's port number (not the pods' target port).
    pub port: u16,
}

impl fmt::Display for ServicePort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.service, self.port)
    }
}

impl FromStr for ServicePort {
    type Err = NameError;
    fn from_str(text: &str) -> Result<Self, NameError> {
        let not_a_service = || NameError::NotAService { text: text.to_owned() };
        let (service, port) = text.rsplit_once(':').ok_or_else(not_a_service)?;
        Ok(Self { service: service.parse()?, port: port.parse().map_err(|_| not_a_service())? })
    }
}

/// Where endpoints or clients are. Its xDS form is (region, zone, `sub_zone` = cluster): two clusters may share a zone.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Locality {
    /// The region.
    pub region: RegionName,
    /// The zone; `None` for a cluster reached through its gateways, and for endpoints whose zone is unknown.
    pub zone: Option<ZoneName>,
    /// The cluster.
    pub cluster: ClusterName,
}

impl fmt::Display for Locality {
    /// `us-east-1a/use1-a`, or `us-east/use1-a` where the zone is not known.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let place = self.zone.as_ref().map_or(self.region.as_str(), ZoneName::as_str);
        f.pad(&format!("{place}/{}", self.cluster))
    }
}

impl fmt::Debug for Locality {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{self}\"")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn services_sort_by_namespace_and_then_by_name() {
        let parse = |text: &str| text.parse::<ServiceId>().unwrap();
        let mut services = ["a.shop-eu", "b.shop", "a-b.shop", "a.shop"].map(parse);
        services.sort();
        assert_eq!(services.map(|service| service.to_string()), ["a.shop", "a-b.shop", "b.shop", "a.shop-eu"]);
    }

    #[test]
    fn any_label_value_is_a_zone_and_has_its_own_dns_label() {
        let long = "Z".repeat(63);
        let zones = ["0", "ad-1", "AD-1", "ad_1", "ad.1", &long].map(|text| ZoneName::new(text).unwrap());
        let labels: std::collections::BTreeSet<_> = zones.iter().map(ZoneName::to_dns_label).collect();
        assert_eq!(labels.len(), zones.len());
        assert!(labels.iter().all(ZoneName::is_dns_label) && labels.contains(&zones[1]));
        for invalid in ["", "a b", "_a", "a.", "a/b", "east:0", &format!("{long}Z")] {
            assert!(ZoneName::new(invalid).is_err(), "{invalid}");
        }
    }
}
