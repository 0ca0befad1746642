//! Compares what `portolan what-if` predicted before a step with what happened after it.

use std::collections::BTreeMap;

use portolan_topology::names::Locality;
use serde::Deserialize;
use serde_json::Value;

use crate::measure::Shares;

/// What `portolan what-if` predicts for one service, by destination.
#[derive(Debug, Clone, Default)]
pub(crate) struct Prediction(BTreeMap<Locality, Figures>);

#[derive(Debug, Clone, Copy, Deserialize)]
struct Figures {
    share: f64,
    utilization: Option<f64>,
}

impl Prediction {
    /// Reads the output of `what-if --service SERVICE -o json`.
    pub(crate) fn parse(output: &str) -> serde_json::Result<Self> {
        #[derive(Deserialize)]
        struct Row {
            locality: Locality,
            after: Figures,
        }
        let output: Value = serde_json::from_str(output)?;
        let rows = Vec::<Row>::deserialize(&output["cases"][0]["localities"])?;
        Ok(Self(rows.into_iter().map(|row| (row.locality, row.after)).collect()))
    }

    /// The largest difference in points, and a description of the differences.
    pub(super) fn compare(&self, shares: &Shares<Locality>, utilization: &BTreeMap<&Locality, f64>) -> (f64, String) {
        let predicted_share = |locality| self.0.get(locality).map_or(0.0, |figures| figures.share);
        let shares = shares.fractions.keys().chain(self.0.keys()).map(|at| (at, predicted_share(at), shares.of(at)));
        let utilization = self.0.iter().filter_map(|(at, it)| Some((at, it.utilization?, *utilization.get(at)?)));
        let worst = |what: &str, pairs: Vec<(&Locality, f64, f64)>| {
            let off = |(_, predicted, measured): &(&Locality, f64, f64)| 100.0 * (predicted - measured).abs();
            let worst = pairs.into_iter().max_by(|a, b| off(a).total_cmp(&off(b)))?;
            let (locality, predicted, measured) = (worst.0, 100.0 * worst.1, 100.0 * worst.2);
            Some((off(&worst), format!("{what} of {locality} {measured:.1}%, predicted {predicted:.1}%")))
        };
        let both = [worst("share", shares.collect()), worst("utilization", utilization.collect())];
        let (points, texts): (Vec<f64>, Vec<String>) = both.into_iter().flatten().unzip();
        (points.into_iter().fold(0.0, f64::max), format!("furthest off: {}", texts.join("; ")))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_wrong_share_an_unpredicted_destination_and_a_wrong_utilization_all_count() {
        let [a, b, c] = ["a", "b", "c"].map(|zone| json!({"region": "r", "zone": zone, "cluster": "c"}));
        let rows =
            [(&a, 0.7), (&b, 0.3)].map(|(at, it)| json!({"locality": at, "after": {"share": it, "utilization": it}}));
        let prediction = Prediction::parse(&json!({"cases": [{"localities": rows}]}).to_string()).unwrap();
        let [a, b, c] = [a, b, c].map(|at| Locality::deserialize(at).unwrap());
        let compare = |shares: [f64; 3], utilization| {
            let fractions = [a.clone(), b.clone(), c.clone()].into_iter().zip(shares).collect();
            prediction.compare(&Shares { fractions, calls: 1 }, &[(&a, utilization)].into())
        };
        assert_eq!(compare([0.7, 0.3, 0.0], 0.7).0, 0.0);
        assert_eq!(compare([0.65, 0.35, 0.0], 0.7).0.round(), 5.0);
        assert_eq!(compare([0.7, 0.3, 0.0], 0.8).0.round(), 10.0);
        assert_eq!(
            compare([0.68, 0.28, 0.04], 0.71).1,
            "furthest off: share of c/c 4.0%, predicted 0.0%; utilization of a/c 71.0%, predicted 70.0%"
        );
    }
}
