//! The record of a run: the client, backend, timing and result of each call.

use std::collections::HashSet;
use std::time::Duration;

use portolan_topology::names::{Locality, ServiceId};
use portolan_topology::policy::Scope;

/// An index into [`Record::clients`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ClientId(pub u16);

/// An index into [`Record::backends`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct BackendId(pub u16);

/// A client that calls one service from one locality.
#[derive(Debug, Clone, PartialEq)]
pub struct Client {
    /// The service that it calls.
    pub service: ServiceId,
    /// Its locality. The zone is always set.
    pub locality: Locality,
}

/// A backend.
#[derive(Debug, Clone, PartialEq)]
pub struct Backend {
    /// The name that it sends in its replies.
    pub name: String,
    /// The service that it is an endpoint of.
    pub service: ServiceId,
    /// Its locality. The zone is always set.
    pub locality: Locality,
    /// When the scenario permanently removed it by scaling down, if it did.
    pub removed: Option<Duration>,
}

/// One call as its caller saw it. All times are since the run's time 0.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Call {
    /// The client that made the call.
    pub client: ClientId,
    /// When it began.
    pub start: Duration,
    /// When its last attempt was sent; `start` unless it was retried.
    pub sent: Duration,
    /// When it ended.
    pub end: Duration,
    /// The backend of the last attempt; `None` if no backend was picked.
    pub backend: Option<BackendId>,
    /// The backend that `backend` called in turn, if its service calls another.
    pub callee: Option<BackendId>,
    /// Whether it succeeded.
    pub ok: bool,
}

/// An attempt of a call that was not its last.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct EarlierAttempt {
    /// The call's index in [`Record::calls`].
    pub call: usize,
    /// The backend that the attempt was sent to.
    pub backend: BackendId,
    /// When it was sent.
    pub start: Duration,
    /// When it ended.
    pub end: Duration,
}

/// A backend's death by SIGKILL.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Death {
    /// The killed backend.
    pub backend: BackendId,
    /// The time just before the signal was sent.
    pub killed: Duration,
    /// When the runner saw the process exit.
    pub gone: Duration,
}

/// Everything that the clients and the runner saw.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Record {
    /// The clients.
    pub clients: Vec<Client>,
    /// The backends.
    pub backends: Vec<Backend>,
    /// The calls, in the order in which they ended.
    pub calls: Vec<Call>,
    /// The attempts that preceded each call's last attempt.
    pub earlier: Vec<EarlierAttempt>,
    /// The backends that were killed.
    pub deaths: Vec<Death>,
}

/// A half-open time interval.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Window {
    /// The start, inclusive.
    pub from: Duration,
    /// The end, exclusive.
    pub until: Duration,
}

impl Window {
    /// From `from` until `until`.
    #[must_use]
    pub fn new(from: Duration, until: Duration) -> Self {
        Self { from, until }
    }

    /// Whether `moment` is in it.
    #[must_use]
    pub fn contains(&self, moment: Duration) -> bool {
        self.from <= moment && moment < self.until
    }

    /// How long it is; zero if it ends before it begins.
    #[must_use]
    pub fn length(&self) -> Duration {
        self.until.saturating_sub(self.from)
    }
}

/// A filter for the calls that a statistic covers.
#[derive(Debug, Clone, PartialEq)]
pub struct Selection {
    /// Only calls that started in this window.
    pub window: Window,
    /// Only calls by clients in this scope; `None`: all clients.
    pub clients_in: Option<Scope>,
    /// Only calls to this service; `None`: all services.
    pub service: Option<ServiceId>,
}

impl Selection {
    /// All calls of a window.
    #[must_use]
    pub fn all(window: Window) -> Self {
        Self { window, clients_in: None, service: None }
    }

    /// The calls of a window by clients in `scope`.
    #[must_use]
    pub fn by_clients_in(window: Window, scope: &Scope) -> Self {
        Self { window, clients_in: Some(scope.clone()), service: None }
    }
}

impl Record {
    /// A client by its id.
    #[must_use]
    pub fn client(&self, id: ClientId) -> &Client {
        &self.clients[usize::from(id.0)]
    }

    /// A backend by its id.
    #[must_use]
    pub fn backend(&self, id: BackendId) -> &Backend {
        &self.backends[usize::from(id.0)]
    }

    /// The calls that match `selection`.
    pub fn select<'a>(&'a self, selection: &'a Selection) -> impl Iterator<Item = &'a Call> {
        self.select_indexed(selection).map(|(_, call)| call)
    }

    fn select_indexed<'a>(&'a self, selection: &'a Selection) -> impl Iterator<Item = (usize, &'a Call)> {
        // Evaluates the filter once per client instead of once per call.
        let wanted: Vec<bool> = self
            .clients
            .iter()
            .map(|client| {
                selection.clients_in.as_ref().is_none_or(|scope| scope.contains(&client.locality))
                    && selection.service.as_ref().is_none_or(|service| *service == client.service)
            })
            .collect();
        self.calls
            .iter()
            .enumerate()
            .filter(move |(_, call)| wanted[usize::from(call.client.0)] && selection.window.contains(call.start))
    }

    /// The record with only the calls of the clients that `keep` accepts. IDs do not change.
    pub(crate) fn of_clients(&self, keep: impl Fn(ClientId) -> bool) -> Self {
        let kept: Vec<usize> = (0..self.calls.len()).filter(|call| keep(self.calls[*call].client)).collect();
        let renumbered = |attempt: &EarlierAttempt| {
            Some(EarlierAttempt { call: kept.binary_search(&attempt.call).ok()?, ..*attempt })
        };
        Self {
            clients: self.clients.clone(),
            backends: self.backends.clone(),
            calls: kept.iter().map(|call| self.calls[*call]).collect(),
            earlier: self.earlier.iter().filter_map(renumbered).collect(),
            deaths: self.deaths.clone(),
        }
    }

    /// How many of the selected calls failed.
    #[must_use]
    pub fn failed(&self, selection: &Selection) -> usize {
        self.select(selection).filter(|call| !call.ok).count()
    }

    /// How many of the selected calls had an attempt in flight to a killed backend at any time between its SIGKILL and
    /// its exit.
    #[must_use]
    pub fn in_flight_at_kill(&self, selection: &Selection) -> usize {
        let open = |backend: BackendId, from: Duration, until: Duration| {
            self.deaths.iter().any(|death| death.backend == backend && from <= death.gone && until >= death.killed)
        };
        let earlier: HashSet<usize> = self
            .earlier
            .iter()
            .filter(|attempt| open(attempt.backend, attempt.start, attempt.end))
            .map(|attempt| attempt.call)
            .collect();
        self.select_indexed(selection)
            .filter(|(index, call)| {
                call.backend.is_some_and(|backend| open(backend, call.sent, call.end)) || earlier.contains(index)
            })
            .count()
    }
}
