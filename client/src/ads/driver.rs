//! Drives the ADS state machine: server selection, timeouts and publishing resolutions to watchers.
//!
//! Each server list in the bootstrap has a [`Link`], which prefers the first server. While that server is unreachable
//! or unresponsive, the link uses the next one and retries the preferred ones with backoff. The stream moves back when
//! one responds. Cached resources survive failover. One task owns all state, so there are no locks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use envoy_types::pb::envoy::service::discovery::v3::aggregated_discovery_service_client::AggregatedDiscoveryServiceClient;
use envoy_types::pb::envoy::service::discovery::v3::{DiscoveryRequest, DiscoveryResponse};
use envoy_types::pb::envoy::service::status::v3::ClientStatusResponse;
use futures::future::{BoxFuture, OptionFuture, select_all};
use futures::stream::{BoxStream, FuturesUnordered};
use futures::{FutureExt, Stream, StreamExt, TryFutureExt};
use rand::rngs::StdRng;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep_until};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Code, Status};

use super::backoff::Backoff;
use super::dial::{Channel, Connect, DialError, dial};
use super::lrs::Reporter;
use crate::load::LoadRecorder;
use crate::xds::bootstrap::{Bootstrap, NodeConfig, ServerConfig};
use crate::xds::model::{NoAnswer, Resolution, Silence};
use crate::xds::resources::Kind;
use crate::xds::sotw::{Outcome, ServerIndex, Session, SotwClient};
use crate::xds::target::Target;

/// A requested resource that does not arrive in this time is treated as nonexistent, as in gRPC. A server that sends no
/// response at all in this time is treated as dead, if there is another server.
const PATIENCE: Duration = Duration::from_secs(15);

/// The response size limit. An assignment of 100,000 endpoints takes about 4 MB.
const LARGEST_RESPONSE: usize = 64 << 20;

/// A subscription to a target.
pub(super) struct Watch {
    pub(super) target: Target,
    pub(super) slot: watch::Sender<Resolution>,
}

/// A request from an `XdsClient` handle to the driver.
pub(super) enum Ask {
    Watch(Watch),
    Status(oneshot::Sender<ClientStatusResponse>),
}

pub(super) struct Driver {
    /// One for each session of the state machine.
    links: Vec<Link>,
    node: NodeConfig,
    random: StdRng,
    load: LoadRecorder,
    asks: mpsc::UnboundedReceiver<Ask>,
    handles_gone: bool,
    machine: SotwClient,
    slots: BTreeMap<Target, Vec<Arc<watch::Sender<Resolution>>>>,
    released: FuturesUnordered<BoxFuture<'static, Target>>,
}

/// The connection state for one server list.
struct Link {
    servers: Vec<ServerConfig>,
    backoffs: Vec<Backoff>,
    /// Why each server is not responding; `None` if it responds or was not tried.
    silences: Vec<Option<Arc<str>>>,
    connect: Arc<dyn Connect>,
    random: StdRng,
    /// Whether the link's session has any subscription.
    wanted: bool,
    /// Whether the servers belong to another authority. A service may be usable without their resources.
    foreign: bool,
    dialling: Option<(usize, BoxFuture<'static, Result<Channel, DialError>>)>,
    stream: Option<Ads>,
    deadlines: BTreeMap<(Kind, String), Instant>,
    /// The clusters whose load is reported to these servers.
    reported: BTreeSet<Arc<str>>,
}

/// A stream to a server.
struct Ads {
    server: usize,
    channel: Channel,
    requests: mpsc::UnboundedSender<DiscoveryRequest>,
    responses: BoxStream<'static, Result<DiscoveryResponse, Status>>,
    opened: Instant,
    /// Whether any response has arrived.
    answered: bool,
    reporter: Option<Reporter>,
}

enum Event {
    Asked(Option<Ask>),
    Released(Target),
    /// A link processed an event.
    Linked,
}

impl Driver {
    pub(super) fn new(
        bootstrap: Bootstrap,
        connect: Arc<dyn Connect>,
        mut random: StdRng,
        load: LoadRecorder,
        asks: mpsc::UnboundedReceiver<Ask>,
    ) -> Self {
        let (lists, authorities) = bootstrap.server_lists();
        let now = Instant::now();
        let link = |(i, servers): (usize, &[ServerConfig])| Link {
            backoffs: servers.iter().map(|_| Backoff::new(now)).collect(),
            silences: vec![None; servers.len()],
            servers: servers.to_vec(),
            connect: connect.clone(),
            random: rand::SeedableRng::from_rng(&mut random),
            wanted: false,
            foreign: i > 0,
            dialling: None,
            stream: None,
            deadlines: BTreeMap::new(),
            reported: BTreeSet::new(),
        };
        Self {
            links: lists.into_iter().enumerate().map(link).collect(),
            machine: SotwClient::new(&bootstrap.node.to_node(), authorities),
            node: bootstrap.node,
            random,
            load,
            asks,
            handles_gone: false,
            slots: BTreeMap::new(),
            released: FuturesUnordered::new(),
        }
    }

