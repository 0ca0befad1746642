//! Memory budgets. Whatever is kept for a client is charged to it, across all its streams and connections.
//!
//! A client is an IP address together with the identity in its certificate. The first [`ALLOWANCE`] bytes of each
//! connection are not counted, so any number of ordinary clients can share an address.

use std::collections::HashMap;
use std::num::NonZeroU32;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::{Extensions, Status};

use super::principal::Principal;

const ALLOWANCE: usize = 64 << 10;
const LOG_EVERY: Duration = Duration::from_secs(60);

/// The budgets of all clients of one server.
#[derive(Debug)]
pub(crate) struct Budgets {
    limit: usize,
    clients: Mutex<HashMap<String, Weak<Budget>>>,
    last_refusal: LastRefusal,
}

/// When and why any client was last refused. It outlives that client's budget.
type LastRefusal = Arc<Mutex<Option<(Instant, String)>>>;

#[derive(Debug)]
struct Budget {
    client: String,
    limit: usize,
    used: AtomicUsize,
    logged: Mutex<Option<Instant>>,
    last_refusal: LastRefusal,
}

/// One connection's use of its client's budget. The default has no limit.
#[derive(Debug, Clone, Default)]
pub(crate) struct Account(Option<Arc<(AtomicUsize, Arc<Budget>)>>);

/// Bytes that count against an account until this is dropped.
#[derive(Debug, Default)]
pub(crate) struct Charge {
    account: Account,
    bytes: usize,
}

impl Budgets {
    pub(crate) fn new(mebibytes: NonZeroU32) -> Self {
        let limit = (mebibytes.get() as usize).saturating_mul(1 << 20);
        Self { limit, clients: Mutex::default(), last_refusal: Arc::default() }
    }

    pub(crate) fn last_refusal(&self) -> Option<(Instant, String)> {
        self.last_refusal.lock().clone()
    }

    /// The account of a new connection.
    pub(crate) fn account(&self, principal: &Principal) -> Account {
        let address = principal.address.map_or_else(|| "without an address".to_owned(), |it| it.ip().to_string());
        let client = principal.identity.as_ref().map_or(address.clone(), |identity| format!("{identity} at {address}"));
        let mut clients = self.clients.lock();
        if clients.len() == clients.capacity() {
            clients.retain(|_, budget| budget.strong_count() > 0);
            let live = clients.len();
            clients.reserve(live);
        }
        let entry = clients.entry(client.clone()).or_default();
        let new = || Budget {
            client,
            limit: self.limit,
            used: AtomicUsize::new(0),
            logged: Mutex::new(None),
            last_refusal: self.last_refusal.clone(),
        };
        let budget = entry.upgrade().unwrap_or_else(|| Arc::new(new()));
        *entry = Arc::downgrade(&budget);
        Account(Some(Arc::new((AtomicUsize::new(0), budget))))
    }
}

impl Account {
    pub(crate) fn of(extensions: &Extensions) -> Self {
        extensions.get::<Self>().cloned().unwrap_or_default()
    }

    /// Charges `bytes` even if that exceeds the budget.
    pub(crate) fn charge(&self, bytes: usize) -> Charge {
        let mut charge = Charge { account: self.clone(), bytes: 0 };
        charge.resize(bytes);
        charge
    }

    /// Charges `bytes` for optional data, only if half of the client's budget stays free.
    pub(crate) fn charge_spare(&self, bytes: usize) -> Option<Charge> {
        let mut charge = self.charge(0);
        let exhausted = charge.resize(bytes).is_some_and(|budget| budget.used.load(Relaxed) > budget.limit / 2);
        (!exhausted).then_some(charge)
    }
}

impl Charge {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn account(&self) -> &Account {
        &self.account
    }

    /// Changes the amount. If it grows beyond the budget, it stays as it was, and the caller must end its stream.
    pub(crate) fn set(&mut self, bytes: usize) -> Result<(), Status> {
        let before = self.bytes;
        let Some(budget) = self.resize(bytes).filter(|budget| budget.used.load(Relaxed) > budget.limit) else {
            return Ok(());
        };
        let refusal = budget.refusal();
        self.resize(before);
        Err(refusal)
    }

    /// Returns the budget if more of it is used than before.
    fn resize(&mut self, bytes: usize) -> Option<&Budget> {
        let old = std::mem::replace(&mut self.bytes, bytes);
        let (used, budget) = &**self.account.0.as_ref().filter(|_| old != bytes)?;
        // Wrapping arithmetic makes one addition serve for both directions.
        let change = bytes.wrapping_sub(old);
        let before = used.fetch_add(change, Relaxed);
        let [before, after] = [before, before.wrapping_add(change)].map(|used| used.saturating_sub(ALLOWANCE));
        budget.used.fetch_add(after.wrapping_sub(before), Relaxed);
        (after > before).then_some(budget)
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.resize(0);
    }
}

impl Budget {
    fn refusal(&self) -> Status {
        let (client, limit) = (&self.client, self.limit >> 20);
        let why = format!("client {client} exceeds its memory budget of {limit} MiB");
        let message = format!("{why}: use fewer streams and resource names, or raise --xds-client-memory");
        *self.last_refusal.lock() = Some((Instant::now(), why));
        let mut logged = self.logged.lock();
        if logged.is_none_or(|at| at.elapsed() >= LOG_EVERY) {
            *logged = Some(Instant::now());
            tracing::warn!("refusing an xDS stream: {message}");
        }
        Status::resource_exhausted(message)
    }
}
