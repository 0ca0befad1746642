//! The transport security of a client's xDS connection.

use std::fmt;

/// A security mode, ordered from strongest to weakest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Security {
    /// Both sides present certificates.
    Mtls,
    /// Only the control plane presents a certificate.
    Tls,
    /// Plaintext.
    Plain,
}

impl Security {
    /// All modes, strongest first.
    pub(super) const ALL: [Self; 3] = [Self::Mtls, Self::Tls, Self::Plain];

    /// The mode's name for use in file names.
    pub(super) fn slug(self) -> &'static str {
        match self {
            Self::Mtls => "mtls",
            Self::Tls => "tls",
            Self::Plain => "plain",
        }
    }
}

impl fmt::Display for Security {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Mtls => "mTLS",
            Self::Tls => "TLS",
            Self::Plain => "plain text",
        })
    }
}