    pub(super) async fn run(mut self) {
        while !(self.handles_gone && self.slots.is_empty()) {
            for (link, session) in self.links.iter_mut().zip(self.machine.sessions()) {
                link.wanted = session.is_wanted();
            }
            self.publish();
            self.report_load();
            match self.next_event().await {
                Event::Asked(Some(Ask::Watch(watch))) => self.watch(watch),
                // The requester may have stopped waiting.
                Event::Asked(Some(Ask::Status(answer))) => drop(answer.send(self.machine.status())),
                Event::Asked(None) => self.handles_gone = true,
                Event::Released(target) => self.release(&target),
                Event::Linked => self.machine.settle(),
            }
        }
    }

    async fn next_event(&mut self) -> Event {
        let links = self.links.iter_mut().zip(self.machine.sessions());
        let linked = select_all(links.map(|(link, session)| link.advance(session).boxed()));
        tokio::select! {
            ask = self.asks.recv(), if !self.handles_gone => Event::Asked(ask),
            Some(target) = self.released.next() => Event::Released(target),
            _ = linked => Event::Linked,
        }
    }

    fn watch(&mut self, Watch { target, slot }: Watch) {
        self.machine.watch(target.clone());
        if let Some(resolution) = self.resolution(&target) {
            slot.send_replace(resolution);
        }
        let slot = Arc::new(slot);
        let (closed, name) = (slot.clone(), target.clone());
        self.released.push(
            async move {
                closed.closed().await;
                name
            }
            .boxed(),
        );
        self.slots.entry(target).or_default().push(slot);
    }

    fn release(&mut self, target: &Target) {
        let Some(slots) = self.slots.get_mut(target) else { return };
        slots.retain(|slot| !slot.is_closed());
        if slots.is_empty() {
            self.slots.remove(target);
            self.machine.unwatch(target);
        }
    }

    /// Publishes changed resolutions, and sends watchers of pending targets the reason for the delay.
    fn publish(&mut self) {
        for (target, resolution) in self.machine.take_changes() {
            if let Resolution::NotFound { resource, reason } = &resolution {
                tracing::warn!(%target, %resource, %reason, "xDS target cannot be resolved; calls will fail");
            }
            for slot in self.slots.get(&target).into_iter().flatten() {
                slot.send_replace(resolution.clone());
            }
        }
        for (target, slots) in &self.slots {
            if self.machine.resolution(target) == Some(&Resolution::Pending)
                && let Some(resolution) = self.resolution(target)
            {
                for slot in slots.iter().filter(|slot| *slot.borrow() != resolution) {
                    slot.send_replace(resolution.clone());
                }
            }
        }
    }

    /// Returns a target's resolution. A pending one becomes `NoAnswer` if servers are not responding.
    fn resolution(&self, target: &Target) -> Option<Resolution> {
        let known = self.machine.resolution(target)?;
        if *known != Resolution::Pending {
            return Some(known.clone());
        }
        let silent: Arc<[Silence]> = self.links.iter().flat_map(Link::silent).collect();
        Some(if silent.is_empty() { Resolution::Pending } else { Resolution::NoAnswer(NoAnswer(silent)) })
    }

