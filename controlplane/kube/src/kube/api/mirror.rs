//! Mirrors a watched kind as an immutable snapshot. It is complete after the first listing, and keeps its last state
//! while the API server is unreachable.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use futures::StreamExt as _;
use kube::runtime::WatchStreamExt as _;
use kube::runtime::watcher::{self, watcher};
use kube::{Api, Client, ResourceExt as _};
use portolan_core::tasks;
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

use super::backoff::WatchBackoff;
use super::client::{RENEW_SECONDS, on_response};

/// An object's namespace (empty: none) and name.
pub(crate) type Name = (String, String);

/// An error message for each kind that RBAC forbids watching. Shared by a replica's mirrors.
#[derive(Debug, Clone)]
pub struct Forbidden(Arc<watch::Sender<BTreeMap<String, String>>>);

impl Default for Forbidden {
    fn default() -> Self {
        Self(Arc::new(watch::Sender::new(BTreeMap::new())))
    }
}

impl Forbidden {
    /// Subscribes to the messages, keyed by RBAC resource name.
    pub fn kinds(&self) -> watch::Receiver<BTreeMap<String, String>> {
        self.0.subscribe()
    }

    fn set(&self, kind: &str, why: Option<String>) {
        self.0.send_if_modified(|all| match why {
            Some(why) => all.insert(kind.to_owned(), why.clone()).as_ref() != Some(&why),
            None => all.remove(kind).is_some(),
        });
    }
}

/// One mirror's entry in [`Forbidden`]. Dropping it removes the entry.
struct Entry {
    kind: String,
    forbidden: Forbidden,
    /// Whether the last request failed, so that a persistent failure is logged only once.
    failing: AtomicBool,
}

impl Entry {
    fn new(kind: String, forbidden: Forbidden) -> Self {
        Self { kind, forbidden, failing: AtomicBool::new(false) }
    }

    /// Clears the failure after a successful request.
    fn answered(&self) {
        self.failing.store(false, Relaxed);
        self.set(None);
    }

    fn set(&self, status: Option<&kube::core::Status>) {
        let why = status
            .map(|status| format!("{} are forbidden: allow list and watch in RBAC ({})", self.kind, status.message));
        self.forbidden.set(&self.kind, why);
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.forbidden.set(&self.kind, None);
    }
}

/// The RBAC resource name for a URL path: `/apis/portolan.dev/v1alpha1/drains` is `drains.portolan.dev`.
fn kind_of(path: &str) -> String {
    let parts: Vec<&str> = path.split('/').collect();
    match parts.as_slice() {
        ["", "apis", group, _, .., plural] => format!("{plural}.{group}"),
        [.., plural] => (*plural).to_owned(),
        [] => path.to_owned(),
    }
}

/// A snapshot of a kind's objects.
#[derive(Debug)]
pub(crate) struct Mirrored<T> {
    /// Whether a listing has completed. Until then, an object that is absent here may still exist.
    pub(crate) synced: bool,
    /// Whether the kind has never been installed, and therefore has no objects.
    pub(crate) missing: bool,
    /// The projection of each object.
    pub(crate) objects: BTreeMap<Name, Arc<T>>,
}

impl<T> Default for Mirrored<T> {
    fn default() -> Self {
        Self { synced: false, missing: false, objects: BTreeMap::new() }
    }
}

impl<T> Clone for Mirrored<T> {
    fn clone(&self) -> Self {
        Self { objects: self.objects.clone(), ..*self }
    }
}

/// A running watch of one kind. Dropping it stops the watch.
#[derive(Debug)]
pub(crate) struct Mirror<T> {
    slot: watch::Receiver<Arc<Mirrored<T>>>,
    _task: AbortOnDropHandle<()>,
}

