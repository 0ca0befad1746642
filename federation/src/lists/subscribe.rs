//! The client side: one delta EDS stream to each cluster with a wanted list, over a direct connection or a tunnel.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use envoy_types::pb::envoy::config::core::v3::Node;
use envoy_types::pb::envoy::service::discovery::v3::aggregated_discovery_service_client::AggregatedDiscoveryServiceClient;
use envoy_types::pb::envoy::service::discovery::v3::{DeltaDiscoveryRequest, DeltaDiscoveryResponse};
use portolan_client::xds::delta::{DeltaClient, DeltaEvent};
use portolan_topology::changes::Selection;
use portolan_topology::names::{ClusterName, ServicePort};
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;

use super::patch::{self, Patch};
use super::resource::{self, List, TYPE_URL};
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

    /// Subscribes to or unsubscribes from each of these lists of `cluster`. `held` gives the version of a list that is held
    /// already, when the cluster's stream begins.
    pub(crate) fn update(
        &mut self,
        cluster: &ClusterName,
        lists: Vec<(ServicePort, bool)>,
        held: impl Fn(&ServicePort) -> Option<String>,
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
        held: impl Fn(&ServicePort) -> Option<String>,
    ) -> Subscription {
        let (id, client_features) = (self.shared.node.to_string(), vec![patch::FEATURE.to_owned()]);
        let node = Node { id, cluster: self.shared.cluster.to_string(), client_features, ..Node::default() };
        let mut delta = DeltaClient::new(TYPE_URL, node);
        delta.subscribe(ports.iter().map(ToString::to_string));
        for (port, version) in ports.iter().filter_map(|port| Some((port, held(port)?))) {
            delta.assume_held(port.to_string(), version);
        }
        let wanted = tracked::Sender::default();
        let mut receiver = wanted.subscribe();
        wanted.edit(|wanted| {
            *wanted = ports;
            Selection::default()
        });
        receiver.read(|_, _| ());
        let asking = Asking { cluster: cluster.clone(), delta, wanted: receiver, events: self.events.clone() };
        let name = format!("endpoint list subscription to cluster {cluster}");
        Subscription { wanted, _task: self.shared.supervisor.spawn(name, asking.run(self.shared.links.routes())) }
    }
}

/// The stream to one cluster.
struct Asking {
    cluster: ClusterName,
    delta: DeltaClient,
    wanted: tracked::Receiver<BTreeSet<ServicePort>, ServicePort>,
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
            let _ = requests.send(first);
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
            };
            for request in requested {
                if requests.send(request).is_err() {
                    return Status::unavailable("the stream is closed");
                }
            }
        }
    }

    /// Renews the subscription of every list that has changed, so that one which was dropped meanwhile is sent again.
    fn follow_wanted(&mut self) -> Vec<DeltaDiscoveryRequest> {
        let (changed, wanted): (Vec<String>, Vec<String>) = self.wanted.read(|wanted, changed| match changed.keys() {
            Some(changed) => (names(changed), names(changed.intersection(wanted))),
            None => (self.delta.subscribed().iter().cloned().collect(), names(&**wanted)),
        });
        let unsubscribe = self.delta.unsubscribe(changed);
        unsubscribe.into_iter().chain(self.delta.subscribe(wanted)).collect()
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
        let mut asking = Asking { cluster: "b".parse().unwrap(), delta, wanted, events };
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
}
