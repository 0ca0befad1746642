//! The part of `explain` that shows the routes of a service or gateway.

use portolan_server::admin::ingress::{GatewayExplained, GatewayRule};
use portolan_server::admin::model::PlanBasis;
use portolan_server::admin::routes::{BackendShown, RuleShown};
use portolan_server::feedback::paths::percent;

use super::plan_table;

/// Each rule's split, with the plan of each backend.
pub(super) fn rules(rules: &[RuleShown], wide: bool) -> String {
    let rule = |(number, rule): (usize, &RuleShown)| format!("Rule {number}: {}\n{}", rule.matches, split(rule, wide));
    (1..).zip(rules).map(rule).collect::<Vec<_>>().join("\n")
}

pub(in crate::cli) fn explain_gateway(explained: &GatewayExplained, wide: bool) -> String {
    let rule = |GatewayRule { port, host, grpc, redirects, rule, .. }: &GatewayRule| {
        let action = if *redirects { "  100% redirected\n".to_owned() } else { split(rule, wide) };
        format!("Port {port}, host {host}{}: {}\n{action}", if *grpc { ", gRPC" } else { "" }, rule.matches)
    };
    let mut text = explained.rules.iter().map(rule).collect::<Vec<_>>().join("\n");
    text.extend(explained.notes.iter().map(|note| format!("! {note}\n")));
    text
}

fn split(rule: &RuleShown, wide: bool) -> String {
    let backends: String = rule.backends.iter().map(|it| backend(it, wide)).collect();
    if backends.is_empty() { "  100% fail: no backend has a weight\n".to_owned() } else { backends }
}

fn backend(backend: &BackendShown, wide: bool) -> String {
    let mut text = format!("  {} {}\n", percent(backend.share), backend.about());
    if let Some(plan) = backend.plan.as_ref().filter(|plan| !plan.priorities.is_empty()) {
        text.extend(plan_table(plan, &PlanBasis::default(), wide).lines().map(|line| format!("    {line}\n")));
    }
    text.extend(backend.notes().iter().map(|note| format!("    ! {note}\n")));
    text
}
