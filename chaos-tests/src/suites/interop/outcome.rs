//! The suite's results: progress lines, a report, and one JSON line for each client and version.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;

use super::subject::Subject;
use crate::terminal::{Terminal, Tone};

/// One check of one subject.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub(super) struct Check {
    /// The expected behavior.
    pub name: &'static str,
    /// Whether the check passed.
    pub passed: bool,
    /// The observed behavior.
    pub detail: String,
}

impl Check {
    /// Prints the result on one line.
    pub(super) fn print(&self, subject: &str, terminal: &Terminal) {
        let mark = if self.passed { terminal.tone("✓", Tone::Good) } else { terminal.tone("✗", Tone::Bad) };
        terminal.say(&format!("{mark} {subject}: {}: {}", self.name, self.detail));
    }
}

/// Formats a duration for a check's detail.
pub(super) fn seconds(duration: Duration) -> String {
    format!("{:.1} s", duration.as_secs_f64())
}

/// All results of one subject.
#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Outcome {
    /// The client's name.
    pub client: &'static str,
    /// The display name.
    pub title: String,
    /// The version that the client reported, or the expected version if it never ran.
    pub version: String,
    /// How many of its calls were answered.
    pub calls: u64,
    /// The results of its checks.
    pub checks: Vec<Check>,
}

/// The minimum number of answered calls for a client to pass.
pub(super) const CALLS_AT_LEAST: u64 = 1_000;
/// The minimum number of passed checks for a client to pass.
const PASSED_AT_LEAST: usize = 5;

impl Outcome {
    /// The outcome of a subject that could not be installed or started.
    pub(super) fn never_ran(subject: &Subject, error: String) -> Self {
        let check = Check { name: "can be installed and started", passed: false, detail: error };
        Self {
            client: subject.client,
            title: subject.title(),
            version: subject.version.to_owned(),
            calls: 0,
            checks: vec![check],
        }
    }
}

/// A final output line. There is one for each client and version, summed over its protocol variants.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct Summary {
    client: &'static str,
    version: String,
    calls: u64,
    passed: usize,
    failed: usize,
}

impl Summary {
    /// Summarizes `outcomes`, preserving their order.
    pub(super) fn all(outcomes: &[Outcome]) -> Vec<Self> {
        let mut indices = BTreeMap::new();
        let mut summaries: Vec<Self> = Vec::new();
        for outcome in outcomes {
            let index = *indices.entry((outcome.client, &outcome.version)).or_insert_with(|| {
                let (client, version) = (outcome.client, outcome.version.clone());
                summaries.push(Self { client, version, calls: 0, passed: 0, failed: 0 });
                summaries.len() - 1
            });
            let passed = outcome.checks.iter().filter(|check| check.passed).count();
            summaries[index].calls += outcome.calls;
            summaries[index].passed += passed;
            summaries[index].failed += outcome.checks.len() - passed;
        }
        summaries
    }

    /// Whether no check failed, and there were enough checks and calls.
    pub(super) fn held(&self) -> bool {
        self.failed == 0 && self.passed >= PASSED_AT_LEAST && self.calls >= CALLS_AT_LEAST
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outcome(client: &'static str, calls: u64, passed: &[bool]) -> Outcome {
        let check = |passed: &bool| Check { name: "holds", passed: *passed, detail: String::new() };
        Outcome {
            client,
            title: client.to_owned(),
            version: "1.0".to_owned(),
            calls,
            checks: passed.iter().map(check).collect(),
        }
    }

    #[test]
    fn a_client_has_one_line_whatever_its_protocols() {
        let outcomes = [
            outcome("envoy", 600, &[true; 3]),
            outcome("grpc-go", 2_000, &[true; 5]),
            outcome("envoy", 700, &[true; 2]),
        ];
        let summaries = Summary::all(&outcomes);
        let lines: Vec<_> = summaries.iter().map(|summary| serde_json::to_string(summary).unwrap()).collect();
        assert_eq!(
            lines,
            [
                r#"{"client":"envoy","version":"1.0","calls":1300,"passed":5,"failed":0}"#,
                r#"{"client":"grpc-go","version":"1.0","calls":2000,"passed":5,"failed":0}"#,
            ]
        );
        assert!(summaries.iter().all(Summary::held));
    }

    #[test]
    fn a_failed_check_too_few_calls_or_too_few_checks_fail_a_client() {
        let failed = [true, true, true, true, true, false];
        for failing in
            [outcome("grpcio", 5_000, &failed), outcome("grpcio", 999, &[true; 5]), outcome("a", 9_999, &[true; 4])]
        {
            assert!(!Summary::all(&[failing])[0].held());
        }
    }
}
