//! Why a request was rejected or failed: a message for people, a reason for programs, and details.

use std::fmt;

use portolan_federation::policy::{Reason, RecoveryError, WriteError};
use portolan_topology::diagnostic::Diagnostics;
use serde_json::Value;

/// The error of a rejected or failed request.
#[derive(Debug)]
pub struct Refusal {
    pub(crate) class: Class,
    reason: &'static str,
    error: String,
    pub(crate) details: Vec<(&'static str, Value)>,
}

#[derive(Debug, Clone, Copy)]
pub enum Class {
    Invalid,
    Unauthenticated,
    Forbidden,
    NotFound,
    Conflict,
    Unavailable,
}

impl Refusal {
    pub fn new(class: Class, reason: &'static str, error: impl ToString) -> Self {
        Self { class, reason, error: error.to_string(), details: Vec::new() }
    }

    /// The request is invalid.
    pub fn invalid(error: impl ToString) -> Self {
        Self::new(Class::Invalid, "Invalid", error)
    }

    /// The requested object does not exist.
    pub fn not_found(error: impl ToString) -> Self {
        Self::new(Class::NotFound, "NotFound", error)
    }

    /// The request conflicts with the current state.
    pub fn conflict(reason: &'static str, error: impl ToString) -> Self {
        Self::new(Class::Conflict, reason, error)
    }

    /// The machine-readable reason, as one word.
    pub fn reason(&self) -> &'static str {
        self.reason
    }

    /// Adds a line to the message.
    pub fn followed_by(mut self, line: &str) -> Self {
        self.error = format!("{}\n{line}", self.error);
        self
    }

    /// Adds a field to the response.
    pub(crate) fn with(mut self, field: &'static str, value: impl Into<Value>) -> Self {
        self.details.push((field, value.into()));
        self
    }
}

impl From<Diagnostics> for Refusal {
    fn from(diagnostics: Diagnostics) -> Self {
        Self::invalid(diagnostics)
    }
}

impl From<WriteError> for Refusal {
    fn from(error: WriteError) -> Self {
        let reason = match error.reason() {
            Reason::ReadOnly => "ReadOnly",
            Reason::LeaderFailed => "LeaderFailed",
            Reason::MayBeWritten => "MayBeWritten",
            Reason::NotAppliedHere => "NotAppliedHere",
        };
        Self::new(Class::Unavailable, reason, error)
    }
}

impl From<RecoveryError> for Refusal {
    fn from(error: RecoveryError) -> Self {
        match error {
            RecoveryError::HasQuorum => Self::conflict("HasQuorum", error),
            RecoveryError::NoData => Self::conflict("NoData", error),
            RecoveryError::Behind(_) => Self::conflict("Behind", error),
            RecoveryError::Outdated(_) => Self::conflict("Outdated", error),
            _ => Self::new(Class::Unavailable, "RecoveryFailed", error),
        }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.error)
    }
}

/// Formats validation errors without line and column numbers, which are meaningless for a generated document.
pub(crate) fn without_positions(diagnostics: &Diagnostics) -> Refusal {
    let messages = diagnostics.iter().map(|diagnostic| {
        let expected = diagnostic.expected.iter().map(|expected| format!("; expected {expected}"));
        let suggestion = diagnostic.suggestion.iter().map(|suggestion| format!("; did you mean `{suggestion}`?"));
        [diagnostic.message.clone()].into_iter().chain(expected).chain(suggestion).collect::<String>()
    });
    Refusal::invalid(messages.collect::<Vec<_>>().join("\n"))
}
