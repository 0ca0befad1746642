//! The options of the xDS port, which are also flags of `portolan serve`.

use std::num::NonZeroU32;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, ValueEnum};
use portolan_federation::identity::SpiffeId;

const CLIENT_MEMORY: NonZeroU32 = NonZeroU32::new(64).expect("it is not zero");

/// Who may use the xDS port, and how far clients are trusted.
#[derive(Debug, Clone, Args)]
#[command(about = None, long_about = None)]
#[non_exhaustive]
pub struct XdsOptions {
    /// With --source kube, accept service-account tokens for this audience in place of client certificates
    #[arg(
        long = "xds-token-audience",
        env = "PORTOLAN_XDS_TOKEN_AUDIENCE",
        value_name = "AUDIENCE",
        value_parser = NonEmptyStringValueParser::new()
    )]
    pub token_audience: Option<String>,
    /// Which clients CSDS shows to its caller
    #[arg(long = "xds-client-status", env = "PORTOLAN_XDS_CLIENT_STATUS", value_name = "SCOPE")]
    #[arg(value_enum, ignore_case = true, default_value_t)]
    pub client_status: StatusScope,
    /// How far the load reports of one client identity count
    #[arg(long = "xds-load-reports", env = "PORTOLAN_XDS_LOAD_REPORTS", value_name = "MODE")]
    #[arg(value_enum, ignore_case = true, default_value_t)]
    pub load_reports: ReportMode,
    /// Identities whose load reports count in full with --xds-load-reports bounded, such as a service's main caller
    #[arg(long = "xds-trusted-reporters", env = "PORTOLAN_XDS_TRUSTED_REPORTERS", value_name = "SPIFFE-ID")]
    #[arg(value_delimiter = ',', value_parser = |id: &str| id.trim().parse::<SpiffeId>())]
    pub trusted_reporters: Vec<SpiffeId>,
    /// The memory that one xDS client may use across all its connections, in MiB
    #[arg(long = "xds-client-memory", env = "PORTOLAN_XDS_CLIENT_MEMORY", value_name = "MIB")]
    #[arg(default_value_t = CLIENT_MEMORY)]
    pub client_memory: NonZeroU32,
}

impl Default for XdsOptions {
    fn default() -> Self {
        Self {
            token_audience: None,
            client_status: StatusScope::default(),
            load_reports: ReportMode::default(),
            trusted_reporters: Vec::new(),
            client_memory: CLIENT_MEMORY,
        }
    }
}

impl XdsOptions {
    /// Refuses flags that would have no effect.
    #[doc(hidden)]
    pub fn check(&self, kubernetes: bool, tls: bool) -> Result<(), String> {
        let problem = if self.token_audience.is_some() && !kubernetes {
            "--xds-token-audience requires --source kube, because the API server verifies the tokens"
        } else if self.token_audience.is_some() && !tls {
            "--dev serves plaintext xDS, over which clients send no tokens: omit --xds-token-audience"
        } else if !self.trusted_reporters.is_empty() && self.load_reports != ReportMode::Bounded {
            "--xds-trusted-reporters needs --xds-load-reports bounded"
        } else {
            return Ok(());
        };
        Err(problem.to_owned())
    }
}

/// Which clients CSDS shows to its caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
#[non_exhaustive]
pub enum StatusScope {
    /// Every client
    #[default]
    All,
    /// The clients in the caller's namespace; a cluster's certificate sees every client
    Namespace,
}

/// How far the load reports of one client identity count.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
#[non_exhaustive]
pub enum ReportMode {
    /// In full
    #[default]
    Trusted,
    /// Outside the service's namespace, only as far as other identities confirm them
    Bounded,
}