impl<T: Send + Sync + 'static> Mirror<T> {
    /// Starts watching a kind in all namespaces. `resource` is `()` for statically typed kinds. `project` extracts the
    /// needed fields to save memory, or returns `None` to skip the object. If RBAC forbids the watch, that is reported
    /// in `forbidden`.
    pub(crate) fn start<K>(
        client: &Client,
        resource: &K::DynamicType,
        config: watcher::Config,
        forbidden: &Forbidden,
        project: fn(K) -> Option<T>,
    ) -> Self
    where
        K: kube::Resource + Clone + DeserializeOwned + Debug + Send + 'static,
    {
        let (sender, slot) = watch::channel(Arc::default());
        let entry = Arc::new(Entry::new(kind_of(&K::url_path(resource, None)), forbidden.clone()));
        // A resumed watch yields no event until an object changes, so recovery is detected from the HTTP response.
        let client = on_response(client, {
            let entry = entry.clone();
            move || entry.answered()
        });
        let api = Api::all_with(client, resource);
        let task = tasks::spawn("Kubernetes watch", follow(api, config, project, sender, entry));
        Self { slot, _task: task }
    }

    /// The current snapshot.
    pub(crate) fn now(&mut self) -> Arc<Mirrored<T>> {
        self.slot.borrow_and_update().clone()
    }

    /// Waits for a new snapshot.
    pub(crate) async fn changed(&mut self) {
        if self.slot.changed().await.is_err() {
            std::future::pending().await
        }
    }
}

async fn follow<K, T>(
    api: Api<K>,
    config: watcher::Config,
    project: fn(K) -> Option<T>,
    slot: watch::Sender<Arc<Mirrored<T>>>,
    entry: Arc<Entry>,
) where
    K: kube::Resource + Clone + DeserializeOwned + Debug + Send + 'static,
{
    let mut events = watcher(api, config.timeout(RENEW_SECONDS)).backoff(WatchBackoff::new(None)).boxed();
    let mut listing: BTreeMap<Name, Arc<T>> = BTreeMap::new();
    while let Some(event) = events.next().await {
        match event {
            Ok(watcher::Event::Init) => {
                listing.clear();
                continue;
            }
            Ok(watcher::Event::InitApply(object)) => {
                put(&mut listing, object, project);
                continue;
            }
            // A listing is applied atomically.
            Ok(watcher::Event::InitDone) => {
                let objects = std::mem::take(&mut listing);
                slot.send_replace(Arc::new(Mirrored { synced: true, missing: false, objects }));
            }
            // `make_mut` copies only if a reader still holds the previous snapshot.
            Ok(watcher::Event::Apply(object)) => {
                slot.send_modify(|known| put(&mut Arc::make_mut(known).objects, object, project));
            }
            Ok(watcher::Event::Delete(object)) => {
                slot.send_modify(|known| drop(Arc::make_mut(known).objects.remove(&name_of(&object))));
            }
            Err(error) => {
                if let Some(status) = api_status(&error) {
                    entry.set(Some(status).filter(|status| status.is_forbidden()));
                }
                let failing = entry.failing.swap(true, Relaxed);
                match &error {
                    // The CRD may be installed later. If it was removed, the last snapshot is kept.
                    watcher::Error::InitialListFailed(kube::Error::Api(status)) if status.code == 404 => {
                        if !failing {
                            tracing::info!(
                                kind = entry.kind,
                                "resource type is not installed in the API server; retrying"
                            );
                        }
                        slot.send_if_modified(|known| {
                            let news = !known.synced && !known.missing;
                            if news {
                                Arc::make_mut(known).missing = true;
                            }
                            news
                        });
                    }
                    _ if failing => {}
                    error => {
                        tracing::warn!(kind = entry.kind, error = %super::Causes(error), "watch failed; keeping the last known state")
                    }
                }
            }
        }
    }
}

/// The API server's error status, if the error has one.
fn api_status(error: &watcher::Error) -> Option<&kube::core::Status> {
    match error {
        watcher::Error::InitialListFailed(kube::Error::Api(status))
        | watcher::Error::WatchStartFailed(kube::Error::Api(status))
        | watcher::Error::WatchFailed(kube::Error::Api(status)) => Some(status),
        watcher::Error::WatchError(status) => Some(status),
        _ => None,
    }
}

fn put<K: kube::Resource, T>(objects: &mut BTreeMap<Name, Arc<T>>, object: K, project: fn(K) -> Option<T>) {
    let name = name_of(&object);
    match project(object) {
        Some(projected) => objects.insert(name, Arc::new(projected)),
        None => objects.remove(&name),
    };
}

