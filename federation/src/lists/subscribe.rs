//! The client side: one delta EDS stream to each cluster with a wanted list, over a direct connection or a tunnel.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use envoy_types::pb::envoy::config::core::v3::Node;
use envoy_types::pb::envoy::service::discovery::v3::aggregated_discovery_service_client::AggregatedDiscoveryServiceClient;
use envoy_types::pb::envoy::service::discovery::v3::{DeltaDiscoveryRequest, DeltaDiscoveryResponse, ResourceLocator};
use portolan_client::xds::delta::{DeltaClient, DeltaEvent};
use portolan_topology::changes::Selection;
use portolan_topology::names::{ClusterName, ServicePort};
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;

use super::patch::{self, Patch};
use super::resource::{self, FAMILY, HOSTS_FEATURE, List, TYPE_URL};
use crate::addressing::{self, Family};
use crate::peers::{Dialled, Routes, Shared};
use crate::tracked;

/// The largest response accepted. Senders split at 1 MiB or less, but a single list may be larger.
const MESSAGE: usize = 64 << 20;

/// A cluster's update of one list.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct ListEvent {
    pub(crate) cluster: ClusterName,
    pub(crate) port: ServicePort,
    /// The list and its resource version; `None`: there is none.
    pub(crate) list: Option<(List, String)>,
}

/// One response of a cluster.
#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) cluster: ClusterName,
    pub(crate) updates: Vec<(ServicePort, Update)>,
}

/// The update of one list in a response. Each string is the resource's version.
#[derive(Debug)]
pub(crate) enum Update {
    Whole(List, String),
    Patch(Patch, String),
    Removed,
}

/// The version of a list that is held, which is empty if unknown, and the family of its addresses.
type Held = (String, Option<Family>);

/// The streams to all clusters.
pub(crate) struct Subscriptions {
    shared: Arc<Shared>,
    events: mpsc::Sender<Response>,
    clusters: BTreeMap<ClusterName, Subscription>,
}

struct Subscription {
    wanted: tracked::Sender<BTreeSet<ServicePort>, ServicePort>,
    _task: AbortOnDropHandle<()>,
}

impl Subscriptions {
    /// Starts without subscriptions. Responses go to `events`.
    pub(crate) fn new(shared: Arc<Shared>, events: mpsc::Sender<Response>) -> Self {
        Self { shared, events, clusters: BTreeMap::new() }
    }

    /// Subscribes to or unsubscribes from each of these lists of `cluster`. `held` describes a list that is held
    /// already, when the cluster's stream begins.
    pub(crate) fn update(
        &mut self,
        cluster: &ClusterName,
        lists: Vec<(ServicePort, bool)>,
        held: impl Fn(&ServicePort) -> Option<Held>,
    ) {
        let Some(subscription) = self.clusters.get(cluster) else {
            let ports: BTreeSet<_> = lists.into_iter().filter_map(|(port, wanted)| wanted.then_some(port)).collect();
            if !ports.is_empty() {
                self.clusters.insert(cluster.clone(), self.begin(cluster, ports, held));
            }
            return;
        };
        let mut is_empty = false;
        subscription.wanted.edit(|ports| {
            let changes = |(port, wanted): &(ServicePort, bool)| {
                if *wanted { ports.insert(port.clone()) } else { ports.remove(port) }
            };
            let changed = lists.into_iter().filter(changes).map(|(port, _)| port).collect();
            is_empty = ports.is_empty();
            changed
        });
        if is_empty {
            self.clusters.remove(cluster);
        }
    }

    /// The lists of `cluster` that are subscribed.
    pub(crate) fn of(&self, cluster: &ClusterName) -> Vec<ServicePort> {
        let subscription = self.clusters.get(cluster);
        subscription
            .map(|it| it.wanted.subscribe().read(|ports, _| ports.iter().cloned().collect()))
            .unwrap_or_default()
    }

    /// Asks for the whole of a subscribed list again.
    pub(crate) fn renew(&self, cluster: &ClusterName, port: ServicePort) {
        if let Some(subscription) = self.clusters.get(cluster) {
            subscription.wanted.edit(|_| [port].into_iter().collect());
        }
    }

    /// Ends the streams to clusters of which `known` is false.
    pub(crate) fn retain(&mut self, known: impl Fn(&ClusterName) -> bool) {
        self.clusters.retain(|cluster, _| known(cluster));
    }

