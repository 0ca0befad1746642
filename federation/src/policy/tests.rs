//! Whole Raft groups in one process, in simulated time.

mod catch_up;
mod compaction;
mod crashes;
mod damaged;
mod extensions;
mod harness;
mod lifecycle;
mod lost_state;
mod quorum;
mod recovery;
mod rights;
mod slow_link;
mod store;
mod voter_changes;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use jiff::Timestamp;
use parking_lot::Mutex;
use portolan_topology::names::{ClusterName, NetworkName, RegionName};
use portolan_topology::policy::{Drain, DrainSpec, PolicyObject, Scope};
use portolan_topology::topology::{Cluster, ControlPlane, DEFAULT_PEER_PORT, Extension, Region, Topology};
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use self::harness::*;
use self::store::CrashStore;
use super::message::{Frame, Refusal, Reply, Request};
use super::*;
use crate::disk::{Disk, Store};
use crate::model::Role;
