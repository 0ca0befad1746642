//! Chooses the IP family of an import's address. A Pod is imported in one family, so an address in another gets no answer. Pure.

use std::collections::BTreeSet;

use portolan_core::catalog::exports::Properties;

/// What one cluster's export offers here.
pub(super) struct Offer<'a> {
    /// The families of its EndpointSlices.
    pub(super) listed: BTreeSet<&'static str>,
    pub(super) declared: Option<&'a Properties>,
}

impl Offer<'_> {
    /// The families in which it has endpoints, or else those in which it may get some. Empty if that is unknown.
    pub(super) fn families(&self) -> Vec<&str> {
        match self.declared {
            Some(declared) if self.listed.is_empty() => declared.ip_families.iter().map(String::as_str).collect(),
            _ => self.listed.iter().copied().collect(),
        }
    }
}

pub(super) fn of_address(address: &str) -> &'static str {
    if address.contains(':') { "IPv6" } else { "IPv4" }
}

/// The family for `offers`, which are oldest first. `None` leaves it to the API server. Another family means another address,
/// so the `current` one is kept unless it is known that no export can answer it.
pub(super) fn choose<'a>(offers: &'a [Offer<'_>], current: Option<&'a str>) -> Option<&'a str> {
    let all = || offers.iter().map(Offer::families);
    let kept = current.filter(|current| all().any(|families| families.is_empty() || families.contains(current)));
    kept.or_else(|| all().find(|families| families.len() == 1)?.pop())
}