    /// Runs LRS while a target's clusters request it. Each cluster is reported to the servers that supply it.
    fn report_load(&mut self) {
        let wanted: BTreeSet<Arc<str>> = self
            .slots
            .keys()
            .filter_map(|target| match self.machine.resolution(target) {
                Some(Resolution::Routing(routing)) => Some(routing.assignments()),
                _ => None,
            })
            .flatten()
            .flat_map(|assignment| assignment.reported_clusters())
            .cloned()
            .collect();
        let counted = self.load.clusters();
        for (i, link) in self.links.iter_mut().enumerate() {
            let here = |cluster: &&Arc<str>| self.machine.session_of(cluster) == Some(i);
            let wanted: BTreeSet<Arc<str>> = wanted.iter().filter(here).cloned().collect();
            let is_wanted = !wanted.is_empty();
            // A balancer outlives its cluster's removal from the routes, and its final counts must still be reported.
            link.reported.retain(|cluster| counted.contains(cluster));
            link.reported.extend(wanted);
            let Some(stream) = &mut link.stream else { continue };
            let reported = link.reported.clone();
            match &stream.reporter {
                _ if !is_wanted => stream.reporter = None,
                Some(reporter) => reporter.report(reported),
                None => {
                    let random = rand::SeedableRng::from_rng(&mut self.random);
                    let node = self.node.to_node();
                    stream.reporter =
                        Some(Reporter::start(stream.channel.clone(), node, self.load.clone(), reported, random));
                }
            }
        }
    }
}

impl Link {
    /// Sends pending requests and handles the next event. Cancel-safe.
    async fn advance(&mut self, session: &mut Session) {
        self.send(session);
        self.set_deadlines(session);
        self.dial_if_due(session);
        let wake = self.next_wake();
        let dialled: OptionFuture<_> = self.dialling.as_mut().map(|(_, dialling)| dialling).into();
        let response: OptionFuture<_> = self.stream.as_mut().map(|stream| stream.responses.next()).into();
        tokio::select! {
            Some(result) = dialled => self.dialled(result, session),
            Some(response) = response => match response {
                Some(Ok(response)) => self.received(response, session),
                ended => self.ended(ended.and_then(Result::err).as_ref(), session),
            },
            () = sleep_until(wake.unwrap_or_else(Instant::now)), if wake.is_some() => self.woken(session),
            // No event can occur until there is a subscription.
            else => std::future::pending().await,
        }
    }

    /// Returns the unresponsive servers. Empty if the current stream has responded or there is no subscription.
    fn silent(&self) -> Vec<Silence> {
        if !self.wanted || self.stream.as_ref().is_some_and(|stream| stream.answered) {
            return Vec::new();
        }
        let silent = self.servers.iter().zip(&self.silences).filter_map(|(server, reason)| {
            Some(Silence { server: server.uri.as_str().into(), reason: reason.clone()? })
        });
        silent.collect()
    }

    /// Records why a server is not responding, or `None` if it responds.
    fn record_silence(&mut self, server: usize, silence: Option<&str>) {
        self.silences[server] = silence.map(Into::into);
    }

    fn send(&self, session: &mut Session) {
        let Some(stream) = &self.stream else { return };
        while let Some(request) = session.next_request() {
            // A closed stream is detected on the response side.
            let _ = stream.requests.send(request);
        }
    }

    fn set_deadlines(&mut self, session: &Session) {
        let unreached = session.unreached().filter(|_| self.foreign);
        let awaited: BTreeSet<(Kind, String)> =
            session.unanswered().chain(unreached).map(|(kind, name)| (kind, name.to_owned())).collect();
        self.deadlines.retain(|key, _| awaited.contains(key));
        let deadline = Instant::now() + PATIENCE;
        for key in awaited {
            self.deadlines.entry(key).or_insert(deadline);
        }
    }

    /// The servers to dial once their backoff expires: those preferred to the current one, up to and including the
    /// first that is not failing.
    fn candidates(&self) -> impl Iterator<Item = usize> {
        let better = self.stream.as_ref().map_or(self.servers.len(), |stream| stream.server);
        let reachable = self.backoffs.iter().take_while(|backoff| backoff.is_failing()).count();
        0..better.min(reachable + 1)
    }

    fn dial_if_due(&mut self, session: &Session) {
        if self.dialling.is_some() || !self.wanted {
            return;
        }
        let now = Instant::now();
        let due = self.candidates().find(|server| self.backoffs[*server].not_before() <= now);
        let Some(server) = due else { return };
        // Leave a working stream only for a server that responds, not for one that merely accepts connections.
        let probe = self.stream.is_some().then(|| session.probe());
        let (config, connect) = (self.servers[server].clone(), self.connect.clone());
        let dialling = async move {
            let channel = dial(config, connect).await?;
            if let Some(probe) = probe {
                answers(&channel, probe).await.map_err(DialError::Mute)?;
            }
            Ok(channel)
        };
        self.dialling = Some((server, dialling.boxed()));
    }

    fn next_wake(&self) -> Option<Instant> {
        let dial = match &self.dialling {
            None if self.wanted => self.candidates().map(|server| self.backoffs[server].not_before()).min(),
            _ => None,
        };
        let absent = self.deadlines.values().min().copied();
        [dial, absent, self.silence_ends()].into_iter().flatten().min()
    }

    /// The deadline for the stream's first response, if there is another server to fail over to.
    fn silence_ends(&self) -> Option<Instant> {
        let stream = self.stream.as_ref().filter(|stream| !stream.answered && self.servers.len() > 1)?;
        self.wanted.then(|| stream.opened + PATIENCE)
    }

