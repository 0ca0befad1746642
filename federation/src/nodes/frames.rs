//! Converts the messages between the publisher and its followers to and from protobuf. Pure.

use std::borrow::Borrow;
use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use envoy_types::pb::envoy::service::discovery::v3::Resource;
use portolan_topology::changes::Selection;
use portolan_topology::names::{ClusterName, ServicePort};
use portolan_topology::view::Liveness;
use prost::Message;

use super::{ClientTotals, PublisherUpdate};
use crate::fleet::Build;
use crate::gossip::key::Key;
use crate::gossip::state::{GossipState, Incoming, split};
use crate::gossip::value;
use crate::lists::resource::{self, Origin};
use crate::lists::subscribe::ListEvent;
use crate::liveness::LivenessReport;
use crate::model::{Demand, Wanted};
use crate::proto;
use crate::proto::follow_response::Frame;

/// What a replica's clients need from the publisher, and their totals for the publisher to sum.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Needs {
    pub(crate) lists: Wanted,
    /// Those of them that its own clients use now.
    pub(crate) called: BTreeSet<ServicePort>,
    pub(crate) clients: ClientTotals,
    /// The replica's build.
    pub(crate) build: Build,
}

/// Gossiped values of another cluster.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct GossipValues {
    pub(crate) cluster: ClusterName,
    pub(crate) values: Vec<Incoming>,
    /// Whether these are the cluster's full state.
    pub(crate) whole: bool,
}

/// Why a frame is ignored. The stream continues, because the frame may come from a newer version.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{what} cannot be read: {why}")]
pub(crate) struct FrameError {
    what: &'static str,
    why: String,
}

fn unreadable(what: &'static str) -> impl FnOnce(String) -> FrameError {
    move |why| FrameError { what, why }
}

impl Needs {
    pub(crate) fn to_proto(&self) -> proto::Needs {
        let limited = self.lists.iter().filter_map(|(port, regions)| {
            let regions = regions.keys()?.iter().map(ToString::to_string).collect();
            Some(proto::ListRegions { list: port.to_string(), regions })
        });
        proto::Needs {
            lists: self.lists.keys().map(ToString::to_string).collect(),
            limited: limited.collect(),
            called: self.called.iter().map(ToString::to_string).collect(),
            demand: demand_to_proto(&self.clients.demand),
            nacked: self.clients.nacked,
            build: Some(self.build.to_proto()),
        }
    }

    /// Skips unreadable entries, which may come from a newer version.
    pub(crate) fn of_proto(needs: proto::Needs) -> Self {
        let mut lists: Wanted =
            needs.lists.iter().filter_map(|name| Some((name.parse().ok()?, Selection::all()))).collect();
        for proto::ListRegions { list, regions } in needs.limited {
            let regions = regions.iter().filter_map(|region| region.parse().ok()).collect();
            lists.extend(list.parse().ok().map(|port| (port, regions)));
        }
        Self {
            lists,
            called: needs.called.iter().filter_map(|name| name.parse().ok()).collect(),
            clients: ClientTotals { demand: demand_of_proto(needs.demand), nacked: needs.nacked },
            build: Build::from_proto(needs.build),
        }
    }
}

fn demand_to_proto(demand: &Demand) -> Vec<proto::ZoneDemand> {
    let one = |((service, zone), rate): (&(_, Option<_>), &f64)| {
        let (service, zone): (&portolan_topology::names::ServiceId, &Option<portolan_topology::names::ZoneName>) =
            (service, zone);
        proto::ZoneDemand {
            service: service.to_string(),
            zone: zone.as_ref().map(ToString::to_string),
            requests_per_second: *rate,
        }
    };
    demand.iter().map(one).collect()
}

fn demand_of_proto(demand: Vec<proto::ZoneDemand>) -> Demand {
    let one = |demand: proto::ZoneDemand| {
        let zone = demand.zone.map(|zone| zone.parse()).transpose().ok()?;
        let rate = demand.requests_per_second;
        (rate.is_finite() && rate >= 0.0).then_some(((demand.service.parse().ok()?, zone), rate))
    };
    demand.into_iter().filter_map(one).collect()
}

/// A frame with all held values of a cluster.
pub(crate) fn all_values(cluster: &ClusterName, gossip: &GossipState) -> Frame {
    // Incomplete state is not marked as whole, because the follower would treat missing keys as removed.
    values_frame(cluster, gossip.raw(), gossip.agrees())
}

