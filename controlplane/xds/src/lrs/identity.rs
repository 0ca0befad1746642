//! The identity behind a load report stream, and the bound on its part of a service's demand.

use std::collections::HashMap;
use std::sync::Arc;

use portolan_topology::estimate::Trust;
use portolan_topology::names::ServiceId;
use xxhash_rust::xxh3::xxh3_64;

use crate::xds_common::options::{ReportMode, XdsOptions};
use crate::xds_common::principal::Principal;

/// A SPIFFE ID, or the IP address of a client without one.
#[derive(Debug)]
pub(super) struct Identity {
    pub(super) name: Arc<str>,
    pub(super) hash: u64,
    namespace: Option<String>,
    trust: Trust,
}

impl Identity {
    pub(super) fn of(principal: &Principal, trust_domain: &str, options: &XdsOptions) -> Self {
        let name = match (&principal.identity, principal.address) {
            (Some(identity), _) => identity.to_string(),
            (None, address) => address.map(|address| address.ip().to_string()).unwrap_or_default(),
        };
        let listed = principal.identity.as_ref().is_some_and(|identity| options.trusted_reporters.contains(identity));
        let trust = match options.load_reports {
            ReportMode::Trusted => Trust::Unchecked,
            ReportMode::Bounded if listed => Trust::Trusted,
            ReportMode::Bounded => Trust::Bounded,
        };
        let namespace = principal.namespace(trust_domain).map(str::to_owned);
        Self { hash: xxh3_64(name.as_bytes()), name: name.into(), namespace, trust }
    }

    /// A namespace is trusted about its own services.
    pub(super) fn trust(&self, service: &ServiceId) -> Trust {
        let own = self.namespace.as_deref() == Some(service.namespace());
        if own && self.trust == Trust::Bounded { Trust::Trusted } else { self.trust }
    }
}

/// The request rates that identities report for one service, and whether each is bounded.
#[derive(Debug, Default)]
pub(super) struct Claims<'a>(HashMap<&'a str, (u128, bool)>);

impl<'a> Claims<'a> {
    pub(super) fn add(&mut self, identity: &'a str, bounded: bool, rate: u128) {
        self.0.entry(identity).or_insert((0, bounded)).0 += rate;
    }

    /// The identity that claims more than all others together, and the fraction of its rate that counts. One other
    /// identity is not enough to bound it, unless that one is trusted.
    pub(super) fn excessive(&self) -> Option<(&'a str, f64)> {
        let (identity, &(rate, bounded)) = self.0.iter().max_by_key(|(_, (rate, _))| *rate)?;
        let others = self.0.values().map(|(rate, _)| rate).sum::<u128>() - rate;
        let witnessed = self.0.len() > 2 || self.0.values().any(|(_, bounded)| !bounded);
        (bounded && witnessed && rate > others).then(|| (*identity, others as f64 / rate as f64))
    }
}