fn name_of<K: kube::Resource>(object: &K) -> Name {
    (object.namespace().unwrap_or_default(), object.name_any())
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;
    use std::time::Duration;

    use http::{Request, Response};
    use http_body_util::StreamBody;
    use hyper::body::{Bytes, Frame};
    use k8s_openapi::api::core::v1::Namespace;
    use kube::client::Body;
    use tonic::body::Body as Answer;

    use super::*;

    /// An API server that has no namespaces, and rejects the first watch as forbidden.
    async fn forgiving(request: Request<Body>, watches: Arc<AtomicUsize>) -> Result<Response<Answer>, kube::Error> {
        let status = |code: u16| Response::builder().status(code);
        let answer = if !request.uri().query().unwrap_or_default().contains("watch=true") {
            let none =
                r#"{"kind": "NamespaceList", "apiVersion": "v1", "metadata": {"resourceVersion": "1"}, "items": []}"#;
            status(200).body(Answer::new(none.to_owned()))
        } else if watches.fetch_add(1, Relaxed) == 0 {
            let no = r#"{"status": "Failure", "message": "no", "reason": "Forbidden", "code": 403}"#;
            status(403).body(Answer::new(no.to_owned()))
        } else {
            let silence = futures::stream::pending::<Result<Frame<Bytes>, std::io::Error>>();
            status(200).body(Answer::new(StreamBody::new(silence)))
        };
        answer.map_err(kube::Error::HttpError)
    }

    #[tokio::test(start_paused = true)]
    async fn a_kind_that_is_allowed_again_is_no_longer_reported_even_without_events() {
        let watches = Arc::new(AtomicUsize::new(0));
        let client = Client::new(tower::service_fn(move |request| forgiving(request, watches.clone())), "default");
        let forbidden = Forbidden::default();
        let mut kinds = forbidden.kinds();
        let _mirror = Mirror::start(&client, &(), watcher::Config::default(), &forbidden, |_: Namespace| Some(()));
        assert!(kinds.wait_for(|kinds| !kinds.is_empty()).await.unwrap().contains_key("namespaces"));
        let taken_back = kinds.wait_for(|kinds| kinds.is_empty());
        tokio::time::timeout(Duration::from_secs(600), taken_back).await.expect("it is taken back").unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_list_request_that_keeps_failing_is_retried_with_backoff() {
        let requests = Arc::new(AtomicUsize::new(0));
        let counter = requests.clone();
        let server = tower::service_fn(move |_: Request<Body>| {
            counter.fetch_add(1, Relaxed);
            let missing = r#"{"status": "Failure", "message": "not found", "reason": "NotFound", "code": 404}"#;
            std::future::ready(Response::builder().status(404).body(Answer::new(missing.to_owned())))
        });
        let (client, forbidden) = (Client::new(server, "default"), Forbidden::default());
        let _mirror = Mirror::start(&client, &(), watcher::Config::default(), &forbidden, |_: Namespace| Some(()));
        tokio::time::sleep(Duration::from_secs(60)).await;
        // Eight delays take 6 to 13 s in total, and each later one takes 5 to 10 s.
        let requests = requests.load(Relaxed);
        assert!((13..=19).contains(&requests), "{requests} requests in a minute");
    }

    #[test]
    fn a_kind_is_named_as_rbac_names_it() {
        assert_eq!(kind_of("/apis/portolan.dev/v1alpha1/drains"), "drains.portolan.dev");
        assert_eq!(kind_of("/api/v1/namespaces"), "namespaces");
    }

    #[test]
    fn a_dropped_mirror_withdraws_its_report() {
        let forbidden = Forbidden::default();
        let entry = Entry::new("drains.portolan.dev".into(), forbidden.clone());
        entry.set(Some(&kube::core::Status { message: "no".into(), ..kube::core::Status::default() }));
        let reported = forbidden.kinds().borrow()["drains.portolan.dev"].clone();
        assert_eq!(reported, "drains.portolan.dev are forbidden: allow list and watch in RBAC (no)");
        drop(entry);
        assert!(forbidden.kinds().borrow().is_empty());
    }
}
