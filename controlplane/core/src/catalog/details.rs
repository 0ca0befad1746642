//! What a source knows about the cluster's services besides their ports and endpoints.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use portolan_topology::names::ServiceId;

/// The details of the services that have any.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Details {
    /// Whether the source has been read completely.
    pub synced: bool,
    pub services: BTreeMap<ServiceId, Arc<ServiceDetails>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ServiceDetails {
    /// The settings of the Service that do not apply to xDS clients, as sentences.
    pub notes: Vec<String>,
    /// The endpoints that have a DNS name of their own, by hostname.
    pub hosts: Vec<(Box<str>, IpAddr)>,
}
