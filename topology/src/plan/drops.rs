//! Drops the calls that would overload the last localities that a client can reach.
//!
//! A share for the unreachable locality would not shed them, because clients skip a locality to which they cannot connect.

use super::Plan;
use super::target::exact_weight;
use crate::feedback::Limit;
use crate::names::Locality;

/// A smaller fraction is rounding error.
const LEAST: f64 = 0.005;

impl Plan {
    /// The fraction (0 to 1) of the client's calls that it drops. The shares add up to the rest.
    #[must_use]
    pub fn dropped(&self) -> f64 {
        let sent: f64 = self.priorities.iter().take(1).flatten().map(|it| it.share).sum();
        if sent > 0.0 && sent < 1.0 - LEAST { 1.0 - sent } else { 0.0 }
    }

    /// Lowers each share to its [`Limit::Overloaded`], where the solver had to exceed that.
    pub(super) fn drop_excess(mut self, limit: impl Fn(&Locality) -> Option<Limit>) -> Self {
        let Some(first) = self.priorities.first_mut() else { return self };
        let most = |locality: &Locality| match limit(locality) {
            Some(Limit::Overloaded { share, .. }) => share.max(LEAST),
            _ => 1.0,
        };
        if first.iter().map(|it| (it.share - most(&it.locality)).max(0.0)).sum::<f64>() > LEAST {
            for place in first {
                place.share = place.share.min(most(&place.locality));
                place.weight = exact_weight(place.share);
            }
        }
        self
    }
}
