//! Command-line arguments. By default, everything runs with the seed of the documented figures.

use crate::strategies::Strategy;

/// The seed of the figures in docs/performance.md.
const SEED: u64 = 42;

pub(crate) struct Arguments {
    scenarios: Vec<String>,
    strategies: Vec<Strategy>,
    pub(crate) seed: u64,
    /// Overrides the scenario's initial slowdown factor for servers that start.
    pub(crate) coldness: Option<f64>,
}

impl Arguments {
    /// `names` lists the available scenarios.
    pub(crate) fn parse(given: impl Iterator<Item = String>, names: &[&str]) -> Result<Self, String> {
        let mut wanted = Self { scenarios: Vec::new(), strategies: Vec::new(), seed: SEED, coldness: None };
        // Cargo passes `--bench` to a benchmark without a harness.
        for argument in given.filter(|argument| !argument.starts_with("--")) {
            if let Some(seed) = argument.strip_prefix("seed=") {
                wanted.seed = seed.parse().map_err(|_| format!("the seed is a whole number, not `{seed}`"))?;
            } else if let Some(times) = argument.strip_prefix("cold=") {
                let coldness = times.parse().ok().filter(|times: &f64| times.is_finite() && *times >= 1.0);
                let error = || format!("what is cold is some number of times slower, at least 1, not `{times}`");
                wanted.coldness = Some(coldness.ok_or_else(error)?);
            } else if let Some(strategy) = Strategy::ALL.into_iter().find(|strategy| strategy.name() == argument) {
                wanted.strategies.push(strategy);
            } else if names.contains(&argument.as_str()) {
                wanted.scenarios.push(argument);
            } else {
                let strategies = Strategy::ALL.map(Strategy::name).join(", ");
                let scenarios = names.join(", ");
                return Err(format!("`{argument}` is neither a scenario ({scenarios}) nor a strategy ({strategies})"));
            }
        }
        Ok(wanted)
    }

    /// Whether only some scenarios or strategies run, in which case the overall summaries are skipped.
    pub(crate) fn is_part(&self) -> bool {
        !self.scenarios.is_empty() || !self.strategies.is_empty()
    }

    pub(crate) fn scenario(&self, name: &str) -> bool {
        self.scenarios.is_empty() || self.scenarios.iter().any(|wanted| wanted == name)
    }

    pub(crate) fn strategy(&self, strategy: Strategy) -> bool {
        self.strategies.is_empty() || self.strategies.contains(&strategy)
    }
}