    fn begin(
        &self,
        cluster: &ClusterName,
        ports: BTreeSet<ServicePort>,
        held: impl Fn(&ServicePort) -> Option<Held>,
    ) -> Subscription {
        let (id, client_features) = (self.shared.node.to_string(), vec![patch::FEATURE.into(), HOSTS_FEATURE.into()]);
        let node = Node { id, cluster: self.shared.cluster.to_string(), client_features, ..Node::default() };
        let mut delta = DeltaClient::new(TYPE_URL, node);
        delta.subscribe(ports.iter().map(ToString::to_string));
        let mut families = BTreeMap::new();
        for (port, (version, family)) in ports.iter().filter_map(|port| Some((port, held(port)?))) {
            families.insert(port.clone(), family);
            if !version.is_empty() {
                delta.assume_held(port.to_string(), version);
            }
        }
        let wanted = tracked::Sender::default();
        let mut receiver = wanted.subscribe();
        wanted.edit(|wanted| {
            *wanted = ports;
            Selection::default()
        });
        receiver.read(|_, _| ());
        let (addressing, events) = (self.shared.addressing.clone(), self.events.clone());
        let asking = Asking { cluster: cluster.clone(), delta, wanted: receiver, addressing, families, events };
        let name = format!("endpoint list subscription to cluster {cluster}");
        Subscription { wanted, _task: self.shared.supervisor.spawn(name, asking.run(self.shared.links.routes())) }
    }
}

/// The stream to one cluster.
struct Asking {
    cluster: ClusterName,
    delta: DeltaClient,
    wanted: tracked::Receiver<BTreeSet<ServicePort>, ServicePort>,
    addressing: addressing::Changes,
    /// The family in which each list was requested. Until the local source has synced, a held list keeps its own.
    families: BTreeMap<ServicePort, Option<Family>>,
    events: mpsc::Sender<Response>,
}

impl Asking {
    async fn run(mut self, mut routes: Routes) {
        let cluster = self.cluster.clone();
        loop {
            let Some(dialled) = routes.up(&cluster).await else { return };
            let why = tokio::select! {
                why = self.stream(dialled.clone()) => why,
                () = routes.gone(&cluster, dialled.id) => Status::unavailable("the connection was lost"),
            };
            self.delta.disconnected();
            tracing::debug!(cluster = %self.cluster, status = %why, "the stream of endpoint lists ended");
            // The connection may outlive the stream, so pause before resubscribing.
            tokio::time::sleep(crate::peers::HEARTBEAT).await;
        }
    }

    async fn stream(&mut self, dialled: Dialled) -> Status {
        self.follow_wanted();
        let (requests, outgoing) = mpsc::unbounded_channel();
        if let Some(first) = self.delta.connected() {
            let _ = requests.send(self.with_families(first));
        }
        let mut client = AggregatedDiscoveryServiceClient::new(dialled.channel).max_decoding_message_size(MESSAGE);
        let mut responses = match client.delta_aggregated_resources(UnboundedReceiverStream::new(outgoing)).await {
            Ok(response) => response.into_inner(),
            Err(status) => return status,
        };
        loop {
            let requested: Vec<DeltaDiscoveryRequest> = tokio::select! {
                response = responses.message() => match response {
                    Ok(Some(response)) => match self.received(response).await {
                        Ok(reply) => reply.into_iter().collect(),
                        Err(status) => return status,
                    },
                    Ok(None) => return Status::unavailable("the peer ended the stream"),
                    Err(status) => return status,
                },
                () = self.wanted.next() => self.follow_wanted(),
                () = self.addressing.next() => self.follow_families(),
            };
            for request in requested {
                if requests.send(self.with_families(request)).is_err() {
                    return Status::unavailable("the stream is closed");
                }
            }
        }
    }

    /// Renews the subscription of every list that has changed, so that one which was dropped meanwhile is sent again.
    fn follow_wanted(&mut self) -> Vec<DeltaDiscoveryRequest> {
        let (changed, wanted): (Vec<String>, Vec<String>) = self.wanted.read(|wanted, changed| match changed.keys() {
            Some(changed) => {
                changed.difference(wanted).for_each(|port| _ = self.families.remove(port));
                (names(changed), names(changed.intersection(wanted)))
            }
            None => {
                self.families.retain(|port, _| wanted.contains(port));
                (self.delta.subscribed().iter().cloned().collect(), names(&**wanted))
            }
        });
        self.resubscribe(changed, wanted)
    }

    /// Renews the subscription of every list that is now needed in another family.
    fn follow_families(&mut self) -> Vec<DeltaDiscoveryRequest> {
        let stale = self.addressing.read(|addressing, changed| {
            let lists: Vec<_> = match changed.keys() {
                Some(services) => {
                    let ranges = services.iter().map(|service| {
                        let [first, last] =
                            [u16::MIN, u16::MAX].map(|port| ServicePort { service: service.clone(), port });
                        self.families.range(first..=last)
                    });
                    ranges.flatten().collect()
                }
                None => self.families.iter().collect(),
            };
            let lists = lists.into_iter().filter(|_| addressing.synced);
            names(lists.filter(|(port, asked)| addressing.only_family(&port.service) != **asked).map(|(port, _)| port))
        });
        self.resubscribe(stale.clone(), stale)
    }

    fn resubscribe(&mut self, dropped: Vec<String>, added: Vec<String>) -> Vec<DeltaDiscoveryRequest> {
        let unsubscribe = self.delta.unsubscribe(dropped);
        unsubscribe.into_iter().chain(self.delta.subscribe(added)).collect()
    }

