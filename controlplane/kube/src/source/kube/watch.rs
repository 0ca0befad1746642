//! Merges one watch per kind into a single stream of updates. A broken watch is resumed from its last resource version.
//! If that has expired (410 Gone), the kind is listed again, page by page.

use std::fmt::Debug;
use std::pin::Pin;

use futures::stream::{BoxStream, SelectAll};
use futures::{Stream, StreamExt};
use k8s_openapi::api::core::v1::{Node, Pod, Secret, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::api::DynamicObject;
use kube::core::PartialObjectMeta;
use kube::runtime::WatchStreamExt;
use kube::runtime::watcher::{self, Event, watcher};
use kube::{Api, Resource, ResourceExt};
use portolan_core::gateway::objects::TLS_SECRET;
use rand::RngExt;
use rand::rngs::StdRng;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;

use super::KubeConfig;
use super::gateways::{self, Seen};
use super::project::{self, Projected};
use super::state::{Failure, Name, Object, Update};
use crate::kube::api::Causes;
use crate::kube::api::NOT_IMPORTED;
use crate::kube::api::backoff::WatchBackoff;
use crate::kube::api::client::{RENEW_SECONDS, on_response};
use crate::kube::api::kind::Kind;

/// The page size of a listing. It bounds how many full objects of a kind are in memory at once.
const PAGE: u32 = 500;

/// The merged updates of all watches.
pub(super) type Updates = SelectAll<Pin<Box<dyn Stream<Item = Update> + Send>>>;

/// Starts every watch that `config` enables.
pub(super) fn all(config: &KubeConfig, mut rng: StdRng) -> Updates {
    // A resumed watch yields no event until an object changes, so successful responses are reported separately.
    let (answers, answered) = mpsc::unbounded_channel();
    let client = |kind| {
        let answers = answers.clone();
        // The receiver is gone only at shutdown.
        on_response(&config.client, move || drop(answers.send(Update::Answered(kind))))
    };
    let settings = || watcher::Config::default().page_size(PAGE).timeout(RENEW_SECONDS);
    let mut retry = || WatchBackoff::new(Some(rng.random()));
    // Exclude the objects that are derived from ServiceImports, and those of the network gateway. If its forward proxy
    // were exported, other networks could call unexported services through it.
    let own = || settings().labels(&format!("{NOT_IMPORTED},app.kubernetes.io/name!=portolan-gateway"));
    let services = watcher(Api::<Service>::all(client(Kind::Service)), own()).backoff(retry());
    let slices = watcher(Api::<EndpointSlice>::all(client(Kind::EndpointSlice)), own()).backoff(retry());
    // Only the metadata of Nodes and Pods is used, so only that is requested.
    let nodes = watcher(Api::<PartialObjectMeta<Node>>::all(client(Kind::Node)), settings()).backoff(retry());
    let mut updates: Updates = SelectAll::new();
    updates.push(UnboundedReceiverStream::new(answered).boxed());
    updates.push(projected(Kind::Service, services, project::service, Update::Service));
    let pods = config.pods;
    updates.push(projected(Kind::EndpointSlice, slices, move |slice| project::slice(slice, pods), Update::Slice));
    updates.push(projected(
        Kind::Node,
        nodes,
        |node: PartialObjectMeta<Node>| project::node(&node.metadata),
        Update::Node,
    ));
    if config.pods {
        let pods = watcher(Api::<PartialObjectMeta<Pod>>::all(client(Kind::Pod)), settings()).backoff(retry());
        updates.push(projected(
            Kind::Pod,
            pods,
            |pod: PartialObjectMeta<Pod>| project::pod(&pod.metadata),
            Update::Pod,
        ));
    }
    let mut of = |kind| {
        let api: Api<DynamicObject> = Api::all_with(client(kind), &kind.api_resource());
        // A ConfigMap may hold 1 MiB.
        let page = if kind == Kind::ConfigMap { PAGE / 10 } else { PAGE };
        (kind, watcher(api, settings().page_size(page)).backoff(retry()))
    };
    let imports = of(Kind::ServiceImport);
    let (http, grpc) = (of(Kind::HttpRoute), of(Kind::GrpcRoute));
    updates.push(gateway(imports, gateways::import, Seen::Import));
    if config.gateways {
        updates.extend([
            gateway(http, gateways::spec, Seen::HttpRoute),
            gateway(grpc, gateways::spec, Seen::GrpcRoute),
            gateway(of(Kind::GatewayClass), gateways::class, Seen::Class),
            gateway(of(Kind::Gateway), gateways::gateway, Seen::Gateway),
            gateway(of(Kind::ReferenceGrant), gateways::spec, Seen::Grant),
            gateway(of(Kind::ConfigMap), gateways::ca_bundle, Seen::CaBundle),
            gateway(of(Kind::Namespace), gateways::namespace, Seen::Namespace),
            gateway(of(Kind::BackendTlsPolicy), gateways::backend_tls, Seen::BackendTls),
            gateway(of(Kind::BackendTlsPolicyAlpha), gateways::backend_tls, Seen::BackendTlsAlpha),
        ]);
        // Request only TLS Secrets.
        let of_tls = settings().fields(&format!("type={TLS_SECRET}"));
        let secrets = watcher(Api::<Secret>::all(client(Kind::Secret)), of_tls).backoff(retry());
        updates.push(gateway((Kind::Secret, secrets), gateways::secret, Seen::Secret));
    } else {
        updates.push(gateway(http, gateways::route_of_service, Seen::HttpRoute));
        updates.push(gateway(grpc, gateways::route_of_service, Seen::GrpcRoute));
    }
    updates
}

fn gateway<K, P>(
    (kind, events): (Kind, impl Stream<Item = watcher::Result<Event<K>>> + Send + 'static),
    project: fn(K) -> Projected<P>,
    seen: fn(Event<Object<P>>) -> Seen,
) -> BoxStream<'static, Update>
where
    K: Resource + Send + Debug + 'static,
    P: 'static,
{
    projected(kind, events, project, move |event| Update::Gateways(seen(event)))
}

fn projected<K, P>(
    kind: Kind,
    events: impl Stream<Item = watcher::Result<Event<K>>> + Send + 'static,
    project: impl Fn(K) -> Projected<P> + Send + 'static,
    update: impl Fn(Event<Object<P>>) -> Update + Send + 'static,
) -> BoxStream<'static, Update>
where
    K: Resource + Send + Debug + 'static,
    P: 'static,
{
    let object = move |object: K| {
        let name = Name { namespace: object.namespace().unwrap_or_default().into(), name: object.name_any().into() };
        let uid = object.uid().map(String::into_boxed_str);
        Object { name, uid, projected: project(object) }
    };
    let event = move |event: Event<K>| match event {
        Event::Apply(changed) => Event::Apply(object(changed)),
        Event::Delete(gone) => Event::Delete(object(gone)),
        Event::InitApply(listed) => Event::InitApply(object(listed)),
        Event::Init => Event::Init,
        Event::InitDone => Event::InitDone,
    };
    events
        .filter_map(move |result| {
            let update = match result {
                Ok(seen) => Some(update(event(seen))),
                Err(error) => failure(kind, &error).map(|failure| Update::Failed(kind, failure)),
            };
            std::future::ready(update)
        })
        .boxed()
}

/// Classifies a watch error. Returns `None` for 410 Gone, because a new listing follows.
fn failure(kind: Kind, error: &watcher::Error) -> Option<Failure> {
    let status = match error {
        watcher::Error::InitialListFailed(kube::Error::Api(status))
        | watcher::Error::WatchStartFailed(kube::Error::Api(status))
        | watcher::Error::WatchFailed(kube::Error::Api(status)) => Some(status),
        watcher::Error::WatchError(status) => Some(status),
        _ => None,
    };
    match status {
        Some(status) if status.code == 410 => None,
        Some(status) if status.code == 404 && kind.is_installed_apart() => Some(Failure::Missing),
        Some(status) if status.is_forbidden() => Some(Failure::Forbidden(status.message.clone())),
        Some(status) => Some(Failure::Refused(format!("{} {}", status.code, status.message))),
        None => Some(Failure::Unreachable(Causes(error).to_string())),
    }
}
