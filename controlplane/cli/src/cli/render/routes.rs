//! The part of `explain` that shows a service's routes.

use portolan_server::admin::model::PlanBasis;
use portolan_server::admin::routes::{BackendShown, RuleShown};
use portolan_server::feedback::paths::percent;

use super::plan_table;

/// Each rule's split, with the plan of each backend.
pub(super) fn rules(rules: &[RuleShown], wide: bool) -> String {
    let rule = |(number, rule): (usize, &RuleShown)| {
        let backends: String = rule.backends.iter().map(|it| backend(it, wide)).collect();
        let backends = if backends.is_empty() { "  100% fail: no backend has a weight\n" } else { &backends };
        format!("Rule {number}: {}\n{backends}", rule.matches)
    };
    (1..).zip(rules).map(rule).collect::<Vec<_>>().join("\n")
}

fn backend(backend: &BackendShown, wide: bool) -> String {
    let mut text = format!("  {} {}\n", percent(backend.share), backend.about());
    if let Some(plan) = backend.plan.as_ref().filter(|plan| !plan.priorities.is_empty()) {
        text.extend(plan_table(plan, &PlanBasis::default(), wide).lines().map(|line| format!("    {line}\n")));
    }
    text.extend(backend.notes().iter().map(|note| format!("    ! {note}\n")));
    text
}