    /// Adds the family of each new subscription, in a field that older peers ignore.
    fn with_families(&mut self, mut request: DeltaDiscoveryRequest) -> DeltaDiscoveryRequest {
        let addressing = self.addressing.snapshots();
        let locator = |name: &String| {
            let (port, addressing) = (name.parse::<ServicePort>().ok()?, addressing.borrow());
            let needed = addressing.only_family(&port.service);
            let family = self.families.entry(port).or_insert(needed);
            if addressing.synced {
                *family = needed;
            }
            let dynamic_parameters = [(FAMILY.to_owned(), (*family)?.name().to_owned())].into();
            Some(ResourceLocator { name: name.clone(), dynamic_parameters })
        };
        request.resource_locators_subscribe = request.resource_names_subscribe.iter().filter_map(locator).collect();
        request
    }

    /// Passes a response on, and returns its ACK. This is cancelled when the connection is lost. The versions count as held
    /// from then on, so the response is either passed on whole or not read at all.
    async fn received(&mut self, response: DeltaDiscoveryResponse) -> Result<Option<DeltaDiscoveryRequest>, Status> {
        let permit = self.events.reserve().await.map_err(|_| Status::unavailable("shutting down"))?;
        let check = |_: &str, body: &_| resource::endpoints(body).map(drop).map_err(|error| error.to_string());
        let (events, reply) = self.delta.received(response, check);
        let updates = events.into_iter().filter_map(|event| match event {
            DeltaEvent::Updated(resource) => match resource::decode(&resource) {
                Ok((port, list)) => Some(match Patch::of(&resource, list) {
                    Ok(patch) => (port, Update::Patch(patch, resource.version)),
                    Err(list) => (port, Update::Whole(list, resource.version)),
                }),
                Err(error) => {
                    tracing::warn!(cluster = %self.cluster, name = resource.name, %error, "ignoring an unreadable endpoint list");
                    None
                }
            },
            DeltaEvent::Removed { name } => name.parse().ok().map(|port| (port, Update::Removed)),
            DeltaEvent::Rejected { name, reason } => {
                tracing::warn!(cluster = %self.cluster, name, reason, "NACKed an invalid endpoint list");
                None
            }
        });
        permit.send(Response { cluster: self.cluster.clone(), updates: updates.collect() });
        Ok(reply)
    }
}

fn names<'a>(ports: impl IntoIterator<Item = &'a ServicePort>) -> Vec<String> {
    ports.into_iter().map(ToString::to_string).collect()
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::super::resource::tests::origin;
    use super::*;

    /// A busy coordinator makes heartbeats late, so its connections are lost just while its queue is full.
    #[tokio::test]
    async fn lists_that_were_not_passed_on_when_the_connection_was_lost_are_asked_for_again() {
        let ports: Vec<ServicePort> = (0..4).map(|n| format!("s{n}.shop:80").parse().unwrap()).collect();
        let mut delta = DeltaClient::new(TYPE_URL, Node::default());
        delta.subscribe(names(&ports));
        delta.connected();
        let (events, mut queue) = mpsc::channel(1);
        let wanted = tracked::Sender::default().subscribe();
        let (addressing, families) = (addressing::unknown(), BTreeMap::new());
        let mut asking = Asking { cluster: "b".parse().unwrap(), delta, wanted, addressing, families, events };
        for ports in ports.chunks(2) {
            let resources = ports.iter().map(|port| resource::encode(port, &List::default(), &origin())).collect();
            let response = DeltaDiscoveryResponse { type_url: TYPE_URL.to_owned(), resources, ..Default::default() };
            drop(asking.received(response).now_or_never());
        }
        asking.delta.disconnected();
        let claimed: BTreeSet<String> =
            asking.delta.connected().unwrap().initial_resource_versions.into_keys().collect();
        let passed = queue.try_recv().unwrap().updates;
        assert_eq!(Vec::from_iter(claimed), names(passed.iter().map(|(port, _)| port)));
    }

    #[test]
    fn a_held_list_keeps_its_family_until_the_source_has_synced() {
        let port: ServicePort = "a.shop:80".parse().unwrap();
        let mut delta = DeltaClient::new(TYPE_URL, Node::default());
        delta.subscribe(names([&port]));
        let first = delta.connected().unwrap();
        let source = tracked::Sender::<addressing::Addressing, _>::default();
        let mut asking = Asking {
            cluster: "b".parse().unwrap(),
            delta,
            wanted: tracked::Sender::default().subscribe(),
            addressing: source.subscribe(),
            families: [(port.clone(), Some(Family::V4))].into(),
            events: mpsc::channel(1).0,
        };
        let family =
            |request: DeltaDiscoveryRequest| request.resource_locators_subscribe[0].dynamic_parameters[FAMILY].clone();
        assert_eq!(family(asking.with_families(first)), "IPv4");
        assert_eq!(asking.follow_families(), []);

        let own = addressing::ServiceAddressing { families: [Some(Family::V6), None], ..Default::default() };
        source.edit(|addressing| addressing.update(true, [(port.service.clone(), own)].into()));
        let renewal = asking.follow_families().pop().unwrap();
        assert_eq!(family(asking.with_families(renewal)), "IPv6");
    }
}
