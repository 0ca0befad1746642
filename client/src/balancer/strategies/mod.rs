//! Alternatives to the default strategy, [`LeastRequest`](super::LeastRequest). Each type documents its algorithm and
//! source.

mod bounded;
mod hot_cold;
mod maglev;
mod peak_ewma;
mod pick_first;
mod prefix_affinity;
mod random_choices;
mod request_cost;
mod ring_hash;
mod weighted_round_robin;

pub use self::hot_cold::HotCold;
pub use self::maglev::Maglev;
pub use self::peak_ewma::PeakEwma;
pub use self::pick_first::PickFirst;
pub use self::prefix_affinity::PrefixAffinity;
pub use self::random_choices::RandomChoices;
pub use self::request_cost::RequestCost;
pub use self::ring_hash::RingHash;
pub use self::weighted_round_robin::WeightedRoundRobin;

#[cfg(test)]
mod tests;
