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
    let share = percent(backend.share);
    let Some(plan) = &backend.plan else { return format!("  {share} fail: the backend is missing or not known yet\n") };
    let scope = match &backend.follows {
        Some(stable) => {
            format!("; they leave the cluster with {stable}, which takes them where this backend is unusable")
        }
        None if backend.cluster_local => ", in this cluster only".to_owned(),
        None => String::new(),
    };
    let mut text = format!("  {share} to {}{scope}\n", plan.service);
    if !plan.priorities.is_empty() {
        text.extend(plan_table(plan, &PlanBasis::default(), wide).lines().map(|line| format!("    {line}\n")));
    }
    if plan.priorities.iter().flatten().all(|planned| planned.unhealthy) {
        text.push_str("    ! no usable endpoint: these calls fail\n");
    }
    text.extend(backend.stay_within.iter().map(|note| format!("    ! {note}\n")));
    text.extend(plan.omitted.iter().map(|omitted| format!("    ! {}: {}\n", omitted.cluster, omitted.because)));
    text
}
