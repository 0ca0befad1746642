//! Client status discovery (CSDS): a read-only view, for xDS tools, of the resources that each client was sent, ACKed
//! and NACKed.

use std::pin::Pin;
use std::time::Duration;

use envoy_types::pb::envoy::admin::v3::{ClientResourceStatus, UpdateFailureState};
use envoy_types::pb::envoy::config::core::v3::node::UserAgentVersionType;
use envoy_types::pb::envoy::config::core::v3::{Locality, Node};
use envoy_types::pb::envoy::service::status::v3::client_config::GenericXdsConfig;
use envoy_types::pb::envoy::service::status::v3::client_status_discovery_service_server::{
    ClientStatusDiscoveryService, ClientStatusDiscoveryServiceServer,
};
use envoy_types::pb::envoy::service::status::v3::{
    ClientConfig, ClientStatusRequest, ClientStatusResponse, ConfigStatus,
};
use envoy_types::pb::envoy::r#type::matcher::v3::string_matcher::MatchPattern;
use envoy_types::pb::envoy::r#type::matcher::v3::{NodeMatcher, StringMatcher};
use envoy_types::pb::google::protobuf::{Any, Timestamp as ProtoTimestamp};
use futures::{Stream, StreamExt};
use jiff::{SignedDuration, Timestamp};
use portolan_federation::identity::SpiffeId;
use tokio::time::Instant;
use tonic::{Request, Response, Status, Streaming};

use super::clients::{ClientState, SubscriptionState};
use super::protocol::holding::{Holding, SyncState};
use super::server::XdsServer;
use crate::resources::{Encoded, Kind};
use crate::xds_common::options::StatusScope;
use crate::xds_common::principal::{Principal, namespace_of};

/// The most bytes of resource contents per response. Tools accept 4 MB per message, and other fields need room too.
const CONTENTS: usize = 2 << 20;

/// The CSDS service.
#[derive(Debug, Clone)]
pub struct ClientStatus {
    server: XdsServer,
}

impl ClientStatus {
    /// Creates the service for the clients of `server`.
    #[must_use]
    pub fn new(server: XdsServer) -> Self {
        Self { server }
    }

    /// Wraps this in a tonic service.
    #[must_use]
    pub fn service(self) -> ClientStatusDiscoveryServiceServer<Self> {
        ClientStatusDiscoveryServiceServer::new(self)
    }

    /// The clients that `caller` may see. An identity without a namespace sees only itself.
    fn visible(&self, caller: &Principal) -> Result<Vec<ClientState>, Status> {
        let shared = &self.server.shared;
        if shared.settings.options.client_status == StatusScope::All {
            return Ok(shared.clients.snapshot());
        }
        let caller = caller.identity.as_ref().ok_or_else(|| {
            Status::permission_denied(
                "client status is limited to the caller's namespace: present a token or a certificate with a SPIFFE ID",
            )
        })?;
        let topology = shared.topology.borrow().clone();
        let (domain, mut clients) = (topology.name.as_str(), shared.clients.snapshot());
        if caller.cluster(domain).is_none_or(|cluster| topology.cluster(&cluster).is_none()) {
            let namespace = namespace_of(caller, domain);
            let is_visible =
                |id: SpiffeId| id == *caller || (namespace.is_some() && namespace_of(&id, domain) == namespace);
            clients.retain(|client| client.identity.as_ref().is_some_and(|id| id.parse().is_ok_and(is_visible)));
        }
        Ok(clients)
    }

    fn answer(&self, request: &ClientStatusRequest, caller: &Principal) -> Result<ClientStatusResponse, Status> {
        let wanted: Vec<Wanted<'_>> = request.node_matchers.iter().map(Wanted::of).collect::<Result<_, _>>()?;
        let (mut room, now) = (CONTENTS, Moment::now());
        let clients = self.visible(caller)?.into_iter();
        let clients =
            clients.filter(|client| wanted.is_empty() || wanted.iter().any(|wanted| wanted.has(&client.node)));
        let config = clients.map(|client| {
            // A client that has disconnected since the snapshot has no resources.
            let holdings = self.server.holdings(client.stream).unwrap_or_default();
            if request.exclude_resource_contents {
                return config(client, &holdings, Contents::Unwanted, &now);
            }
            let size = holdings.iter().flat_map(|(_, holdings)| holdings).map(size).sum();
            let left = room.checked_sub(size);
            room = left.unwrap_or(room);
            config(client, &holdings, left.map_or(Contents::TooMuch, |_| Contents::Shown), &now)
        });
        Ok(ClientStatusResponse { config: config.collect() })
    }
}

