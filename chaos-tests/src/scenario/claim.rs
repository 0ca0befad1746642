//! Expectations on what control planes report, as opposed to what clients see.

use std::collections::BTreeSet;
use std::fmt;

use portolan_topology::diagnostic::Report;
use portolan_topology::names::ClusterName;
use portolan_topology::policy::Scope;

use super::document::{self as doc, ConditionStatus};
use super::expectations::Expectations;
use super::experiment::{Goal, localities};
use super::model::{Action, describe};

/// Something that a control plane must report.
#[derive(Debug, Clone)]
pub(crate) enum Claim {
    /// The condition `Drained` of the drain of `scope`.
    Drained {
        scope: Scope,
        status: ConditionStatus,
        reason: Option<String>,
    },
    /// A problem whose message contains `mentions`.
    Problem {
        kind: String,
        mentions: Option<String>,
    },
    NoProblems,
}

impl Claim {
    /// The `portolan` command that reports it.
    pub(crate) fn command(&self) -> &'static [&'static str] {
        match self {
            Self::Drained { .. } => &["policy", "list", "-o", "json"],
            Self::Problem { .. } | Self::NoProblems => &["status", "-o", "json"],
        }
    }
}

impl fmt::Display for Claim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Drained { status, reason: None, .. } => write!(f, "Drained is {status:?}"),
            Self::Drained { status, reason: Some(reason), .. } => write!(f, "Drained is {status:?} ({reason})"),
            Self::Problem { kind, mentions: None } => write!(f, "{kind}"),
            Self::Problem { kind, mentions: Some(text) } => write!(f, "{kind} with `{text}`"),
            Self::NoProblems => f.write_str("no problems"),
        }
    }
}

impl Expectations<'_> {
    /// One entry for each claim in `raw`. An entry is `None` after an error was reported.
    pub(super) fn claims(
        &self,
        raw: &doc::Expectation,
        clients_in: Option<&Scope>,
        report: &mut Report,
    ) -> Vec<Option<Goal>> {
        let mut claims = Vec::new();
        if let Some(drained) = &raw.drained {
            claims.push(self.drained(drained, report));
        }
        if let Some(doc::Problem { kind, mentions }) = &raw.problem {
            claims.push(Some(Claim::Problem { kind: kind.clone(), mentions: mentions.clone() }));
        }
        if let Some(flag) = &raw.no_problems {
            self.must_be_true(flag, report);
            claims.push(Some(Claim::NoProblems));
        }
        let groups = self.scenario.clients.iter();
        let clusters: BTreeSet<ClusterName> = groups
            .filter(|group| raw.service.as_ref().is_none_or(|service| **service == group.service.to_string()))
            .flat_map(|group| localities(self.roles.topology(), group.within.as_ref()))
            .filter(|locality| clients_in.is_none_or(|scope| scope.contains(locality)))
            .map(|locality| locality.cluster)
            .collect();
        if clusters.is_empty() && !claims.is_empty() {
            report
                .error(raw.name.span, format!("the expectation `{}` selects no clients", *raw.name))
                .expected("at least one, because their control planes are asked");
        }
        claims.into_iter().map(|claim| Some(Goal::Reports { claim: claim?, clusters: clusters.clone() })).collect()
    }

    fn drained(&self, raw: &doc::Drained, report: &mut Report) -> Option<Claim> {
        let scope = self.roles.scope(&raw.scope, report)?;
        let mut actions = self.scenario.steps.iter().filter_map(|step| step.basic());
        if !actions.any(|action| matches!(action, Action::Drain { scope: drained, .. } if *drained == scope)) {
            report
                .error(raw.scope.span, format!("no step drains {}", describe(&scope)))
                .expected("the scope of a `drain` step");
        }
        Some(Claim::Drained { scope, status: raw.status, reason: raw.reason.clone() })
    }
}
