//! The difference between two versions of an endpoint list, for subscribers that ask for it. Pure.
//!
//! A patch is a list resource with only the new and changed endpoints. Its metadata names the addresses to remove first. The
//! resource's version is that of the result, so the receiver can verify it.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use envoy_types::pb::envoy::service::discovery::v3::Resource;
use envoy_types::pb::google::protobuf::Value;
use envoy_types::pb::google::protobuf::value::Kind;
use portolan_topology::names::{ServicePort, ZoneName};
use portolan_topology::service::{Endpoint, EndpointsByZone};

use super::resource::{self, List, METADATA, Origin};

/// The client feature of a subscriber that reads patches.
pub(super) const FEATURE: &str = "portolan.dev/list-patches";
/// The metadata field with the addresses to remove, separated by spaces.
const REMOVED: &str = "removed";

/// The addresses to remove from every zone, and the rest of the new list.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Patch {
    removed: BTreeSet<SocketAddr>,
    added: List,
}

impl Patch {
    /// The patch from `before` to `list`, if it is much smaller than `list`.
    pub(super) fn between(before: &EndpointsByZone, list: &List) -> Option<Self> {
        let has = |all: &EndpointsByZone, zone: &Option<ZoneName>, endpoint: &Endpoint| {
            let listed = all.get(zone).map_or(&[][..], Vec::as_slice);
            listed.binary_search_by_key(&endpoint.address, |it| it.address).is_ok_and(|at| listed[at] == *endpoint)
        };
        let gone = before.iter().flat_map(|(zone, all)| all.iter().filter(|it| !has(&list.endpoints, zone, it)));
        let removed: BTreeSet<SocketAddr> = gone.map(|endpoint| endpoint.address).collect();
        let added = list.endpoints.iter().map(|(zone, all)| {
            let new = all.iter().filter(|it| removed.contains(&it.address) || !has(before, zone, it));
            (zone.clone(), new.cloned().collect())
        });
        let added =
            List { synced: list.synced, stamp: list.stamp, endpoints: added.collect(), hosts: list.hosts.clone() };
        let size = |list: &List| list.endpoints.values().map(Vec::len).sum::<usize>();
        (2 * (removed.len() + size(&added)) < size(list)).then_some(Self { removed, added })
    }

    /// The list with `version`, or `None` if the patch was not made from `before`.
    pub(super) fn apply(self, before: &EndpointsByZone, version: &str) -> Option<List> {
        let Self { removed, added } = self;
        let zones = added.endpoints.into_iter().map(|(zone, mut all)| {
            all.extend(before.get(&zone).into_iter().flatten().filter(|it| !removed.contains(&it.address)).cloned());
            all.sort_by_key(|endpoint| endpoint.address);
            (zone, all)
        });
        Some(List { endpoints: zones.collect(), ..added }).filter(|list| list.version() == version)
    }

    pub(super) fn encode(&self, name: &ServicePort, version: String, origin: &Origin) -> Resource {
        let mut resource = Resource { version, ..resource::encode(name, &self.added, origin) };
        let removed = self.removed.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ");
        if let Some(ours) = resource.metadata.as_mut().and_then(|metadata| metadata.filter_metadata.get_mut(METADATA)) {
            ours.fields.insert(REMOVED.to_owned(), Value { kind: Some(Kind::StringValue(removed)) });
        }
        resource
    }

    /// The patch in `resource`, which was decoded as `list`. A whole list is returned as the error.
    pub(super) fn of(resource: &Resource, list: List) -> Result<Self, List> {
        let ours = resource.metadata.as_ref().and_then(|metadata| metadata.filter_metadata.get(METADATA));
        let Some(Kind::StringValue(removed)) = ours.and_then(|ours| ours.fields.get(REMOVED)?.kind.as_ref()) else {
            return Err(list);
        };
        // An unreadable address makes the result's version differ.
        Ok(Self { removed: removed.split(' ').filter_map(|address| address.parse().ok()).collect(), added: list })
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU32;

    use portolan_topology::service::Health;
    use proptest::prelude::*;
    use prost::Message;

    use super::super::resource::tests::{lists, origin};
    use super::*;

    /// `list` with 5,000 more endpoints in a zone of their own.
    fn large(list: List) -> List {
        let endpoint = |n: u32| Endpoint {
            address: (std::net::Ipv4Addr::from(0x0b00_0000 + n), 80).into(),
            weight: NonZeroU32::MIN,
            health: Health::Ready,
            shard: None,
        };
        let zone = ("large".parse().ok(), (0..5000).map(endpoint).collect());
        List { endpoints: list.endpoints.into_iter().chain([zone]).collect(), ..list }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]
        #[test]
        fn a_small_change_of_a_large_list_is_small_and_applies_only_to_its_base(before in lists(), after in lists()) {
            let (before, after, name) = (large(before), large(after), "checkout.shop:8080".parse().unwrap());
            let resource = Patch::between(&before.endpoints, &after).unwrap().encode(&name, after.version(), &origin());
            prop_assert!(resource.encoded_len() < 3000, "{} bytes", resource.encoded_len());
            let patch = Patch::of(&resource, resource::decode(&resource).unwrap().1).unwrap();
            prop_assert_eq!(patch.clone().apply(&EndpointsByZone::default(), &resource.version), None);
            prop_assert_eq!(patch.apply(&before.endpoints, &resource.version), Some(after));
        }
    }
}