/// Values of a cluster that are new.
pub(crate) fn new_values(cluster: &ClusterName, values: &[(Key, Bytes)]) -> Frame {
    values_frame(cluster, values.iter().map(|(key, raw)| (key, &raw[..])), false)
}

fn values_frame<'a>(
    cluster: &ClusterName,
    values: impl Iterator<Item = (impl Borrow<Key>, &'a [u8])>,
    whole: bool,
) -> Frame {
    let (values, records) = split(values);
    Frame::Facts(proto::ClusterFacts { cluster: cluster.to_string(), facts: values, whole, records })
}

pub(crate) fn states(states: &[LivenessReport]) -> Frame {
    let states = states.iter().map(|state| proto::ClusterState {
        cluster: state.cluster.to_string(),
        liveness: match state.liveness {
            Liveness::Fresh => proto::Liveness::Fresh,
            Liveness::Suspect => proto::Liveness::Suspect,
            Liveness::Stale => proto::Liveness::Stale,
            Liveness::Failed => proto::Liveness::Failed,
            Liveness::Isolated => proto::Liveness::Isolated,
        }
        .into(),
        quiet_millis: u64::try_from(state.quiet.as_millis()).unwrap_or(u64::MAX),
        heard: state.heard,
        hangs: state.hangs,
        lagging_millis: state.lagging.map(|lag| u64::try_from(lag.as_millis()).unwrap_or(u64::MAX)),
    });
    Frame::States(proto::ClusterStates { states: states.collect() })
}

pub(crate) fn clients(total: &ClientTotals) -> Frame {
    let ClientTotals { demand, nacked } = total;
    Frame::Clients(proto::TotalOfClients { demand: demand_to_proto(demand), nacked: *nacked })
}

pub(crate) fn list(event: &ListEvent, origin: &Origin) -> Frame {
    let resource = event.list.as_ref().map(|(list, version)| {
        let resource = Resource { version: version.clone(), ..resource::encode(&event.port, list, origin) };
        resource.encode_to_vec().into()
    });
    Frame::List(proto::ClusterList { cluster: event.cluster.to_string(), name: event.port.to_string(), resource })
}

/// Decodes an update from the publisher. `None` for frames that are not specific to the publisher.
pub(crate) fn decode(frame: Frame) -> Result<Option<PublisherUpdate>, FrameError> {
    Ok(Some(match frame {
        Frame::Facts(values) => PublisherUpdate::Gossip(values_of(values)?),
        Frame::States(states) => PublisherUpdate::States(states.states.into_iter().filter_map(report_of).collect()),
        Frame::List(list) => PublisherUpdate::List(Box::new(list_of(list)?)),
        Frame::Clients(proto::TotalOfClients { demand, nacked }) => {
            PublisherUpdate::Clients(ClientTotals { demand: demand_of_proto(demand), nacked })
        }
        Frame::Standing(_) | Frame::Policy(_) | Frame::Shared(_) | Frame::Message(_) => return Ok(None),
    }))
}

fn values_of(message: proto::ClusterFacts) -> Result<GossipValues, FrameError> {
    let cluster =
        ClusterName::new(&message.cluster).map_err(|error| unreadable("a cluster's name")(error.to_string()))?;
    let all = message.facts.len() + message.records.len();
    // Skip unknown kinds of keys and formats, which a newer peer may have.
    let values: Vec<_> = message
        .facts
        .into_iter()
        .chain(message.records)
        .filter_map(|stored| {
            let value = value::decode(&stored.value).ok()?;
            Some(Incoming { key: stored.key.parse().ok()?, value, raw: stored.value })
        })
        .collect();
    let whole = message.whole && values.len() == all;
    Ok(GossipValues { cluster, values, whole })
}

fn report_of(state: proto::ClusterState) -> Option<LivenessReport> {
    let liveness = match state.liveness() {
        proto::Liveness::Fresh => Liveness::Fresh,
        proto::Liveness::Suspect => Liveness::Suspect,
        proto::Liveness::Stale => Liveness::Stale,
        proto::Liveness::Failed => Liveness::Failed,
        proto::Liveness::Isolated => Liveness::Isolated,
        proto::Liveness::Unspecified => return None,
    };
    let quiet = Duration::from_millis(state.quiet_millis);
    let (heard, hangs) = (state.heard, state.hangs);
    let lagging = state.lagging_millis.map(Duration::from_millis);
    Some(LivenessReport { cluster: ClusterName::new(&state.cluster).ok()?, liveness, quiet, heard, hangs, lagging })
}

