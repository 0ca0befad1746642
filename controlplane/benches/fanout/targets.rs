//! The performance targets, and the table of results.

use serde_json::{Map, Value};

/// The highest acceptable ratio of each figure to the bare server's, in the cases `shared`, `single` and `mtls`. The bare
/// server has no TLS, so `mtls` is compared with its `single`.
const OF_CASES: [(&str, [Option<f64>; 3]); 6] = [
    ("storm_ms", [Some(1.25), Some(1.5), None]),
    ("storm_cpu_us_per_stream", [Some(1.25), Some(1.5), Some(5.0)]),
    ("change_last_ms", [Some(1.0), Some(1.25), None]),
    ("change_cpu_us_per_stream", [Some(1.0), Some(1.25), Some(1.75)]),
    ("rolling_staleness_p99_ms", [Some(1.25), Some(1.75), Some(2.0)]),
    ("idle_stream_bytes", [Some(1.25), Some(1.25), Some(2.0)]),
];
/// The highest acceptable ratios of other figures to those of the released program, whose names have this prefix.
const OF_RELEASED: [(&str, f64); 3] = [("reports_cpu_percent", 1.25), ("endpoint_bytes", 0.7), ("start_10k_ms", 2.0)];
pub(crate) const RELEASED: &str = "released_";

const CASES: [&str; 3] = ["shared", "single", "mtls"];
/// The bare server's cases, which have no targets.
const BARE: [&str; 2] = ["bare_shared", "bare_single"];

fn target(results: &Map<String, Value>, case: Option<&str>, figure: &str) -> Option<f64> {
    match case {
        Some(case) => {
            let position = CASES.iter().position(|it| *it == case)?;
            let ratio = OF_CASES.iter().find(|(name, _)| *name == figure)?.1[position]?;
            let bare = results.get(BARE[position.min(1)])?[figure].as_f64()?;
            Some((10.0 * ratio * bare).round() / 10.0)
        }
        None if figure == "encodes_per_change" => Some(1.0),
        None => {
            let ratio = OF_RELEASED.iter().find(|(name, _)| *name == figure)?.1;
            Some((10.0 * ratio * results.get(&format!("{RELEASED}{figure}"))?.as_f64()?).round() / 10.0)
        }
    }
}

/// Prints each figure with its target, and returns the missed targets.
pub(crate) fn print(results: &Map<String, Value>) -> Vec<String> {
    println!("{:<34}{:>12}{:>10}  reached", "", "measured", "target");
    let mut missed = Vec::new();
    let cases = CASES.into_iter().chain(BARE).filter_map(|case| Some((case, results.get(case)?.as_object()?)));
    let of_cases = cases.flat_map(|(case, figures)| figures.iter().map(move |(name, value)| (Some(case), name, value)));
    let of_all = results.iter().filter(|(_, value)| !value.is_object()).map(|(name, value)| (None, name, value));
    for (case, figure, value) in of_cases.chain(of_all) {
        let name = case.map_or_else(|| figure.clone(), |case| format!("{case} {figure}"));
        let measured = value.as_f64().unwrap_or(f64::INFINITY);
        let Some(target) = target(results, case, figure) else {
            println!("{name:<34}{measured:>12}");
            continue;
        };
        let reached = measured <= target;
        println!("{name:<34}{measured:>12}{target:>10}  {}", if reached { "yes" } else { "NO" });
        if !reached {
            missed.push(format!("{name} is {measured}, not {target}"));
        }
    }
    missed
}
