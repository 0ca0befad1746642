//! Verification of service-account tokens, which the xDS port needs and the Kubernetes API server provides.

use std::sync::Arc;

use async_trait::async_trait;
use jiff::Timestamp;

/// Finds the owner of a token.
#[async_trait]
pub trait VerifyToken: Send + Sync {
    async fn owner(self: Arc<Self>, token: &str) -> Result<ServiceAccount, TokenError>;
}

/// The owner of a valid token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceAccount {
    pub namespace: String,
    pub name: String,
    /// The Node of the Pod that the token is bound to.
    pub node: Option<String>,
    pub expires: Timestamp,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    #[error("the service-account token is refused: {0}")]
    Invalid(String),
    #[error("the service-account token cannot be verified: {0}")]
    Unverifiable(String),
}
