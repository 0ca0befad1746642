//! Call credentials from a token file (gRFC A97), such as a projected Kubernetes service-account token.

use std::path::{Path, PathBuf};

use tonic::metadata::AsciiMetadataValue;
use tonic::service::Interceptor;
use tonic::{Request, Status};

use crate::xds::bootstrap::{ChannelCreds, ServerConfig, decode};

/// Adds the token to each call. The file is read every time, because the kubelet replaces it and calls are rare.
#[derive(Debug, Clone)]
pub(super) struct Bearer(Option<PathBuf>);

impl Bearer {
    pub(super) fn of(server: &ServerConfig) -> Self {
        let file = server.token_file().map(Path::to_owned);
        if file.is_some() && server.creds == ChannelCreds::Insecure {
            tracing::warn!(server = server.uri, "ignoring call_creds: a token is sent only with channel_creds `tls`");
            return Self(None);
        }
        Self(file)
    }
}

impl Interceptor for Bearer {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(file) = &self.0 {
            let header = header(file).map_err(|problem| {
                Status::unauthenticated(format!("the bootstrap's jwt_token_file {}: {problem}", file.display()))
            })?;
            request.metadata_mut().insert("authorization", header);
        }
        Ok(request)
    }
}

fn header(file: &Path) -> Result<AsciiMetadataValue, String> {
    let text = std::fs::read(file).and_then(|bytes| decode(&bytes));
    let text = text.map_err(|error| format!("cannot be read: {error}"))?;
    let token = text.trim();
    let header = format!("Bearer {token}").parse().ok().filter(|_| token.split('.').count() == 3);
    let mut header: AsciiMetadataValue = header.ok_or("does not contain a JSON Web Token")?;
    header.set_sensitive(true);
    Ok(header)
}