    fn woken(&mut self, session: &mut Session) {
        let now = Instant::now();
        if self.silence_ends().is_some_and(|end| end <= now) {
            self.ended(Some(&Status::deadline_exceeded("timed out waiting for a response")), session);
            return; // Its silence says nothing of what exists.
        }
        let due: Vec<_> = self.deadlines.iter().filter(|(_, at)| **at <= now).map(|(key, _)| key.clone()).collect();
        for (kind, name) in due {
            session.timed_out(kind, &name);
        }
    }

    fn dialled(&mut self, result: Result<Channel, DialError>, session: &mut Session) {
        let Some((server, _)) = self.dialling.take() else { return };
        match result {
            Ok(channel) => self.open(server, channel, session),
            Err(error) => {
                tracing::warn!(server = self.servers[server].uri, %error, "control plane is unreachable");
                self.backoffs[server].failed(Instant::now(), &mut self.random);
                self.record_silence(server, Some(&error.to_string()));
            }
        }
    }

    fn open(&mut self, server: usize, channel: Channel, session: &mut Session) {
        let config = &self.servers[server];
        tracing::debug!(server = config.uri, "connected to a control plane");
        session.connected(ServerIndex(server), config.ignores_deletion());
        self.deadlines.clear();
        let (requests, sent) = mpsc::unbounded_channel();
        let responses = stream(channel.clone(), UnboundedReceiverStream::new(sent));
        let opened = Instant::now();
        self.stream = Some(Ads { server, channel, requests, responses, opened, answered: false, reporter: None });
        self.record_silence(server, Some("connected, waiting for the first response"));
    }

    fn received(&mut self, response: DiscoveryResponse, session: &mut Session) {
        let Some(stream) = &mut self.stream else { return };
        let server = stream.server;
        self.backoffs[server].succeeded();
        if !std::mem::replace(&mut stream.answered, true) {
            self.record_silence(server, None);
        }
        match session.received(response) {
            Outcome::Rejected(kind, error) => {
                let server = &self.servers[server].uri;
                tracing::warn!(server, %kind, error, "NACKed xDS resources; keeping the last accepted version");
            }
            Outcome::Accepted(_) | Outcome::Ignored => {}
        }
    }

    fn ended(&mut self, error: Option<&Status>, session: &mut Session) {
        let Some(stream) = self.stream.take() else { return };
        // Cancel any probe of a preferred server. With no stream to protect, it can be redialed without one.
        self.dialling = None;
        let reason = error.map_or("closed by the server", Status::message);
        let server = &self.servers[stream.server].uri;
        if error.is_some_and(|error| matches!(error.code(), Code::Unauthenticated | Code::ResourceExhausted)) {
            tracing::warn!(server, reason, "ADS stream refused");
        } else {
            tracing::debug!(server, reason, "ADS stream ended");
        }
        let backoff = &mut self.backoffs[stream.server];
        if stream.answered {
            backoff.broke(Instant::now(), &mut self.random);
        } else {
            backoff.failed(Instant::now(), &mut self.random);
        }
        session.disconnected();
        self.deadlines.clear();
        self.record_silence(stream.server, Some(&format!("ADS stream ended: {reason}")));
    }
}

fn stream(
    channel: Channel,
    requests: impl Stream<Item = DiscoveryRequest> + Send + 'static,
) -> BoxStream<'static, Result<DiscoveryResponse, Status>> {
    let mut client = AggregatedDiscoveryServiceClient::new(channel).max_decoding_message_size(LARGEST_RESPONSE);
    // A server may withhold headers until its first response, so the call is awaited as part of the response stream.
    let responses = async move { client.stream_aggregated_resources(requests).await.map(tonic::Response::into_inner) };
    responses.try_flatten_stream().boxed()
}

/// Probes a server on a separate ADS stream, which closes after the first response.
async fn answers(channel: &Channel, request: DiscoveryRequest) -> Result<(), String> {
    // Dropping the responses does not close an HTTP/2 stream. Dropping this sender does.
    let (requests, sent) = mpsc::unbounded_channel();
    let _ = requests.send(request);
    match tokio::time::timeout(PATIENCE, stream(channel.clone(), UnboundedReceiverStream::new(sent)).next()).await {
        Ok(Some(Ok(_))) => Ok(()),
        Ok(Some(Err(status))) => Err(status.message().to_owned()),
        Ok(None) => Err("the server closed the stream".to_owned()),
        Err(_) => Err(format!("timed out after {} s", PATIENCE.as_secs())),
    }
}
