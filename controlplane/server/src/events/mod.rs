//! A bounded history of traffic shifts and of the changes that explain them, for `portolan events`.
//!
//! [`recorder`] follows the pipeline and is idle while nothing changes. [`cause`] explains one change of a plan, [`shifts`]
//! and [`bursts`] merge related changes into one event, [`history`] bounds and queries the events, and [`store`] saves them.

mod bursts;
mod cause;
mod changes;
mod history;
pub mod model;
mod recorder;
mod shifts;
mod store;
#[cfg(test)]
mod tests;

pub(crate) use self::history::{Filter, History};
pub(crate) use self::recorder::{Inputs, start};
