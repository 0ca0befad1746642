//! The I/O side of the election: reads and writes the Lease, and publishes its status.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::coordination::v1 as api;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use kube::api::PostParams;
use kube::{Api, Client};
use portolan_core::tasks;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout_at};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::candidate::{Act, Candidate, Record};
use super::{Claim, Standing};
use crate::kube::api::Causes;

/// The timeout for releasing the Lease at shutdown.
const FAREWELL: Duration = Duration::from_secs(2);

/// Competes for a Lease until dropped. If it is dropped without [`Lease::release`], the Lease is left to expire.
pub struct Lease {
    standing: watch::Receiver<Standing>,
    release: CancellationToken,
    task: AbortOnDropHandle<()>,
}

impl Lease {
    /// Starts competing for the Lease.
    #[must_use]
    pub fn start(client: Client, claim: Claim) -> Self {
        let (slot, standing) = watch::channel(Standing::default());
        let release = CancellationToken::new();
        let holder = Holder {
            api: Api::namespaced(client, &claim.namespace),
            candidate: Candidate::new(claim.identity.clone(), claim.timing),
            claim,
            slot,
            written: None,
        };
        let task = tasks::spawn("Lease election", holder.run(release.clone()));
        Self { standing, release, task }
    }

    /// Subscribes to the Lease's status.
    #[must_use]
    pub fn standing(&self) -> watch::Receiver<Standing> {
        self.standing.clone()
    }

    /// Releases the Lease if held, so that another replica need not wait for expiry. Stop holder-only work first.
    pub async fn release(self) {
        self.release.cancel();
        let _ = self.task.await;
    }
}

struct Holder {
    api: Api<api::Lease>,
    candidate: Candidate,
    claim: Claim,
    slot: watch::Sender<Standing>,
    /// The Lease object as this replica last wrote it.
    written: Option<api::Lease>,
}

impl Holder {
    async fn run(mut self, release: CancellationToken) {
        let mut next = Instant::now();
        loop {
            tokio::select! {
                () = release.cancelled() => break,
                // A Lease that was not renewed in time is lost, regardless of any request's outcome.
                () = lapse(self.candidate.until()) => {
                    self.candidate.released();
                    self.publish(|standing| standing.mine = false);
                }
                () = sleep_until(next) => {
                    let started = Instant::now();
                    next = started + self.claim.timing.interval;
                    // Time out early enough for another attempt, and no later than the end of this replica's hold.
                    let limit = started + self.claim.timing.renew_limit / 2;
                    let limit = self.candidate.until().map_or(limit, |until| until.min(limit));
                    let asked = timeout_at(limit, self.ask());
                    let error = match asked.await {
                        Ok(Ok(())) => None,
                        Ok(Err(error)) => Some(self.in_words(&error)),
                        Err(_) => Some(format!("{}: the API server did not respond", self.claim.name)),
                    };
                    self.report(error);
                }
            }
        }
        let _ = tokio::time::timeout(FAREWELL, self.give_up()).await;
    }

