//! A model client, as a script controls and reads it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::rc::Rc;

use super::script::{cluster_of, replica_of};
use crate::system::client::Client;
use crate::system::resources::Backend;

/// One configuration, by region.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Assignment {
    /// The weights in each priority.
    pub priorities: BTreeMap<u32, BTreeMap<String, u32>>,
    pub healthy: BTreeMap<String, BTreeSet<SocketAddr>>,
}

impl Assignment {
    fn of(backends: &[Backend]) -> Self {
        let mut read = Self::default();
        for group in backends.iter().flat_map(|backend| &backend.groups) {
            let region = format!("r{}", group.locality.region);
            *read.priorities.entry(group.priority).or_default().entry(region.clone()).or_default() +=
                group.weight as u32;
            read.healthy.entry(region).or_default().extend(&group.healthy);
        }
        read
    }
}

/// The share of calls that `assignment` sends to `region`.
pub fn share(assignment: &Assignment, region: &str) -> f64 {
    let Some(first) = assignment.priorities.get(&0) else { return 0.0 };
    f64::from(first.get(region).copied().unwrap_or(0)) / f64::from(first.values().sum::<u32>())
}

#[derive(Clone)]
pub struct Caller(pub Rc<Client>);

impl Caller {
    /// Every assignment so far, oldest first.
    pub fn received(&self) -> Vec<Assignment> {
        self.0.state.received.borrow().iter().map(|backends| Assignment::of(backends)).collect()
    }

    /// The one in use, which is empty at first.
    pub fn last(&self) -> Assignment {
        Assignment::of(&self.0.state.backends.borrow())
    }

    /// The fraction of its calls that go to `region` now.
    pub fn share(&self, region: &str) -> f64 {
        share(&self.last(), region)
    }

    /// The number of assignments so far.
    pub fn seen(&self) -> usize {
        self.0.state.received.borrow().len()
    }

    /// The share of `region` in assignment number `seen`, counted from 1, and in each later one.
    pub fn shares_since(&self, seen: usize, region: &str) -> Vec<f64> {
        self.received()[seen - 1..].iter().map(|assignment| share(assignment, region)).collect()
    }

    /// Makes this fraction of the caller's calls to `region` fail.
    pub fn fail(&self, region: &str, fraction: f64) {
        self.0.chance.borrow_mut().errors.insert(cluster_of(region), fraction);
    }

    pub fn set_rate(&self, per_second: u32) {
        self.0.rate.set(per_second);
    }

    pub fn set_streams(&self, count: usize) {
        self.0.state.wanted_streams.set(count);
    }

    /// Makes its next connection go to `replica`.
    pub fn move_to(&self, replica: &str) {
        self.0.state.pinned.set(Some(replica_of(replica)));
    }

    pub fn leave(&self) {
        self.0.leave.cancel();
    }
}
