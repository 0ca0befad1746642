//! The results of checks, printed one per line with a suggested fix.

/// The outcome of a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mark {
    /// The check passed.
    Good,
    /// A stricter mode exists. Even `--strict` passes.
    Advice,
    /// The check failed or could not run, but Portolan can still work.
    Warning,
    /// Portolan does not work until this is fixed.
    Bad,
}

/// The result of one check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Finding {
    pub(super) mark: Mark,
    /// The name of the check.
    pub(super) what: &'static str,
    /// What was observed.
    pub(super) seen: String,
    /// The suggested fix.
    pub(super) fix: Option<String>,
}

impl Finding {
    pub(super) fn good(what: &'static str, seen: impl Into<String>) -> Self {
        Self { mark: Mark::Good, what, seen: seen.into(), fix: None }
    }

    pub(super) fn advice(what: &'static str, seen: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { mark: Mark::Advice, what, seen: seen.into(), fix: Some(fix.into()) }
    }

    pub(super) fn warning(what: &'static str, seen: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { mark: Mark::Warning, what, seen: seen.into(), fix: Some(fix.into()) }
    }

    pub(super) fn bad(what: &'static str, seen: impl Into<String>, fix: impl Into<String>) -> Self {
        Self { mark: Mark::Bad, what, seen: seen.into(), fix: Some(fix.into()) }
    }
}

/// Formats the findings, one per line, followed by a summary.
pub(super) fn text(findings: &[Finding]) -> String {
    let width = findings.iter().map(|finding| finding.what.len()).max().unwrap_or(0);
    let mut text = String::new();
    for Finding { mark, what, seen, fix } in findings {
        let sign = match mark {
            Mark::Good => '✓',
            Mark::Advice => 'i',
            Mark::Warning => '!',
            Mark::Bad => '✗',
        };
        // Keep each finding on one line, even if its error has several.
        let seen = seen.split_whitespace().collect::<Vec<_>>().join(" ");
        let fix = fix.as_ref().map_or(String::new(), |fix| format!(" → {fix}"));
        text.push_str(&format!("{sign} {what:<width$}  {seen}{fix}\n"));
    }
    let count = |mark| findings.iter().filter(|finding| finding.mark == mark).count();
    text.push_str(&format!(
        "{} passed, {} with warnings, {} failed\n",
        count(Mark::Good),
        count(Mark::Warning),
        count(Mark::Bad)
    ));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_check_is_one_line_with_its_fix() {
        let findings = [
            Finding::good("API server", "Kubernetes 1.37.2"),
            Finding::warning("zones", "n1 has no zone", "kubectl label node n1 topology.kubernetes.io/zone=ZONE"),
            Finding::bad("CRDs", "none\n  is there", "helm upgrade"),
        ];
        assert_eq!(
            text(&findings),
            "✓ API server  Kubernetes 1.37.2\n\
             ! zones       n1 has no zone → kubectl label node n1 topology.kubernetes.io/zone=ZONE\n\
             ✗ CRDs        none is there → helm upgrade\n\
             1 passed, 1 with warnings, 1 failed\n"
        );
    }
}
