//! The catalog's released types, which hold only the policy fields of 0.1.0, and their conversion to the [`model`].

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::task::Waker;

use jiff::Timestamp;
use portolan_federation::disk::Disk;
use portolan_federation::model::Remote;
use portolan_federation::net::Net;
use portolan_federation::remote_state;
use portolan_topology::changes::Selection;
use portolan_topology::names::{ClusterName, ServiceId};
use portolan_topology::plan::Plan;
use portolan_topology::policy::{EffectivePolicy, PolicySet};
use portolan_topology::service::LocalServices;
use portolan_topology::topology::Topology;
use portolan_topology::view::ServiceView;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::served::{Served, ServedService};
use super::slot::{Publisher, Subscriber};
use super::{Demand, LiveCatalog, PlanKey, model};
use crate::tasks::{Tasks, changed};

/// The catalog's inputs at one moment.
#[derive(Debug, Clone)]
pub struct Inputs {
    /// The local cluster.
    pub cluster: ClusterName,
    /// The topology in effect.
    pub topology: Arc<Topology>,
    /// The services discovered by the local source.
    pub local: Arc<LocalServices>,
    /// The state received from other clusters.
    pub remote: Arc<Remote>,
    /// The policy objects; `None` until they are loaded.
    pub policy: Option<Arc<PolicySet>>,
    /// The request rates of this cluster's clients.
    pub demand: Arc<Demand>,
    /// What the gateways' names resolve to, by `HOST:PORT`.
    pub gateways: Arc<BTreeMap<String, Vec<SocketAddr>>>,
}

/// Where the catalog's inputs come from.
#[derive(Debug, Clone)]
pub struct Streams {
    /// The topology in effect.
    pub topology: watch::Receiver<Arc<Topology>>,
    /// The services discovered by the local source.
    pub local: watch::Receiver<Arc<LocalServices>>,
    /// The state received from other clusters.
    pub remote: watch::Receiver<Arc<Remote>>,
    /// The policy objects; `None` until they are loaded.
    pub policy: watch::Receiver<Option<Arc<PolicySet>>>,
    /// The request rates of this cluster's clients.
    pub demand: watch::Receiver<Arc<Demand>>,
}

impl Inputs {
    /// The inputs in the model, with only `service` in the remote state.
    fn without_policy(&self, service: &ServiceId) -> model::Inputs {
        let Self { cluster, topology, local, remote, demand, gateways, .. } = self.clone();
        model::Inputs {
            cluster,
            topology: Arc::new(topology.into()),
            local,
            remote: Arc::new(remote_state::Remote::from_released(&remote, &Selection::from_iter([service.clone()]))),
            policy: None,
            demand,
            gateways,
            networks: Arc::default(),
        }
    }
}

/// The target plan, without ramps, for clients in any cluster under `policy`, and the view that it is computed from.
/// Both use the state known to this control plane.
#[must_use]
pub fn intended(inputs: &Inputs, key: &PlanKey, policy: &EffectivePolicy) -> (Plan, ServiceView) {
    model::intended(&inputs.without_policy(&key.service), key, &policy.clone().into())
}

/// The name of `key`'s port in the nearest cluster that has it: the local cluster first, then the others by name.
pub fn port_name<'a>(inputs: &'a Inputs, key: &PlanKey) -> Option<&'a str> {
    let name = model::port_name(&inputs.without_policy(&key.service), key)?.to_owned();
    // The result must borrow from `inputs`, not from its copy.
    let local = inputs.local.services.get(&key.service).map(|service| &service.ports);
    let remote = inputs.remote.clusters.values().filter_map(|cluster| Some(&cluster.services.get(&key.service)?.ports));
    local.into_iter().chain(remote).flatten().filter_map(|port| port.name.as_deref()).find(|it| *it == name)
}

impl Streams {
    /// The streams in the model, and a future that forwards later changes.
    fn into_model(self) -> (model::Streams, impl Future<Output = ()>) {
        let Self { topology, local, remote, policy, demand } = self;
        let (policy, forward_policy) = converted(policy, |set| set.as_ref().map(|set| Arc::new(set.to_model())));
        let (remote, forward_remote) =
            converted(remote, |remote| Arc::new(remote_state::Remote::from_released(remote, &Selection::all())));
        let forward = async {
            tokio::join!(forward_policy, forward_remote);
        };
        (model::Streams { topology, full_topology: None, local, remote, policy, demand }, forward)
    }
}

/// A stream of converted values, and a future that feeds it and never returns.
fn converted<R, M>(
    mut released: watch::Receiver<R>,
    convert: impl Fn(&R) -> M,
) -> (watch::Receiver<M>, impl Future<Output = ()>) {
    let (sender, mut receiver) = watch::channel(convert(&released.borrow_and_update()));
    // The catalog may have been created from an earlier value.
    receiver.mark_changed();
    let forward = async move {
        while released.changed().await.is_ok() {
            let value = convert(&released.borrow_and_update());
            sender.send_replace(value);
        }
        std::future::pending().await
    };
    (receiver, forward)
}

impl LiveCatalog {
    /// Creates a catalog from the streams' current values, and restores plans and local services from `disk`. `wall`
    /// reads the wall clock. The catalog follows its inputs and timers only while [`LiveCatalog::run`] is running.
    pub fn new(
        cluster: ClusterName,
        streams: &Streams,
        disk: Arc<dyn Disk>,
        wall: impl Fn() -> Timestamp + Send + Sync + 'static,
    ) -> Arc<Self> {
        Self::open(cluster, &streams.clone().into_model().0, disk, wall)
    }

