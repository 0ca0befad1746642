//! Lets a replica ask the others for what is too large or too rarely needed to be shared all the time.
//!
//! A question and its answers are entries of shared state, so they end with their replicas' connection.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use portolan_core::catalog::LiveCatalog;
use portolan_core::catalog::model::MovingPlans;
use portolan_core::readiness::Readiness;
use portolan_core::tasks::changed;
use portolan_federation::exchange::{Exchange, Snapshot};
use portolan_federation::{Federation, clock};
use portolan_topology::names::{NodeName, ServiceId};
use portolan_xds::lrs::store::{Load, LoadKey, LoadSnapshot, LoadStore};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};

const QUESTIONS: &str = "questions";
const ANSWERS: &str = "answers";
/// How long a request waits for answers. A replica before 0.1.3 gives none.
const PATIENCE: Duration = Duration::from_secs(2);
/// How often it is checked whether a replica has connected.
const CHECK_EVERY: Duration = Duration::from_millis(250);

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Question {
    /// The load reports of a service.
    Loads(ServiceId),
    /// The plans that change with time, if the replica has been running for longer than this.
    MovingPlans(Duration),
}

pub(crate) struct Questions {
    node: NodeName,
    federation: Arc<Federation>,
    catalog: Arc<LiveCatalog>,
    loads: Arc<LoadStore>,
    started: Instant,
    /// It starts at the time of day, so that no answer from before a restart fits.
    next: AtomicU64,
}

/// Withdraws a question when it is dropped.
struct Asked<'a>(&'a Exchange, String);

impl Drop for Asked<'_> {
    fn drop(&mut self) {
        self.0.share_edits(QUESTIONS, vec![(self.1.clone(), None)]);
    }
}

fn encode(value: &impl Serialize) -> Option<Bytes> {
    serde_json::to_vec(value).ok().map(Bytes::from)
}

impl Questions {
    pub(crate) fn new(
        node: NodeName,
        federation: Arc<Federation>,
        catalog: Arc<LiveCatalog>,
        loads: Arc<LoadStore>,
    ) -> Arc<Self> {
        let next = AtomicU64::new(clock::now().as_microsecond().cast_unsigned());
        Arc::new(Self { node, federation, catalog, loads, started: Instant::now(), next })
    }

    /// The calls of all replicas' clients to `service`, and the replicas that did not answer.
    pub(crate) async fn loads(&self, service: &ServiceId) -> (LoadSnapshot, Vec<NodeName>) {
        let (answers, missing) = self.ask::<Vec<(LoadKey, Load)>>(&Question::Loads(service.clone())).await;
        let mut sum = self.loads.snapshot_of(service);
        answers.into_iter().flat_map(|(_, loads)| loads).for_each(|(key, load)| sum.add(key, load));
        (sum, missing)
    }

    /// Whenever a replica connects that has been running for longer, continues its hold-downs and ramps.
    pub(crate) async fn adopt_plans(self: Arc<Self>, readiness: Readiness) {
        readiness.wait().await;
        let mut answered = BTreeSet::new();
        // A sole replica is restarted when others are added.
        while self.federation.nodes().len() > 1 {
            sleep(CHECK_EVERY).await;
            let connected = self.connected();
            answered.retain(|node| connected.contains(node));
            if answered != connected {
                let (answers, _) =
                    self.ask::<Option<MovingPlans>>(&Question::MovingPlans(self.started.elapsed())).await;
                for (node, plans) in answers {
                    plans.into_iter().for_each(|plans| self.catalog.adopt(plans));
                    answered.insert(node);
                }
            }
        }
        std::future::pending().await
    }

    fn connected(&self) -> BTreeSet<NodeName> {
        self.federation.nodes().into_iter().filter(|it| it.reachable && !it.own).map(|it| it.name).collect()
    }

    /// The answers of the other replicas, and those that gave none.
    async fn ask<T: DeserializeOwned>(&self, question: &Question) -> (Vec<(NodeName, T)>, Vec<NodeName>) {
        let (exchange, connected) = (self.federation.exchange(), self.connected());
        let asked = Asked(exchange, format!("{}/{}", self.node, self.next.fetch_add(1, Ordering::Relaxed)));
        exchange.share_edits(QUESTIONS, vec![(asked.1.clone(), encode(question))]);
        let answer = |all: &Snapshot<NodeName>, node: &NodeName| all.get(node, ANSWERS)?.get(&asked.1).cloned();
        let mut shared = exchange.shared();
        let all_answer = shared.wait_for(|all| connected.iter().all(|node| answer(all, node).is_some()));
        drop(timeout(PATIENCE, all_answer).await);
        let (shared, mut answers, mut missing) = (shared.borrow().clone(), Vec::new(), Vec::new());
        for node in self.federation.nodes().into_iter().filter(|it| !it.own).map(|it| it.name) {
            match answer(&shared, &node).and_then(|payload| serde_json::from_slice(&payload).ok()) {
                Some(answer) => answers.push((node, answer)),
                None => missing.push(node),
            }
        }
        (answers, missing)
    }

    /// Answers the questions of the other replicas.
    pub(crate) async fn serve(self: Arc<Self>) {
        let exchange = self.federation.exchange();
        let (mut shared, mut seen) = (exchange.shared(), Arc::<Snapshot<NodeName>>::default());
        loop {
            let before = std::mem::replace(&mut seen, shared.borrow_and_update().clone());
            let answer = |(_, key, question): (_, &str, Option<&Bytes>)| {
                (key.to_owned(), question.and_then(|it| self.answer(serde_json::from_slice(it).ok()?)))
            };
            let answers = Vec::from_iter(seen.changes(&before, QUESTIONS).into_iter().map(answer));
            drop(before);
            if !answers.is_empty() {
                exchange.share_edits(ANSWERS, answers);
            }
            changed(&mut shared).await;
        }
    }

    fn answer(&self, question: Question) -> Option<Bytes> {
        match question {
            Question::Loads(service) => {
                let LoadSnapshot { loads, endpoints } = self.loads.snapshot_of(&service);
                encode(&Vec::from_iter(loads.into_iter().chain(endpoints)))
            }
            Question::MovingPlans(uptime) => {
                encode(&(self.started.elapsed() > uptime).then(|| self.catalog.moving_plans()))
            }
        }
    }
}
