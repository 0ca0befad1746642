//! The load balancing policies that a control plane can select, and their parameters.
//!
//! These are plain values. [`super::resources`] decodes them and the balancer implements them.

use std::sync::Arc;
use std::time::Duration;

/// The prefix of the policy name that selects least request with a fixed number of choices, such as `portolan.Choices2`.
/// The name is decoded as [`Balancing::Custom`].
pub const CHOICES: &str = "portolan.Choices";

/// A load balancing policy selected by the control plane. Each maps to a balancer strategy; variants without parameters
/// use that strategy's defaults.
#[derive(Debug, Clone, PartialEq)]
pub enum Balancing {
    /// Least request, the default. Also used when the control plane selects round robin.
    LeastRequest,
    /// Weighted round robin by server-reported utilization.
    WeightedRoundRobin(Weighting),
    /// Peak EWMA.
    PeakEwma,
    /// Ring hash with bounded load.
    RingHash(Ring),
    /// Maglev with bounded load.
    Maglev(Lookup),
    /// Prequal's hot-cold rule.
    HotCold,
    /// Least outstanding request cost.
    RequestCost,
    /// Affinity by the longest shared prompt prefix.
    PrefixAffinity,
    /// Sends all requests to the first usable endpoint.
    PickFirst {
        /// Whether each client shuffles the order of the assignment.
        shuffled: bool,
    },
    /// A strategy that the application may have registered under this name, or one named by [`CHOICES`].
    Custom(Arc<str>),
}

/// Weighted round robin parameters (gRFC A58).
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Weighting {
    /// How long a server must report load before its weight is used. The default is 10 s.
    pub blackout: Duration,
    /// How long after the last report a weight expires. The default is 180 s.
    pub expiry: Duration,
    /// How often weights are recomputed. The default is 1 s and the minimum 100 ms.
    pub update: Duration,
    /// The error utilization penalty. The default is 1. Never negative.
    pub error_penalty: f64,
}

impl Default for Weighting {
    /// Returns gRPC's defaults.
    fn default() -> Self {
        Self {
            blackout: Duration::from_secs(10),
            expiry: Duration::from_secs(180),
            update: Duration::from_secs(1),
            error_penalty: 1.0,
        }
    }
}

/// Ring hash parameters (gRFC A42).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ring {
    /// The minimum ring size. With the default, 0, an endpoint's number of entries is independent of other endpoints,
    /// so fewer keys move.
    pub least: u32,
    /// The maximum ring size, though each endpoint gets at least one entry. The default and upper limit is 8,388,608.
    /// Not less than `least`.
    pub most: u32,
    /// The limit on an endpoint's requests in flight, in percent of the mean. At least 100; the default is 125.
    pub bound_percent: u32,
}

impl Ring {
    /// The largest allowed ring size.
    pub const LARGEST: u32 = 8 << 20;
}

impl Default for Ring {
    fn default() -> Self {
        Self { least: 0, most: Self::LARGEST, bound_percent: BOUND_PERCENT }
    }
}

/// Maglev parameters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lookup {
    /// The table size. `None` derives it from the number of endpoints.
    pub size: Option<TableSize>,
    /// See [`Ring::bound_percent`].
    pub bound_percent: u32,
}

impl Default for Lookup {
    fn default() -> Self {
        Self { size: None, bound_percent: BOUND_PERCENT }
    }
}

/// A quarter more than the mean.
const BOUND_PERCENT: u32 = 125;

/// The size of a Maglev table. It is prime, so that any stride visits every slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TableSize(u32);

impl TableSize {
    /// The largest allowed size, as in Envoy.
    pub const LARGEST: u32 = 5_000_011;

    /// Returns `None` if `size` is not prime or is too large.
    #[must_use]
    pub fn new(size: u64) -> Option<Self> {
        let size = u32::try_from(size).ok().filter(|size| (2..=Self::LARGEST).contains(size))?;
        let is_prime = (2..size).take_while(|by| by * by <= size).all(|by| size % by != 0);
        is_prime.then_some(Self(size))
    }

    /// Returns the size.
    #[must_use]
    pub fn get(self) -> u32 {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_has_a_prime_number_of_slots() {
        for prime in [2, 3, 5, 1009, 65_537, 5_000_011] {
            assert_eq!(TableSize::new(prime).map(TableSize::get), u32::try_from(prime).ok());
        }
        for other in [0, 1, 4, 9, 65_536, 5_000_009, 5_000_077, u64::MAX] {
            assert_eq!(TableSize::new(other), None, "{other}");
        }
    }
}
