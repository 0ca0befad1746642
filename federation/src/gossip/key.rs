//! Gossip keys. Each identifies one value and names its subject.

use std::fmt;
use std::str::FromStr;

use portolan_topology::names::{ServiceId, ZoneName};

/// What a value is about.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Key {
    /// The endpoint counts of a service in a zone (`None`: the source names no zone).
    Counts(ServiceId, Option<ZoneName>),
    /// A service's ports.
    Ports(ServiceId),
    /// First attempts of the cluster's clients in a zone.
    Demand(ServiceId, Option<ZoneName>),
    /// The cluster itself.
    About,
    /// How many of the above there are, and a hash over them.
    Inventory,
    /// An opaque record, by topic and key. Release 0.1.0 ignores these. Boxed, to keep the other keys small.
    Record(Box<(String, String)>),
}

impl Key {
    pub(crate) fn record(topic: impl Into<String>, key: impl Into<String>) -> Self {
        Self::Record(Box::new((topic.into(), key.into())))
    }

    pub(crate) fn is_record(&self) -> bool {
        matches!(self, Self::Record(..))
    }

    /// The service that it is about.
    pub(crate) fn service(&self) -> Option<&ServiceId> {
        match self {
            Self::Counts(service, _) | Self::Ports(service) | Self::Demand(service, _) => Some(service),
            Self::About | Self::Inventory | Self::Record(..) => None,
        }
    }
}

/// The text is not a known key. A newer peer may have more kinds of keys, which are ignored.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a known gossip key")]
pub(crate) struct UnknownKey(String);

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Every value is hashed and stored with this text, so it avoids the cost of `write!`.
        let mut by_zone = |kind: &str, service: &ServiceId, zone: &Option<ZoneName>| {
            let zone = zone.iter().flat_map(|zone| ["/", zone.as_str()]);
            [kind, "/", service.name(), ".", service.namespace()]
                .into_iter()
                .chain(zone)
                .try_for_each(|it| f.write_str(it))
        };
        match self {
            Self::Counts(service, zone) => by_zone("fact", service, zone),
            Self::Demand(service, zone) => by_zone("demand", service, zone),
            Self::Ports(service) => by_zone("ports", service, &None),
            Self::About => f.write_str("about"),
            Self::Inventory => f.write_str("inventory"),
            Self::Record(record) => write!(f, "record/{}/{}", record.0, record.1),
        }
    }
}

impl FromStr for Key {
    type Err = UnknownKey;

    fn from_str(text: &str) -> Result<Self, UnknownKey> {
        let unknown = || UnknownKey(text.to_owned());
        if let Some((topic, key)) = text.strip_prefix("record/").and_then(|rest| rest.split_once('/')) {
            return Ok(Self::record(topic, key));
        }
        let mut parts = text.split('/');
        let kind = parts.next().unwrap_or_default();
        let service = parts.next().map(|part| part.parse::<ServiceId>().map_err(|_| unknown())).transpose()?;
        let zone = parts.next().map(|part| part.parse::<ZoneName>().map_err(|_| unknown())).transpose()?;
        if parts.next().is_some() {
            return Err(unknown());
        }
        match (kind, service, zone) {
            ("fact", Some(service), zone) => Ok(Self::Counts(service, zone)),
            ("demand", Some(service), zone) => Ok(Self::Demand(service, zone)),
            ("ports", Some(service), None) => Ok(Self::Ports(service)),
            ("about", None, None) => Ok(Self::About),
            ("inventory", None, None) => Ok(Self::Inventory),
            _ => Err(unknown()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_round_trip() {
        for text in [
            "fact/checkout.shop/us-east-1a",
            "fact/checkout.shop",
            "demand/a.b/c",
            "demand/a.b",
            "ports/a.b",
            "about",
            "inventory",
            "record/topic/any key/at:all",
        ] {
            assert_eq!(text.parse::<Key>().unwrap().to_string(), text);
        }
    }

    #[test]
    fn other_texts_are_unknown() {
        for text in
            ["", "fact", "fact/", "fact/checkout", "fact/a.b/", "fact/a.b/c/d", "ports/a.b/c", "about/a.b", "later/a.b"]
        {
            assert!(text.parse::<Key>().is_err(), "{text}");
        }
    }
}