/// Whether a response includes the contents of a client's resources.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Contents {
    Shown,
    Unwanted,
    /// The contents would exceed [`CONTENTS`].
    TooMuch,
}

/// The size in bytes of a resource's ACKed and NACKed contents.
fn size(holding: &Holding) -> usize {
    [&holding.accepted, &holding.refused].into_iter().flatten().map(|encoded| encoded.bytes().len()).sum()
}

/// A matcher of `node.id`.
enum Wanted<'a> {
    Any,
    Matching(&'a MatchPattern),
}

impl<'a> Wanted<'a> {
    fn of(matcher: &'a NodeMatcher) -> Result<Self, Status> {
        let refuse = || {
            Err(Status::unimplemented(
                "only case-sensitive node_id matchers are supported: exact, prefix, suffix or contains",
            ))
        };
        if !matcher.node_metadatas.is_empty() {
            return refuse();
        }
        match &matcher.node_id {
            None => Ok(Self::Any),
            Some(StringMatcher { match_pattern: Some(pattern), ignore_case: false }) => match pattern {
                MatchPattern::Exact(_)
                | MatchPattern::Prefix(_)
                | MatchPattern::Suffix(_)
                | MatchPattern::Contains(_) => Ok(Self::Matching(pattern)),
                _ => refuse(),
            },
            Some(_) => refuse(),
        }
    }

    fn has(&self, node: &str) -> bool {
        match self {
            Self::Matching(MatchPattern::Exact(text)) => node == text,
            Self::Matching(MatchPattern::Prefix(text)) => node.starts_with(text),
            Self::Matching(MatchPattern::Suffix(text)) => node.ends_with(text),
            Self::Matching(MatchPattern::Contains(text)) => node.contains(text),
            Self::Any | Self::Matching(_) => true,
        }
    }
}

/// The same moment on the monotonic and the wall clock.
struct Moment {
    instant: Instant,
    wall: Timestamp,
}

impl Moment {
    fn now() -> Self {
        Self { instant: Instant::now(), wall: Timestamp::now() }
    }

    fn wall(&self, at: Instant) -> Option<ProtoTimestamp> {
        self.before(self.instant.saturating_duration_since(at))
    }

    fn before(&self, ago: Duration) -> Option<ProtoTimestamp> {
        let at = self.wall.checked_sub(SignedDuration::try_from(ago).ok()?).ok()?;
        Some(ProtoTimestamp { seconds: at.as_second(), nanos: at.subsec_nanosecond() })
    }
}

fn config(client: ClientState, holdings: &[(Kind, Vec<Holding>)], contents: Contents, now: &Moment) -> ClientConfig {
    let configs = holdings.iter().flat_map(|(kind, holdings)| {
        let subscription = client.subscriptions.get(kind);
        holdings.iter().map(move |holding| resource(*kind, holding, subscription, contents == Contents::Shown, now))
    });
    let generic_xds_configs = configs.collect();
    let left_out = if contents == Contents::TooMuch { ", contents omitted: query fewer clients" } else { "" };
    let locality = client.locality;
    ClientConfig {
        generic_xds_configs,
        client_scope: format!("stream {}{left_out}", client.stream),
        node: Some(Node {
            id: client.node,
            cluster: locality.cluster.to_string(),
            locality: Some(Locality {
                region: locality.region.to_string(),
                zone: locality.zone.map(|zone| zone.to_string()).unwrap_or_default(),
                sub_zone: locality.cluster.to_string(),
            }),
            user_agent_name: client.user_agent,
            user_agent_version_type: Some(UserAgentVersionType::UserAgentVersion(client.version)),
            ..Node::default()
        }),
        ..ClientConfig::default()
    }
}

