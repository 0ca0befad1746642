//! The server side: serves this cluster's endpoint lists to other control planes by delta EDS. Each stream always gets
//! the newest state; a slow one skips intermediate versions.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::Arc;

use envoy_types::pb::envoy::service::discovery::v3::aggregated_discovery_service_server::AggregatedDiscoveryService;
use envoy_types::pb::envoy::service::discovery::v3::{
    DeltaDiscoveryRequest, DeltaDiscoveryResponse, DiscoveryRequest, DiscoveryResponse,
};
use portolan_topology::changes::Selection;
use portolan_topology::names::{ServiceId, ServicePort};
use portolan_topology::service::LocalService;
use prost::Message;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::patch::{self, Patch};
use super::resource::{self, FAMILY, HOSTS_FEATURE, List, Origin, TYPE_URL};
use crate::addressing::{self, Family, Hosts, with_dns_label_zones};
use crate::gossip::publish::Published;
use crate::peers::budget::{Budget, Charge};
use crate::peers::{Shared, identity};
use crate::{proto, tracked};

/// A response is sent once it has this many bytes of resources; a single larger resource goes alone.
const RESPONSE: usize = 256 << 10;

/// The memory of a subscription, besides its name and version.
const SUBSCRIPTION: usize = 128;

/// Serves delta EDS to peers.
pub(crate) struct ListService {
    shared: Arc<Shared>,
    published: tracked::Receiver<Published, ServiceId>,
    origin: Arc<Origin>,
}

impl ListService {
    pub(crate) fn new(shared: Arc<Shared>, published: tracked::Receiver<Published, ServiceId>, origin: Origin) -> Self {
        Self { shared, published, origin: Arc::new(origin) }
    }
}

type Answers<T> = Pin<Box<dyn futures::Stream<Item = Result<T, Status>> + Send + 'static>>;

#[tonic::async_trait]
impl AggregatedDiscoveryService for ListService {
    type StreamAggregatedResourcesStream = Answers<DiscoveryResponse>;
    type DeltaAggregatedResourcesStream = Answers<DeltaDiscoveryResponse>;

    async fn stream_aggregated_resources(
        &self,
        _request: Request<Streaming<DiscoveryRequest>>,
    ) -> Result<Response<Self::StreamAggregatedResourcesStream>, Status> {
        Err(Status::unimplemented(
            "the peer port serves only delta xDS to other control planes; connect xDS clients to the xDS port",
        ))
    }

    async fn delta_aggregated_resources(
        &self,
        request: Request<Streaming<DeltaDiscoveryRequest>>,
    ) -> Result<Response<Self::DeltaAggregatedResourcesStream>, Status> {
        let peer = identity(&request)?;
        let mut requests = request.into_inner();
        let (answers, outgoing) = mpsc::channel(1);
        let shared = self.shared.clone();
        let mut stream = ListStream {
            published: self.published.clone(),
            addressing: shared.addressing.clone(),
            origin: self.origin.clone(),
            asked: BTreeMap::new(),
            due: BTreeSet::new(),
            patches: false,
            hosts: false,
            size: 0,
            charge: shared.charge(&peer, Budget::Bytes, 0)?,
            nonce: 0,
        };
        tokio::spawn(async move {
            let run = async {
                // The first request identifies the sender, so the stream cannot be admitted before it arrives.
                let Some(first) = requests.message().await? else { return Ok(()) };
                let node = first.node.clone().unwrap_or_default();
                stream.patches = node.client_features.iter().any(|feature| feature == patch::FEATURE);
                stream.hosts = node.client_features.iter().any(|feature| feature == HOSTS_FEATURE);
                shared.admit(&peer, Some(&proto::Sender { cluster: node.cluster, node: node.id }))?;
                stream.run(first, requests, &answers).await
            };
            let ended = tokio::select! {
                ended = run => ended,
                status = shared.removed(&peer) => Err(status),
                () = shared.stop.cancelled() => Err(Status::unavailable("shutting down")),
                () = shared.replicas.stepped_down() => Err(Status::unavailable("this replica is no longer the publisher")),
            };
            if let Err(status) = ended {
                // The peer may already have disconnected.
                let _ = answers.try_send(Err(status));
            }
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(outgoing))))
    }
}

/// A subscribed name, keyed first by its service if it names one.
type Name = (Option<ServiceId>, String);

fn keyed(name: String) -> Name {
    (name.parse::<ServicePort>().ok().map(|port| port.service), name)
}

/// One peer's stream.
struct ListStream {
    published: tracked::Receiver<Published, ServiceId>,
    addressing: addressing::Changes,
    origin: Arc<Origin>,
    /// What is subscribed, what was sent for it, and the only IP family in which the peer calls it.
    asked: BTreeMap<Name, (Sent, Option<Family>)>,
    /// The names that may need a response.
    due: BTreeSet<Name>,
    /// Whether the peer reads patches.
    patches: bool,
    /// Whether the peer reads hostnames.
    hosts: bool,
    /// The memory of `asked`, and its charge.
    size: usize,
    charge: Charge,
    nonce: u64,
}

/// What was sent for a name last.
#[derive(Debug, Default)]
enum Sent {
    #[default]
    Nothing,
    /// A version, and the service that it was made from if this stream sent it.
    Version(String, Option<Arc<LocalService>>),
    Absence,
}