    /// Updates the answers whenever an input changes, until `shutdown`. Plans are on disk when it returns.
    pub async fn run(self: Arc<Self>, streams: Streams, net: Arc<dyn Net>, shutdown: CancellationToken) {
        let (streams, forward) = streams.into_model();
        let (local, remote) = (streams.local.clone().into(), streams.remote.clone().into());
        tokio::select! {
            biased;
            () = forward => {}
            () = self.follow(streams, local, remote, net, shutdown) => {}
        }
    }

    /// The snapshots that answers are made from.
    #[must_use]
    pub fn inputs(&self) -> Inputs {
        let model::Inputs { cluster, topology, local, remote, policy, demand, gateways, .. } = self.snapshot();
        Inputs {
            cluster,
            topology: topology.base.clone(),
            local,
            remote: Arc::new(remote.released()),
            policy: policy.map(|set| Arc::new(set.released())),
            demand,
            gateways,
        }
    }
}

impl ServedService {
    /// The service in the model.
    #[doc(hidden)]
    #[must_use]
    pub fn to_model(&self) -> model::ServedService {
        let Self { port, plan, endpoints, policy } = self.clone();
        model::ServedService {
            port,
            plan: plan.into(),
            dropped: 0.0,
            endpoints: Arc::new(endpoints.into_iter().map(|(locality, list)| (locality, list.into())).collect()),
            policy: Arc::new(Arc::unwrap_or_clone(policy).into()),
            warming: [].into(),
            limited: [].into(),
        }
    }
}

impl Served {
    /// The answer in the model.
    #[doc(hidden)]
    #[must_use]
    pub fn to_model(&self) -> model::Served {
        match self {
            Self::NotYet => model::Served::NotYet,
            Self::Absent => model::Served::Absent,
            Self::Present(service) => model::Served::Present(Arc::new(service.to_model())),
        }
    }
}

impl model::Served {
    fn released(&self) -> Served {
        match self {
            Self::NotYet => Served::NotYet,
            Self::Absent => Served::Absent,
            Self::Present(service) => {
                let model::ServedService { port, plan, endpoints, policy, .. } = (**service).clone();
                Served::Present(Arc::new(ServedService {
                    port,
                    plan: plan.to_plan(),
                    endpoints: endpoints
                        .iter()
                        .map(|(locality, it)| (locality.clone(), Arc::new(it.to_vec())))
                        .collect(),
                    policy: Arc::new(policy.base.clone()),
                }))
            }
        }
    }
}

/// A subscription to a query, at Portolan's catalog or at one that a program implements.
#[derive(Debug, Clone)]
pub enum Answers {
    /// From [`LiveCatalog`].
    Model(Subscriber),
    /// From any other catalog.
    Released(watch::Receiver<Served>),
    /// From any other catalog, through the task that [`Answers::waking`] starts.
    Forwarded(Subscriber, Arc<AbortOnDropHandle<()>>),
}

impl Answers {
    /// The latest answer, which is then marked as seen.
    pub fn latest(&mut self) -> model::Served {
        match self {
            Self::Model(subscriber) | Self::Forwarded(subscriber, _) => subscriber.latest(),
            Self::Released(receiver) => receiver.borrow_and_update().to_model(),
        }
    }

    /// Waits for the next answer. If the catalog dropped the sender, this never completes and the last answer stays.
    pub async fn changed(&mut self) {
        match self {
            Self::Model(subscriber) | Self::Forwarded(subscriber, _) => drop(subscriber.next().await),
            Self::Released(receiver) => changed(receiver).await,
        }
    }

    /// Makes every later answer wake `waker`, until this is dropped.
    #[must_use]
    pub fn waking(mut self, waker: &Waker) -> Self {
        let publisher = match &mut self {
            Self::Model(subscriber) | Self::Forwarded(subscriber, _) => {
                subscriber.wake_on_change(waker);
                return self;
            }
            Self::Released(_) => Publisher::new(self.latest()),
        };
        let mut subscriber = publisher.subscribe();
        subscriber.wake_on_change(waker);
        let forward = async move {
            loop {
                self.changed().await;
                publisher.publish(self.latest());
            }
        };
        Self::Forwarded(subscriber, Arc::new(Tasks::current().spawn_finite("catalog watch", forward)))
    }
}

/// The answer to one query, with a copy in the released type once a subscriber has asked for that.
pub(super) struct Slot {
    pub(super) publisher: Publisher,
    released: Option<watch::Sender<Served>>,
    /// Whether it has had a subscriber since the last sweep.
    pub(super) was_subscribed: bool,
    /// Keeps it without one.
    pub(super) hold: Weak<()>,
}

impl Slot {
    pub(super) fn new(served: model::Served) -> Self {
        Self { publisher: Publisher::new(served), released: None, was_subscribed: false, hold: Weak::new() }
    }

    pub(super) fn is_watched(&self) -> bool {
        self.is_subscribed() || self.hold.strong_count() > 0
    }

    pub(super) fn is_subscribed(&self) -> bool {
        self.publisher.has_subscribers() || self.released.as_ref().is_some_and(|it| it.receiver_count() > 0)
    }

    pub(super) fn publish(&self, served: model::Served) {
        if self.publisher.publish(served)
            && let Some(released) = &self.released
        {
            let served = self.publisher.current().released();
            released.send_if_modified(|current| std::mem::replace(current, served) != *current);
        }
    }

    pub(super) fn subscribe_released(&mut self) -> watch::Receiver<Served> {
        self.released.get_or_insert_with(|| watch::Sender::new(self.publisher.current().released())).subscribe()
    }
}
