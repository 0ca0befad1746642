//! xDS targets, such as `xds:///checkout.shop`. If the service has several ports, append `:` and a port number or name.
//! `xds://AUTHORITY/checkout.shop` uses the servers of an authority in the bootstrap.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

/// A name to resolve over xDS.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Target {
    name: Arc<str>,
    authority: Option<Arc<str>>,
    listener: Arc<str>,
}

impl Target {
    /// Returns the name, such as `checkout.shop:grpc`. Virtual hosts are matched against it.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the target's authority, if it has one.
    #[must_use]
    pub fn authority(&self) -> Option<&str> {
        self.authority.as_deref()
    }

    /// Returns the Listener name. Unless the bootstrap has a template, this is the target's name, or
    /// `xdstp://AUTHORITY/envoy.config.listener.v3.Listener/NAME` with an authority.
    #[must_use]
    pub fn listener(&self) -> &str {
        &self.listener
    }

    /// Sets the Listener name from `template`, replacing `%s` with the target's name.
    pub(super) fn listened(self, template: &str) -> Self {
        Self { listener: template.replace("%s", &self.name).into(), ..self }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "xds://{}/{}", self.authority.as_deref().unwrap_or_default(), self.name)
    }
}

/// An invalid target.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TargetError {
    /// The scheme is missing or is not `xds`.
    #[error("`{0}` is not an xDS target; use `xds:///SERVICE.NAMESPACE`")]
    Scheme(String),
    /// The bootstrap does not define the authority.
    #[error("the bootstrap has no authority `{authority}`; {}", those(known))]
    Authority {
        /// The requested authority.
        authority: String,
        /// The authorities in the bootstrap.
        known: Vec<String>,
    },
    /// The service name is missing.
    #[error("`{0}` has no service name; use `xds:///SERVICE.NAMESPACE`")]
    Empty(String),
    /// The target contains an invalid character or a percent escape.
    #[error("`{0}` contains the invalid character {1:?}")]
    Character(String, char),
}

fn those(authorities: &[String]) -> String {
    match authorities {
        [] => "use `xds:///SERVICE.NAMESPACE`, or define it under `authorities`".to_owned(),
        known => format!("known authorities: {}", known.join(", ")),
    }
}

impl FromStr for Target {
    type Err = TargetError;

    fn from_str(text: &str) -> Result<Self, TargetError> {
        let rest = text.strip_prefix("xds:").ok_or_else(|| TargetError::Scheme(text.to_owned()))?;
        let (authority, path) = match rest.strip_prefix("//") {
            None => ("", rest),
            Some(rest) => rest.split_once('/').unwrap_or((rest, "")),
        };
        if path.is_empty() {
            return Err(TargetError::Empty(text.to_owned()));
        }
        // `%` as well: an escape would make two spellings of one name.
        let foreign = |c: &char| c.is_whitespace() || c.is_control() || "/?#%@".contains(*c);
        if let Some(c) = authority.chars().chain(path.chars()).find(foreign) {
            return Err(TargetError::Character(text.to_owned(), c));
        }
        let target = Self { name: path.into(), authority: None, listener: path.into() };
        Ok(match authority {
            "" => target,
            _ => Self { authority: Some(authority.into()), ..target }.listened(&default_template(authority)),
        })
    }
}

/// The authority in the name of a resource; only `xdstp:` names have one.
pub(super) fn authority_of(resource: &str) -> Option<&str> {
    let rest = resource.strip_prefix("xdstp:")?;
    Some(rest.strip_prefix("//").and_then(|rest| rest.split('/').next()).unwrap_or_default())
}

/// gRPC's default Listener name template for an authority, used unless the bootstrap sets one.
pub(super) fn default_template(authority: &str) -> String {
    format!("xdstp://{authority}/envoy.config.listener.v3.Listener/%s")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_is_a_name() {
        for (text, name) in [
            ("xds:///checkout.shop", "checkout.shop"),
            ("xds:checkout.shop", "checkout.shop"),
            ("xds:///checkout.shop:8080", "checkout.shop:8080"),
            ("xds:///checkout.shop.svc.clusterset.local:grpc", "checkout.shop.svc.clusterset.local:grpc"),
        ] {
            assert_eq!(text.parse::<Target>().unwrap().name(), name);
        }
        let target: Target = "xds:///checkout.shop".parse().unwrap();
        assert_eq!(target.to_string(), "xds:///checkout.shop");
        assert_eq!((target.listener(), target.authority()), ("checkout.shop", None));
    }

    #[test]
    fn an_authority_has_listeners_of_its_own() {
        let target: Target = "xds://east/checkout.shop:grpc".parse().unwrap();
        assert_eq!((target.name(), target.authority()), ("checkout.shop:grpc", Some("east")));
        assert_eq!(target.listener(), "xdstp://east/envoy.config.listener.v3.Listener/checkout.shop:grpc");
        assert_eq!(target.to_string(), "xds://east/checkout.shop:grpc");
    }

    #[test]
    fn anything_else_is_refused_with_its_fix() {
        for (text, problem) in [
            ("checkout.shop", "is not an xDS target"),
            ("dns:///checkout.shop", "is not an xDS target"),
            ("", "is not an xDS target"),
            ("xds://", "has no service name"),
            ("xds://authority", "has no service name"),
            ("xds://authority/", "has no service name"),
            ("xds://a@b/checkout.shop", "'@'"),
            ("xds:///", "has no service name"),
            ("xds:", "has no service name"),
            ("xds:///a b", "' '"),
            ("xds:///a/b", "'/'"),
            ("xds:///a%20b", "'%'"),
        ] {
            let error = text.parse::<Target>().unwrap_err().to_string();
            assert!(error.contains(problem), "{text}: {error}");
        }
    }
}
