//! The flags that restrict the admin port.

use std::path::PathBuf;

use http::Uri;

use super::admin_tokens;

// No doc comment: it would become the help of `serve`.
#[expect(missing_docs, reason = "see above")]
#[derive(Debug, Clone, Default, clap::Args)]
#[non_exhaustive]
pub struct AdminAccess {
    /// Require a bearer token for the admin API, from a file with one `NAME read|write TOKEN` per line. Changes to the file
    /// apply at once
    #[arg(long, env = "PORTOLAN_ADMIN_TOKENS", value_name = "FILE")]
    pub admin_tokens: Option<PathBuf>,
    /// Serve the admin API over TLS, with this cluster's certificate
    #[arg(long, env = "PORTOLAN_ADMIN_TLS")]
    pub admin_tls: bool,
    /// Further host names that the admin API accepts in Host and Origin headers, such as that of a proxy
    #[arg(long, env = "PORTOLAN_ADMIN_ALLOWED_HOST", value_name = "NAME", value_delimiter = ',', value_parser = host_name)]
    pub admin_allowed_host: Vec<String>,
}

/// Extracts the host from a name, an address or a URL.
pub(crate) fn host_name(text: &str) -> Result<String, String> {
    let host = text.trim().parse::<Uri>().ok().and_then(|uri| uri.host().map(str::to_owned));
    host.ok_or_else(|| format!("`{text}`: expected a host name, such as portolan.example.com"))
}

impl AdminAccess {
    /// Validates the token file, and warns if the port is reachable from the network without tokens or TLS.
    #[doc(hidden)]
    pub fn check(&self, address: std::net::SocketAddr) -> anyhow::Result<()> {
        self.admin_tokens.as_deref().map(admin_tokens::read).transpose().map_err(anyhow::Error::msg)?;
        let lacks = match (&self.admin_tokens, self.admin_tls) {
            (None, _) => "has no authentication; set --admin-tokens and --admin-tls",
            (Some(_), false) => "receives its tokens in plaintext; set --admin-tls",
            (Some(_), true) => return Ok(()),
        };
        if !address.ip().is_loopback() {
            tracing::warn!(%address, "the admin API is reachable from the network and {lacks}");
        }
        Ok(())
    }
}
