//! Drives the state machine: which server to use, when to give up waiting, and who is told what.
//!
//! Each list of servers in the bootstrap has a [`Link`]. The first server is preferred. While it cannot be reached or does
//! not answer, the next one is used, and the better ones are tried again and again behind their backoff; when one answers, the
//! stream moves there. What is held stays through all of it. One task owns everything here: there is no lock.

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

/// A resource that was asked for and does not come in this time does not exist; gRPC's clients wait as long. A server that
/// answers nothing at all in this time is taken for dead, if there is another.
const PATIENCE: Duration = Duration::from_secs(15);

/// The largest response: an assignment of a hundred thousand endpoints has some 4 MB.
const LARGEST_RESPONSE: usize = 64 << 20;

/// Somebody who wants a name.
pub(super) struct Watch {
    pub(super) target: Target,
    pub(super) slot: watch::Sender<Resolution>,
}

/// What a handle asks for.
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

/// The way to one list of servers.
struct Link {
    servers: Vec<ServerConfig>,
    backoffs: Vec<Backoff>,
    /// Why each server does not answer; `None`: it does, or was not tried.
    silences: Vec<Option<Arc<str>>>,
    connect: Arc<dyn Connect>,
    random: StdRng,
    /// Whether anything is asked there.
    wanted: bool,
    /// Whether these are the servers of another authority, without whom a service may have all that it needs.
    foreign: bool,
    dialling: Option<(usize, BoxFuture<'static, Result<Channel, DialError>>)>,
    stream: Option<Ads>,
    deadlines: BTreeMap<(Kind, String), Instant>,
    /// The clusters whose load is reported there.
    reported: BTreeSet<Arc<str>>,
}

/// A stream to a server.
struct Ads {
    server: usize,
    channel: Channel,
    requests: mpsc::UnboundedSender<DiscoveryRequest>,
    responses: BoxStream<'static, Result<DiscoveryResponse, Status>>,
    opened: Instant,
    /// Whether anything came.
    answered: bool,
    reporter: Option<Reporter>,
}

enum Event {
    Asked(Option<Ask>),
    Released(Target),
    /// A link has taken something.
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
                // Whoever asked may not wait for it any more.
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

    /// Tells what changed, and those who know nothing yet why that is so.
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

    /// What a target comes to, or why nothing is known of it.
    fn resolution(&self, target: &Target) -> Option<Resolution> {
        let known = self.machine.resolution(target)?;
        if *known != Resolution::Pending {
            return Some(known.clone());
        }
        let silent: Arc<[Silence]> = self.links.iter().flat_map(Link::silent).collect();
        Some(if silent.is_empty() { Resolution::Pending } else { Resolution::NoAnswer(NoAnswer(silent)) })
    }

    /// Keeps load reports going while clusters of a target want them, to the servers that each cluster is asked of.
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
            // A balancer lets go of its cluster later than the routes do: what it counted last is still to be reported.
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
    /// Asks for what is wanted, and takes the next thing that comes. Until it comes, this may be dropped.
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
            // Nothing comes until something is wanted.
            else => std::future::pending().await,
        }
    }

    /// The servers that do not answer, while none does.
    fn silent(&self) -> Vec<Silence> {
        if !self.wanted || self.stream.as_ref().is_some_and(|stream| stream.answered) {
            return Vec::new();
        }
        let silent = self.servers.iter().zip(&self.silences).filter_map(|(server, reason)| {
            Some(Silence { server: server.uri.as_str().into(), reason: reason.clone()? })
        });
        silent.collect()
    }

    /// A server answers, or does not, for this reason.
    fn heard(&mut self, server: usize, silence: Option<&str>) {
        self.silences[server] = silence.map(Into::into);
    }

    fn send(&self, session: &mut Session) {
        let Some(stream) = &self.stream else { return };
        while let Some(request) = session.next_request() {
            // A stream that is gone says so at its other end.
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

    /// The servers that may be dialled when their backoff is over: the first, those before the present one, and whoever
    /// stands behind nothing but failing ones.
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
        // A stream that works is not given up for a server that is only reached.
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

    /// When a server that has said nothing is taken for dead.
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
                self.heard(server, Some(&error.to_string()));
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
        self.heard(server, Some("connected, waiting for the first response"));
    }

    fn received(&mut self, response: DiscoveryResponse, session: &mut Session) {
        let Some(stream) = &mut self.stream else { return };
        let server = stream.server;
        self.backoffs[server].succeeded();
        if !std::mem::replace(&mut stream.answered, true) {
            self.heard(server, None);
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
        // A better server on probation is dialled anew: there is nothing left to keep it waiting for.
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
        self.heard(stream.server, Some(&format!("ADS stream ended: {reason}")));
    }
}

fn stream(
    channel: Channel,
    requests: impl Stream<Item = DiscoveryRequest> + Send + 'static,
) -> BoxStream<'static, Result<DiscoveryResponse, Status>> {
    let mut client = AggregatedDiscoveryServiceClient::new(channel).max_decoding_message_size(LARGEST_RESPONSE);
    // A server may hold back its headers until it has a response: the call is part of the stream that is waited for.
    let responses = async move { client.stream_aggregated_resources(requests).await.map(tonic::Response::into_inner) };
    responses.try_flatten_stream().boxed()
}

/// Whether a server answers, on a stream of its own that ends with the answer.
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
