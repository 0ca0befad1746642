//! Predicts which called services an edit would leave without endpoints, or beyond their capacity.

use std::collections::BTreeMap;
use std::sync::Arc;

use portolan_federation::simulation::spawn_blocking;
use portolan_topology::policy::model::PolicySet;

use super::edits::{Edits, change_of};
use super::refusal::Class;
use super::{PolicyService, Refusal, write};
use crate::catalog::what_if::Context;
use crate::catalog::what_if::model::{Outcome, Row, ServicePrediction};

/// A smaller change of a fraction is a rounding error.
const ROUNDING: f64 = 0.005;

impl PolicyService {
    /// One sentence for each harm.
    pub(super) async fn harms(&self, set: &Arc<PolicySet>, edits: &Edits) -> Result<Vec<String>, Refusal> {
        let services = {
            let inputs = self.catalog.snapshot();
            let mut services = edits.services(&inputs);
            services.retain(|id| {
                inputs.local.services.contains_key(id) || inputs.others().any(|it| it.services.contains_key(id))
            });
            services
        };
        if services.is_empty() {
            return Ok(Vec::new());
        }
        let (catalog, context) = (self.catalog.clone(), self.what_if_context());
        let (set, change) = (set.clone(), change_of(&edits.all));
        let predicted = spawn_blocking(move || {
            catalog.what_if_edited(services, &set, |set| write::preview(set, &change), &context)
        });
        let failed = |error: &dyn std::fmt::Display| Refusal::new(Class::Unavailable, "PredictionFailed", error);
        // A cluster that its own topology lacks predicts nothing, and must still be able to write.
        Ok(predicted.await.map_err(|error| failed(&error))?.unwrap_or_default().iter().filter_map(describe).collect())
    }

    /// What predictions need besides the planner's inputs, without incidents.
    pub fn what_if_context(&self) -> Context {
        let local = self.catalog.with_inputs(|inputs| inputs.local.clone());
        let exported = self.exports.borrow().of(&local);
        Context { exported, overrides: self.overrides.list(), ..Context::default() }
    }
}

/// `None` unless the service is worse off than before.
fn describe(
    ServicePrediction { service, port, before, after, localities, flows, lost_idle_port, .. }: &ServicePrediction,
) -> Option<String> {
    if after.outcome == Outcome::NoEndpoints && after.demand == 0.0 {
        return Some(format!("{service} would have no endpoints for the clients of some cluster"));
    }
    if after.unserved > before.unserved + ROUNDING * after.demand {
        let mut lost = BTreeMap::new();
        for flow in flows {
            *lost.entry(flow.source.cluster.as_str()).or_insert(0.0) += flow.before - flow.after;
        }
        lost.retain(|_, rate| *rate > ROUNDING * (after.unserved - before.unserved));
        let (percent, clusters) = (100.0 * after.unserved / after.demand, Vec::from_iter(lost.into_keys()).join(", "));
        return Some(format!(
            "{service} would have no endpoints for {percent:.0}% of its calls, those from {clusters}"
        ));
    }
    let is_new = after.outcome == Outcome::NoEndpoints && before.outcome != Outcome::NoEndpoints;
    if let Some(port) = lost_idle_port.or(is_new.then_some(*port)) {
        return Some(format!("{service} would have no endpoints on port {port}, which has few or no calls now"));
    }
    let excess = |row: &&Row| row.after.utilization > Some(row.before.utilization.unwrap_or(0.0).max(1.0) + ROUNDING);
    let worst = localities.iter().filter(excess).filter_map(|row| Some((row.after.utilization?, &row.locality)));
    let (utilization, locality) = worst.max_by(|a, b| a.0.total_cmp(&b.0))?;
    Some(format!("{service} would exceed its capacity: {locality} would get {:.0}% of it", 100.0 * utilization))
}