impl ListStream {
    async fn run(
        &mut self,
        first: DeltaDiscoveryRequest,
        mut requests: Streaming<DeltaDiscoveryRequest>,
        answers: &mpsc::Sender<Result<DeltaDiscoveryResponse, Status>>,
    ) -> Result<(), Status> {
        self.take(first)?;
        // Names are served round-robin, so that one which changes often cannot starve the others.
        let mut position = Name::default();
        loop {
            tokio::select! {
                request = requests.message() => match request? {
                    Some(request) => self.take(request)?,
                    None => return Ok(()),
                },
                open = self.published.changed() => {
                    if !open {
                        return Err(Status::unavailable("shutting down"));
                    }
                    let changed = self.published.read(|_, changed| changed);
                    self.mark(&changed);
                }
                () = self.addressing.next() => {
                    let changed = self.addressing.read(|_, changed| changed);
                    self.mark(&changed);
                }
                permit = answers.reserve(), if !self.due.is_empty() => {
                    let Ok(permit) = permit else { return Ok(()) };
                    if let Some(response) = self.response(&mut position) {
                        permit.send(Ok(response));
                    }
                }
            }
        }
    }

    fn mark(&mut self, changed: &Selection<ServiceId>) {
        let Some(services) = changed.keys() else { return self.due.extend(self.asked.keys().cloned()) };
        for service in services {
            let names = self.asked.range((Some(service.clone()), String::new())..).map(|(name, _)| name);
            self.due.extend(names.take_while(|(of, _)| of.as_ref() == Some(service)).cloned());
        }
    }

    fn take(&mut self, mut request: DeltaDiscoveryRequest) -> Result<(), Status> {
        if request.type_url != TYPE_URL {
            return Err(Status::unimplemented(format!("the peer port serves only {TYPE_URL}")));
        }
        if let Some(error) = request.error_detail {
            tracing::warn!(error = error.message, "a peer NACKed an endpoint list");
        }
        for name in request.resource_names_subscribe {
            // A longer version is not one of ours.
            let held = request.initial_resource_versions.remove(&name).filter(|version| version.len() <= 16);
            let (size, name) = (SUBSCRIPTION + name.len(), keyed(name));
            self.due.insert(name.clone());
            // Subscribing again requests a resend.
            let sent = held.map_or(Sent::Nothing, |version| Sent::Version(version, None));
            if self.asked.insert(name, (sent, None)).is_none() {
                self.size += size;
            }
        }
        for locator in request.resource_locators_subscribe {
            if let Some((_, family)) = self.asked.get_mut(&keyed(locator.name)) {
                *family = locator.dynamic_parameters.get(FAMILY).and_then(|name| Family::named(name));
            }
        }
        for name in request.resource_names_unsubscribe.into_iter().map(keyed) {
            self.due.remove(&name);
            self.size -= self.asked.remove(&name).map_or(0, |_| SUBSCRIPTION + name.1.len());
        }
        self.charge.set(self.size)
    }

    /// The next response, for the due names from `position` on.
    fn response(&mut self, position: &mut Name) -> Option<DeltaDiscoveryResponse> {
        let (mut resources, mut removed_resources, mut bytes) = (Vec::new(), Vec::new(), 0);
        let (published, addressing) = (self.published.snapshots(), self.addressing.snapshots());
        while bytes < RESPONSE
            && let Some(name) = self.due.range(&*position..).next().or(self.due.first()).cloned()
        {
            self.due.remove(&name);
            let Some((sent, family)) = self.asked.get_mut(&name) else { continue };
            let (synced, found) = {
                let published = published.borrow();
                let found = name.0.as_ref().and_then(|id| Some((published.service(id)?.clone(), published.stamp(id))));
                (published.synced, found)
            };
            let found = found.zip(name.1.parse::<ServicePort>().ok()).and_then(|((service, stamp), port)| {
                let known = addressing.borrow().services.get(&port.service).cloned().unwrap_or_default();
                let second = known.second.filter(|_| known.families[1] == *family);
                let service = second.as_ref().map_or(service, with_dns_label_zones);
                let hosts = if self.hosts { known.hosts } else { Hosts::default() };
                Some((
                    List { synced, stamp, endpoints: service.endpoints.get(&port.port)?.clone(), hosts },
                    service,
                    port,
                ))
            });
            match found {
                Some((list, service, port)) => {
                    let version = list.version();
                    let base = match std::mem::replace(sent, Sent::Version(version.clone(), Some(service))) {
                        Sent::Version(before, _) if before == version => continue,
                        Sent::Version(_, base) => base.filter(|_| self.patches),
                        Sent::Nothing | Sent::Absence => None,
                    };
                    let resource = match base.and_then(|base| Patch::between(base.endpoints.get(&port.port)?, &list)) {
                        Some(patch) => patch.encode(&port, version, &self.origin),
                        None => resource::encode(&port, &list, &self.origin),
                    };
                    bytes += resource.encoded_len();
                    resources.push(resource);
                }
                // Before the source has synced, a missing service may still exist.
                None if !synced || matches!(sent, Sent::Absence) => {}
                None => {
                    *sent = Sent::Absence;
                    bytes += name.1.len();
                    removed_resources.push(name.1.clone());
                }
            }
            *position = name;
        }
        (bytes > 0).then(|| {
            self.nonce += 1;
            let (type_url, nonce) = (TYPE_URL.to_owned(), self.nonce.to_string());
            DeltaDiscoveryResponse {
                type_url,
                resources,
                removed_resources,
                nonce,
                ..DeltaDiscoveryResponse::default()
            }
        })
    }
}