/// The status of one resource: the version that the client uses, and any that it NACKed.
fn resource(
    kind: Kind,
    holding: &Holding,
    subscription: Option<&SubscriptionState>,
    contents: bool,
    now: &Moment,
) -> GenericXdsConfig {
    // CSDS must never expose private keys.
    let contents = contents && kind != Kind::Sds;
    let any = |encoded: &Encoded| {
        contents.then(|| Any { type_url: kind.type_url().to_owned(), value: encoded.bytes().to_vec() })
    };
    let config_status = match holding.state {
        SyncState::NotSent => ConfigStatus::NotSent,
        SyncState::Synced => ConfigStatus::Synced,
        SyncState::Stale => ConfigStatus::Stale,
        SyncState::Nacked => ConfigStatus::Error,
    };
    let client_status = match (holding.state, &holding.accepted) {
        (SyncState::Nacked, _) => ClientResourceStatus::Nacked,
        (SyncState::Synced, _) if holding.absent => ClientResourceStatus::DoesNotExist,
        (_, Some(_)) => ClientResourceStatus::Acked,
        (_, None) => ClientResourceStatus::Requested,
    };
    let error_state = holding.refused.as_ref().map(|refused| UpdateFailureState {
        failed_configuration: any(refused),
        last_update_attempt: subscription
            .and_then(|subscription| now.before(Duration::from_millis(subscription.nack_ms?))),
        details: subscription.and_then(|subscription| subscription.nack.as_deref()).unwrap_or_default().to_owned(),
        version_info: refused.version().to_string(),
    });
    GenericXdsConfig {
        type_url: kind.type_url().to_owned(),
        name: holding.name.to_string(),
        version_info: holding.accepted.as_ref().map(|accepted| accepted.version().to_string()).unwrap_or_default(),
        xds_config: holding.accepted.as_ref().and_then(any),
        last_updated: holding.accepted_at.and_then(|at| now.wall(at)),
        config_status: config_status.into(),
        client_status: client_status.into(),
        error_state,
        ..GenericXdsConfig::default()
    }
}

#[tonic::async_trait]
impl ClientStatusDiscoveryService for ClientStatus {
    type StreamClientStatusStream = Pin<Box<dyn Stream<Item = Result<ClientStatusResponse, Status>> + Send>>;

    async fn stream_client_status(
        &self,
        requests: Request<Streaming<ClientStatusRequest>>,
    ) -> Result<Response<Self::StreamClientStatusStream>, Status> {
        let (this, caller) = (self.clone(), Principal::of(requests.extensions()));
        let answers = requests.into_inner().map(move |request| this.answer(&request?, &caller));
        Ok(Response::new(answers.boxed()))
    }

    async fn fetch_client_status(
        &self,
        request: Request<ClientStatusRequest>,
    ) -> Result<Response<ClientStatusResponse>, Status> {
        self.answer(request.get_ref(), &Principal::of(request.extensions())).map(Response::new)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn clients_are_matched_by_their_node_and_nothing_else() {
        let matcher = |pattern| NodeMatcher {
            node_id: Some(StringMatcher { match_pattern: Some(pattern), ignore_case: false }),
            node_metadatas: Vec::new(),
        };
        let prefix = matcher(MatchPattern::Prefix("checkout-".to_owned()));
        let wanted = Wanted::of(&prefix).unwrap();
        assert!(wanted.has("checkout-7d9f") && !wanted.has("cart-1"));
        assert!(Wanted::of(&NodeMatcher::default()).unwrap().has("anybody"));
        let mut blind = matcher(MatchPattern::Exact("a".to_owned()));
        blind.node_id.as_mut().unwrap().ignore_case = true;
        assert!(Wanted::of(&blind).is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn a_private_key_is_never_shown() {
        let name: Arc<str> = "shop/edge-cert".into();
        let shown = |kind| {
            let accepted = Some(Encoded::new(kind, name.clone(), b"key"));
            let (state, refused) = (SyncState::Synced, accepted.clone());
            let holding = Holding { name: name.clone(), state, accepted, accepted_at: None, refused, absent: false };
            let shown = resource(kind, &holding, None, true, &Moment::now());
            (shown.xds_config.is_some(), shown.error_state.unwrap().failed_configuration.is_some())
        };
        assert_eq!(shown(Kind::Rds), (true, true));
        assert_eq!(shown(Kind::Sds), (false, false));
    }
}