    /// Reads the Lease, and renews or acquires it if possible.
    async fn ask(&mut self) -> Result<(), kube::Error> {
        let found = self.api.get_opt(&self.claim.name).await?;
        let record = found.as_ref().map(Record::of);
        // Take the time after the response, so that the record's age is never overestimated.
        let now = Instant::now();
        let (transitions, taken) = match self.candidate.next(record.as_ref(), now) {
            Act::Wait => {
                let record = record.unwrap_or_default();
                self.publish(|standing| {
                    *standing =
                        Standing { mine: false, holder: record.holder, transitions: record.transitions, error: None };
                });
                return Ok(());
            }
            Act::Create => (0, None),
            Act::Take { transitions } => (transitions, found),
        };
        let lease = self.lease(transitions, taken.as_ref());
        let wrote = match taken {
            None => self.api.create(&PostParams::default(), &lease).await,
            Some(_) => self.api.replace(&self.claim.name, &PostParams::default(), &lease).await,
        };
        match wrote {
            Ok(lease) => {
                self.candidate.wrote(now);
                self.written = Some(lease);
                let mine = self.candidate.holds(Instant::now());
                let holder = Some(self.claim.identity.clone());
                self.publish(|standing| *standing = Standing { mine, holder, transitions, error: None });
                Ok(())
            }
            // Another replica wrote first. The next read shows the holder.
            Err(kube::Error::Api(status)) if status.code == 409 => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// The Lease with this replica as holder. Building on `before` keeps other fields and detects concurrent writes.
    fn lease(&self, transitions: u32, before: Option<&api::Lease>) -> api::Lease {
        let now = MicroTime(Timestamp::now());
        let mut lease = before.cloned().unwrap_or_else(|| api::Lease {
            metadata: ObjectMeta {
                name: Some(self.claim.name.clone()),
                namespace: Some(self.claim.namespace.clone()),
                ..ObjectMeta::default()
            },
            spec: None,
        });
        let spec = lease.spec.get_or_insert_default();
        if spec.holder_identity.as_deref() != Some(&self.claim.identity) {
            spec.acquire_time = Some(now.clone());
        }
        spec.holder_identity = Some(self.claim.identity.clone());
        spec.lease_duration_seconds = Some(i32::try_from(self.claim.timing.duration.as_secs()).unwrap_or(i32::MAX));
        spec.lease_transitions = Some(i32::try_from(transitions).unwrap_or(i32::MAX));
        spec.renew_time = Some(now);
        lease
    }

    async fn give_up(&mut self) {
        let held = self.candidate.holds(Instant::now());
        self.candidate.released();
        self.publish(|standing| standing.mine = false);
        let Some(mut lease) = self.written.take().filter(|_| held) else { return };
        if let Some(spec) = &mut lease.spec {
            spec.holder_identity = None;
            spec.lease_duration_seconds = Some(1);
        }
        if let Err(error) = self.api.replace(&self.claim.name, &PostParams::default(), &lease).await {
            tracing::info!(lease = self.claim.name, error = %Causes(&error), "cannot release the Lease; it will expire");
        }
    }

    fn report(&self, error: Option<String>) {
        let now = Instant::now();
        if let Some(error) = &error
            && self.slot.borrow().error.as_ref() != Some(error)
        {
            tracing::warn!(lease = self.claim.name, namespace = self.claim.namespace, %error, "cannot renew the Lease");
        }
        let mine = self.candidate.holds(now);
        self.publish(|standing| {
            standing.mine = mine;
            standing.error = error;
        });
    }

    fn publish(&self, change: impl FnOnce(&mut Standing)) {
        self.slot.send_if_modified(|standing| {
            let before = standing.clone();
            change(standing);
            if standing.mine != before.mine {
                let what = if standing.mine { "acquired" } else { "no longer held" };
                tracing::info!(lease = self.claim.name, holder = ?standing.holder, "Lease {what}");
            }
            *standing != before
        });
    }

    fn in_words(&self, error: &kube::Error) -> String {
        let Claim { namespace, name, .. } = &self.claim;
        match error {
            kube::Error::Api(status) if status.code == 403 => {
                format!(
                    "access to the Lease {namespace}/{name} is forbidden: grant get, create and update on leases ({})",
                    status.message
                )
            }
            other => format!("the Lease {namespace}/{name}: {}", Causes(other)),
        }
    }
}

async fn lapse(until: Option<Instant>) {
    match until {
        Some(until) => sleep_until(until).await,
        None => std::future::pending().await,
    }
}

impl Record {
    fn of(lease: &api::Lease) -> Self {
        let spec = lease.spec.clone().unwrap_or_default();
        let whole = |number: Option<i32>| u32::try_from(number.unwrap_or_default()).unwrap_or_default();
        Self {
            holder: spec.holder_identity.filter(|holder| !holder.is_empty()),
            duration: Duration::from_secs(whole(spec.lease_duration_seconds).into()),
            transitions: whole(spec.lease_transitions),
            renewed: spec.renew_time.map_or_else(String::new, |time| time.0.to_string()),
        }
    }
}
