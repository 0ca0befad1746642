//! Statistics of a run: traffic shares, failures, failover time and failback ramp. Each is a pure function of the
//! [`Record`], so it can be tested on synthetic records.
//!
//! A call is attributed to its start time. Windows are half-open.

mod balance;
mod latency;
mod moved;
mod ramp;
mod record;
mod recovery;
mod shares;
mod utilization;

#[cfg(test)]
mod tests;

pub use balance::{Balance, balance};
pub(crate) use latency::p99_of_other_clients;
pub use latency::{p99, percentile};
pub use moved::{MOVED_PERCENT, WINDOW, moved};
pub use ramp::{Ramp, ramp};
pub use record::{Backend, BackendId, Call, Client, ClientId, Death, EarlierAttempt, Record, Selection, Window};
pub(crate) use recovery::recovery;
pub(crate) use shares::shares_by_locality;
pub use shares::{Shares, in_zone, shares_by_cluster, shares_by_region};
pub(crate) use utilization::{Arrival, Zones};