fn list_of(message: proto::ClusterList) -> Result<ListEvent, FrameError> {
    let cluster =
        ClusterName::new(&message.cluster).map_err(|error| unreadable("a cluster's name")(error.to_string()))?;
    let port: ServicePort =
        message.name.parse().map_err(|error| unreadable("a list's name")(format!("{}: {error}", message.name)))?;
    let list = match message.resource {
        None => None,
        Some(bytes) => {
            let resource = Resource::decode(bytes).map_err(|error| unreadable("a list")(error.to_string()))?;
            let (_, list) = resource::decode(&resource).map_err(|error| unreadable("a list")(error.to_string()))?;
            Some((list, resource.version))
        }
    };
    Ok(ListEvent { cluster, port, list })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::lists::resource::List;

    fn cluster(name: &str) -> ClusterName {
        ClusterName::new(name).unwrap()
    }

    fn of_clients() -> ClientTotals {
        let demand = BTreeMap::from([
            (("checkout.shop".parse().unwrap(), Some("us-1".parse().unwrap())), 12.5),
            (("cart.shop".parse().unwrap(), None), 0.0),
        ]);
        ClientTotals { demand, nacked: 3 }
    }

    #[test]
    fn client_totals_round_trip() {
        let Ok(Some(PublisherUpdate::Clients(read))) = decode(clients(&of_clients())) else { panic!("no clients") };
        assert_eq!(read, of_clients());
    }

    #[test]
    fn needs_round_trip() {
        let limited = ("cart.shop:80".parse().unwrap(), ["east".parse().unwrap()].into_iter().collect());
        let lists = [("checkout.shop:8080".parse().unwrap(), Selection::all()), limited].into();
        let needs = Needs {
            called: Wanted::keys(&lists).take(1).cloned().collect(),
            lists,
            clients: of_clients(),
            build: Build::own(),
        };
        assert_eq!(Needs::of_proto(needs.to_proto()), needs);
    }

    #[test]
    fn invalid_demand_is_left_out() {
        let of = |service: &str, rate| proto::ZoneDemand {
            service: service.to_owned(),
            zone: None,
            requests_per_second: rate,
        };
        let demand = vec![of("a.b", f64::NAN), of("a.b", -1.0), of("", 3.0), of("c.d", 4.0)];
        let read = Needs::of_proto(proto::Needs { lists: vec!["?".to_owned()], demand, ..proto::Needs::default() });
        assert_eq!(read.clients.demand, BTreeMap::from([(("c.d".parse().unwrap(), None), 4.0)]));
        assert!(read.lists.is_empty());
    }

    #[test]
    fn lists_and_their_absence_round_trip_with_their_version() {
        let origin = Origin { region: None, cluster: cluster("b") };
        let port: ServicePort = "checkout.shop:8080".parse().unwrap();
        for list in [None, Some((List { synced: true, ..List::default() }, "v7".to_owned()))] {
            let event = ListEvent { cluster: cluster("b"), port: port.clone(), list };
            let Ok(Some(PublisherUpdate::List(read))) = decode(super::list(&event, &origin)) else { panic!("no list") };
            assert_eq!(*read, event);
        }
    }

    #[test]
    fn state_with_unreadable_values_is_not_treated_as_whole() {
        let newer = proto::StoredFact { key: "later/a.b".to_owned(), value: Bytes::from_static(b"?") };
        let message = proto::ClusterFacts { cluster: "b".to_owned(), facts: vec![newer], whole: true, records: vec![] };
        let Ok(Some(PublisherUpdate::Gossip(read))) = decode(Frame::Facts(message)) else { panic!("no facts") };
        assert_eq!(read, GossipValues { cluster: cluster("b"), values: Vec::new(), whole: false });
    }

    proptest::proptest! {
        #[test]
        fn states_round_trip(quiet in 0_u64..1 << 40, heard: bool, hangs: bool, lag: Option<u32>, kind in 0_usize..5) {
            let liveness =
                [Liveness::Fresh, Liveness::Suspect, Liveness::Stale, Liveness::Failed, Liveness::Isolated][kind];
            let quiet = Duration::from_millis(quiet);
            let lagging = lag.map(|lag| Duration::from_millis(lag.into()));
            let state = LivenessReport { cluster: cluster("b"), liveness, quiet, heard, hangs, lagging };
            let Ok(Some(PublisherUpdate::States(read))) = decode(states(std::slice::from_ref(&state))) else { panic!("no states") };
            proptest::prop_assert_eq!(read, vec![state]);
        }
    }
}
