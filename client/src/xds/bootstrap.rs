//! The gRPC xDS bootstrap: the management servers, their credentials and the client's node identity.
//!
//! It is the JSON that all gRPC clients read, from `GRPC_XDS_BOOTSTRAP` (a path) or `GRPC_XDS_BOOTSTRAP_CONFIG`
//! (inline). As in gRPC, unknown fields are ignored. The caller provides access to the environment and files.
//! Certificate files are read later, when connecting.

mod text;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use envoy_types::pb::envoy::config::core::v3::{Locality, Node, node::UserAgentVersionType};
use envoy_types::pb::google::protobuf::{ListValue, NullValue, Struct, Value, value::Kind};
use serde::Deserialize;
use serde_json::Value as Json;

pub use self::text::decode;
use super::target::{Target, TargetError, authority_of, default_template};

/// The environment variable with the path of the bootstrap file.
pub const FILE_VARIABLE: &str = "GRPC_XDS_BOOTSTRAP";
/// The environment variable with the bootstrap JSON. Used if [`FILE_VARIABLE`] is not set.
pub const CONFIG_VARIABLE: &str = "GRPC_XDS_BOOTSTRAP_CONFIG";

/// A valid bootstrap.
#[derive(Debug, Clone, PartialEq)]
pub struct Bootstrap {
    /// The management servers in order of preference. There is at least one.
    pub servers: Vec<ServerConfig>,
    /// The client's node identity.
    pub node: NodeConfig,
    /// The Listener name template for targets without an authority. `%s` is replaced by the target's name.
    pub listener_template: String,
    /// The authorities that targets and resources can refer to.
    pub authorities: BTreeMap<String, Authority>,
}

/// The configuration of an `xdstp` authority.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Authority {
    /// The authority's management servers. If empty, the top-level servers are used.
    pub servers: Vec<ServerConfig>,
    /// The Listener name template. `%s` is replaced by the target's name.
    pub listener_template: String,
}

/// The entry of `server_features` for a server that accepts HTTP/2 PINGs at any rate, as Portolan's does. Other gRPC
/// libraries ignore it.
pub const ACCEPTS_PINGS: &str = "portolan_accepts_pings";

/// The prefix of the entry in [`ServerConfig::features`] that holds the token file of `call_creds`.
const TOKEN_FILE: &str = "portolan_jwt_token_file=";

/// A management server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerConfig {
    /// The URI as written: `HOST:PORT`, `dns:///HOST:PORT`, `unix:PATH` or `unix-abstract:NAME`.
    pub uri: String,
    /// The URI's host, without IPv6 brackets. The server's certificate must contain this name. For a Unix
    /// socket it is `localhost`.
    pub host: String,
    /// The port of the URI; 0 for a Unix socket.
    pub port: u16,
    /// The first supported entry of `channel_creds`.
    pub creds: ChannelCreds,
    /// The `server_features`, as written, and one more entry if there is a [token file](Self::token_file).
    pub features: Vec<String>,
}

impl ServerConfig {
    /// Returns the `HOST:PORT` to connect to, or `unix:PATH`. The path of an abstract socket starts with a NUL.
    #[must_use]
    pub fn address(&self) -> String {
        if let Some(path) = socket_path(&self.uri).filter(|_| self.port == 0) {
            format!("unix:{path}")
        } else if self.host.contains(':') {
            format!("[{}]:{}", self.host, self.port)
        } else {
            format!("{}:{}", self.host, self.port)
        }
    }

    /// Returns whether resources are kept when this server omits them (`ignore_resource_deletion`).
    #[must_use]
    pub fn ignores_deletion(&self) -> bool {
        self.has_feature("ignore_resource_deletion")
    }

    pub(crate) fn has_feature(&self, name: &str) -> bool {
        self.features.iter().any(|feature| feature.eq_ignore_ascii_case(name))
    }

    /// Returns the file of the first `jwt_token_file` entry in `call_creds` (gRFC A97). Its token is sent with every
    /// call to this server, but only over TLS.
    #[must_use]
    pub fn token_file(&self) -> Option<&Path> {
        self.features.iter().rev().find_map(|feature| feature.strip_prefix(TOKEN_FILE)).map(Path::new)
    }
}

/// The transport security for a management server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ChannelCreds {
    /// Plaintext.
    Insecure,
    /// TLS.
    Tls {
        /// The PEM file of trusted CAs. `None` uses the system's root certificates.
        ca: Option<PathBuf>,
        /// The PEM files of the client's certificate chain and private key.
        identity: Option<(PathBuf, PathBuf)>,
    },
}

/// The client's xDS node identity.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct NodeConfig {
    /// The node ID.
    pub id: String,
    /// The node's cluster.
    pub cluster: String,
    /// The node's region, zone and sub-zone.
    pub locality: Option<(String, String, String)>,
    /// The node metadata.
    pub metadata: Option<Struct>,
}

/// The `user_agent_name` that this library sends.
pub const USER_AGENT: &str = "portolan-rust";
/// The `client_features` that this library sends: it accepts resources in a `Resource` wrapper. Unlike other gRPC
/// clients it supports overprovisioning, so it does not send the feature that disclaims it.
pub const CLIENT_FEATURES: [&str; 1] = ["xds.config.resource-in-sotw"];

impl NodeConfig {
    /// Returns the `Node` message for the first request of a stream.
    #[must_use]
    pub fn to_node(&self) -> Node {
        Node {
            id: self.id.clone(),
            cluster: self.cluster.clone(),
            metadata: self.metadata.clone(),
            locality: self.locality.as_ref().map(|(region, zone, sub_zone)| Locality {
                region: region.clone(),
                zone: zone.clone(),
                sub_zone: sub_zone.clone(),
            }),
            user_agent_name: USER_AGENT.to_owned(),
            user_agent_version_type: Some(UserAgentVersionType::UserAgentVersion(env!("CARGO_PKG_VERSION").to_owned())),
            client_features: CLIENT_FEATURES.map(str::to_owned).to_vec(),
            ..Node::default()
        }
    }
}

/// The source of a bootstrap, for error messages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Origin {
    /// A file.
    File(PathBuf),
    /// The variable [`CONFIG_VARIABLE`].
    Variable,
}

impl std::fmt::Display for Origin {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::File(path) => write!(f, "{}", path.display()),
            Self::Variable => f.write_str(CONFIG_VARIABLE),
        }
    }
}

/// A failure to load the bootstrap.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BootstrapError {
    /// Neither variable is set.
    #[error("no xDS bootstrap: set {FILE_VARIABLE} to the path of the file, or {CONFIG_VARIABLE} to its JSON")]
    Missing,
    /// The file cannot be read.
    #[error("{}: cannot be read: {source}; {FILE_VARIABLE} must name a readable file", path.display())]
    Unreadable {
        /// The file's path.
        path: PathBuf,
        /// The I/O error.
        source: std::io::Error,
    },
    /// The JSON is malformed or has the wrong structure.
    #[error("{origin}: invalid bootstrap: {source}")]
    Malformed {
        /// The source of the bootstrap.
        origin: Origin,
        /// The parse error, with line and column.
        source: serde_json::Error,
    },
    /// A field has an invalid value.
    #[error("{origin}: {field}: {problem}")]
    Field {
        /// The source of the bootstrap.
        origin: Origin,
        /// The field's path, such as `xds_servers[0].server_uri`.
        field: String,
        /// The problem and how to fix it.
        problem: String,
    },
}

#[derive(Deserialize)]
struct RawBootstrap {
    #[serde(default)]
    xds_servers: Vec<RawServer>,
    #[serde(default)]
    node: RawNode,
    client_default_listener_resource_name_template: Option<String>,
    #[serde(default)]
    authorities: BTreeMap<String, RawAuthority>,
}

#[derive(Deserialize)]
struct RawServer {
    server_uri: String,
    #[serde(default)]
    channel_creds: Vec<RawCreds>,
    call_creds: Option<Vec<RawCreds>>,
    /// gRPC ignores features that are not strings.
    #[serde(default)]
    server_features: Vec<Json>,
}

#[derive(Deserialize)]
struct RawCreds {
    #[serde(rename = "type")]
    kind: String,
    /// The schema depends on the credential type.
    #[serde(default)]
    config: Json,
}

#[derive(Deserialize, Default)]
struct RawTls {
    ca_certificate_file: Option<PathBuf>,
    certificate_file: Option<PathBuf>,
    private_key_file: Option<PathBuf>,
}

#[derive(Deserialize, Default)]
struct RawNode {
    #[serde(default)]
    id: String,
    #[serde(default)]
    cluster: String,
    locality: Option<RawLocality>,
    metadata: Option<serde_json::Map<String, Json>>,
}

#[derive(Deserialize)]
struct RawLocality {
    #[serde(default)]
    region: String,
    #[serde(default)]
    zone: String,
    #[serde(default)]
    sub_zone: String,
}

#[derive(Deserialize)]
struct RawAuthority {
    #[serde(default)]
    xds_servers: Vec<RawServer>,
    client_listener_resource_name_template: Option<String>,
}

impl Bootstrap {
    /// Loads the bootstrap from the environment. `variable` looks up an environment variable and `read` reads a file,
    /// for example with [`decode`].
    pub fn from_environment(
        variable: impl Fn(&str) -> Option<String>,
        read: impl FnOnce(&Path) -> std::io::Result<String>,
    ) -> Result<Self, BootstrapError> {
        let set = |name| variable(name).filter(|value| !value.trim().is_empty());
        if let Some(path) = set(FILE_VARIABLE).map(|path| PathBuf::from(path.trim())) {
            let text = read(&path).map_err(|source| BootstrapError::Unreadable { path: path.clone(), source })?;
            return Self::parse(&text, Origin::File(path));
        }
        let text = set(CONFIG_VARIABLE).ok_or(BootstrapError::Missing)?;
        Self::parse(&text, Origin::Variable)
    }

    /// Parses a bootstrap.
    pub fn parse(text: &str, origin: Origin) -> Result<Self, BootstrapError> {
        let raw: RawBootstrap =
            text::deserialize(text).map_err(|source| BootstrapError::Malformed { origin: origin.clone(), source })?;
        let at = Fields { origin };
        if raw.xds_servers.is_empty() {
            return Err(at.wrong(
                "xds_servers",
                "at least one management server is required, such as [{\"server_uri\": \"HOST:PORT\", …}]",
            ));
        }
        let servers = at.servers("xds_servers", raw.xds_servers)?;
        let mut authorities = BTreeMap::new();
        for (name, authority) in raw.authorities {
            let authority = at.authority(&name, authority)?;
            authorities.insert(name, authority);
        }
        let node = NodeConfig {
            id: raw.node.id,
            cluster: raw.node.cluster,
            locality: raw.node.locality.map(|at| (at.region, at.zone, at.sub_zone)),
            metadata: raw.node.metadata.map(to_struct),
        };
        let listener_template =
            raw.client_default_listener_resource_name_template.filter(|it| !it.is_empty()).unwrap_or("%s".to_owned());
        Ok(Self { servers, node, listener_template, authorities })
    }

    /// Applies the Listener name template to a target.
    ///
    /// # Errors
    /// Fails if the bootstrap does not define the authority of the target or of the resulting name.
    pub fn listened(&self, target: Target) -> Result<Target, TargetError> {
        let template = match target.authority() {
            Some(name) => &self.authority(name)?.listener_template,
            None => &self.listener_template,
        };
        let target = target.listened(template);
        if let Some(name) = authority_of(target.listener()) {
            self.authority(name)?;
        }
        Ok(target)
    }

    fn authority(&self, name: &str) -> Result<&Authority, TargetError> {
        self.authorities.get(name).ok_or_else(|| TargetError::Authority {
            authority: name.to_owned(),
            known: self.authorities.keys().cloned().collect(),
        })
    }

    /// Returns the distinct server lists, starting with the top-level one, and the index of each authority's list.
    #[must_use]
    pub fn server_lists(&self) -> (Vec<&[ServerConfig]>, BTreeMap<String, usize>) {
        let (mut lists, mut authorities) = (vec![self.servers.as_slice()], BTreeMap::new());
        for (name, authority) in &self.authorities {
            let servers = if authority.servers.is_empty() { &self.servers } else { &authority.servers };
            let known = lists.iter().position(|list| list == servers);
            authorities.insert(name.clone(), known.unwrap_or(lists.len()));
            if known.is_none() {
                lists.push(servers);
            }
        }
        (lists, authorities)
    }
}

/// Validates fields, and names the invalid one in errors.
struct Fields {
    origin: Origin,
}

impl Fields {
    fn wrong(&self, field: impl Into<String>, problem: impl Into<String>) -> BootstrapError {
        BootstrapError::Field { origin: self.origin.clone(), field: field.into(), problem: problem.into() }
    }

    fn servers(&self, field: &str, servers: Vec<RawServer>) -> Result<Vec<ServerConfig>, BootstrapError> {
        servers.into_iter().enumerate().map(|(i, server)| self.server(&format!("{field}[{i}]"), server)).collect()
    }

    fn authority(&self, name: &str, authority: RawAuthority) -> Result<Authority, BootstrapError> {
        let field = format!("authorities.{name}");
        let template = authority.client_listener_resource_name_template.filter(|template| !template.is_empty());
        let listener_template = template.unwrap_or_else(|| default_template(name));
        let prefix = format!("xdstp://{name}/");
        if !listener_template.starts_with(&prefix) {
            let problem = format!("`{listener_template}` must start with {prefix}");
            return Err(self.wrong(format!("{field}.client_listener_resource_name_template"), problem));
        }
        let servers = self.servers(&format!("{field}.xds_servers"), authority.xds_servers)?;
        Ok(Authority { servers, listener_template })
    }

    fn server(&self, field: &str, server: RawServer) -> Result<ServerConfig, BootstrapError> {
        let uri = &server.server_uri;
        let (host, port) = split_uri(uri).or_else(|| socket_path(uri).map(|_| ("localhost", 0))).ok_or_else(|| {
            let problem = format!("`{uri}` is not HOST:PORT, such as portolan.example.com:7444, or unix:PATH");
            self.wrong(format!("{field}.server_uri"), problem)
        })?;
        let token_file = self.token_file(&format!("{field}.call_creds"), &server.call_creds.unwrap_or_default())?;
        let features = server.server_features.iter().filter_map(Json::as_str).map(str::to_owned);
        Ok(ServerConfig {
            host: host.to_owned(),
            port,
            creds: self.creds(&format!("{field}.channel_creds"), server.channel_creds)?,
            features: features.chain(token_file.map(|file| format!("{TOKEN_FILE}{file}"))).collect(),
            uri: server.server_uri,
        })
    }

    /// As in gRPC, call credentials of an unknown type are ignored.
    fn token_file(&self, field: &str, offered: &[RawCreds]) -> Result<Option<String>, BootstrapError> {
        let Some(i) = offered.iter().position(|creds| creds.kind == "jwt_token_file") else { return Ok(None) };
        match offered[i].config["jwt_token_file"].as_str() {
            Some(file) if !file.is_empty() => Ok(Some(file.to_owned())),
            _ => Err(self.wrong(format!("{field}[{i}].config.jwt_token_file"), "required: the path of the token file")),
        }
    }

    fn creds(&self, field: &str, offered: Vec<RawCreds>) -> Result<ChannelCreds, BootstrapError> {
        let kinds: Vec<&str> = offered.iter().map(|creds| creds.kind.as_str()).collect();
        let problem = format!(
            "none of [{}] is supported; add {{\"type\": \"tls\"}} or {{\"type\": \"insecure\"}}",
            kinds.join(", ")
        );
        for (i, creds) in offered.into_iter().enumerate() {
            match creds.kind.as_str() {
                "insecure" => return Ok(ChannelCreds::Insecure),
                "tls" => return self.tls(&format!("{field}[{i}].config"), creds.config),
                _ => {}
            }
        }
        Err(self.wrong(field, problem))
    }

    fn tls(&self, field: &str, config: Json) -> Result<ChannelCreds, BootstrapError> {
        let tls: Option<RawTls> =
            serde_json::from_value(config).map_err(|error| self.wrong(field, error.to_string()))?;
        let tls = tls.unwrap_or_default();
        let identity = match (tls.certificate_file, tls.private_key_file) {
            (Some(certificate), Some(key)) => Some((certificate, key)),
            (None, None) => None,
            (Some(_), None) => {
                return Err(self.wrong(format!("{field}.private_key_file"), "required when certificate_file is set"));
            }
            (None, Some(_)) => {
                return Err(self.wrong(format!("{field}.certificate_file"), "required when private_key_file is set"));
            }
        };
        Ok(ChannelCreds::Tls { ca: tls.ca_certificate_file, identity })
    }
}

fn strip_scheme<'a>(uri: &'a str, scheme: &str) -> Option<&'a str> {
    uri.split_at_checked(scheme.len()).filter(|(start, _)| start.eq_ignore_ascii_case(scheme)).map(|(_, rest)| rest)
}

/// The path of `unix:PATH`, `unix:///ABSOLUTE-PATH` or `unix-abstract:NAME`.
fn socket_path(uri: &str) -> Option<String> {
    if let Some(name) = strip_scheme(uri, "unix-abstract:") {
        return (!name.is_empty()).then(|| format!("\0{name}"));
    }
    let path = strip_scheme(uri, "unix:")?;
    let path = path.strip_prefix("//").map_or(Some(path), |path| path.starts_with('/').then_some(path))?;
    (!path.is_empty()).then(|| path.to_owned())
}

/// Parses `HOST:PORT` or `[V6]:PORT`, optionally prefixed by a scheme such as `dns:` or `dns:///`.
fn split_uri(uri: &str) -> Option<(&str, u16)> {
    let rest = ["dns:///", "dns:", "ipv4:", "ipv6:"].iter().find_map(|scheme| strip_scheme(uri, scheme)).unwrap_or(uri);
    let (host, port) = rest.rsplit_once(':')?;
    let port: u16 = port.parse().ok().filter(|port| *port > 0)?;
    let host = match host.strip_prefix('[') {
        Some(inner) => inner.strip_suffix(']').filter(|inner| inner.parse::<std::net::Ipv6Addr>().is_ok())?,
        None if host.contains([':', '/', ' ', ']']) => return None,
        None => host,
    };
    (!host.is_empty()).then_some((host, port))
}

fn to_struct(fields: serde_json::Map<String, Json>) -> Struct {
    Struct { fields: fields.into_iter().map(|(name, value)| (name, to_value(value))).collect() }
}

fn to_value(json: Json) -> Value {
    let kind = match json {
        Json::Null => Kind::NullValue(NullValue::NullValue.into()),
        Json::Bool(value) => Kind::BoolValue(value),
        // A protobuf number is a double: every JSON number fits, large integers rounded.
        Json::Number(value) => Kind::NumberValue(value.as_f64().unwrap_or(f64::NAN)),
        Json::String(value) => Kind::StringValue(value),
        Json::Array(values) => Kind::ListValue(ListValue { values: values.into_iter().map(to_value).collect() }),
        Json::Object(fields) => Kind::StructValue(to_struct(fields)),
    };
    Value { kind: Some(kind) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Bootstrap, BootstrapError> {
        Bootstrap::parse(text, Origin::File("boot.json".into()))
    }

    const WHOLE: &str = r#"{
        "xds_servers": [
            {"server_uri": "portolan.use1-a.example.com:7444",
             "channel_creds": [{"type": "google_default"},
                {"type": "tls", "config": {"ca_certificate_file": "/ca", "certificate_file": "/cert", "private_key_file": "/key", "refresh_interval": "60s"}},
                {"type": "insecure"}],
             "server_features": ["xds_v3", 7, "ignore_resource_deletion"]},
            {"server_uri": "dns:///[::1]:7445", "channel_creds": [{"type": "insecure"}]}],
        "node": {"id": "n1", "cluster": "use1-a", "locality": {"region": "us-east", "zone": "us-east-1a"},
                 "metadata": {"team": "shop", "n": 1.5, "deep": [true, null, {"a": "b"}]}},
        "authorities": {"other": {"xds_servers": [{"server_uri": "x:1", "channel_creds": [{"type": "insecure"}]}]}},
        "certificate_providers": {"unknown": {}}
    }"#;

    #[test]
    fn a_whole_bootstrap_is_read() {
        let bootstrap = parse(WHOLE).unwrap();
        assert_eq!(bootstrap.servers.len(), 2);
        let first = &bootstrap.servers[0];
        assert_eq!((first.host.as_str(), first.port), ("portolan.use1-a.example.com", 7444));
        assert_eq!(
            first.creds,
            ChannelCreds::Tls { ca: Some("/ca".into()), identity: Some(("/cert".into(), "/key".into())) }
        );
        assert!(first.ignores_deletion());
        let second = &bootstrap.servers[1];
        assert_eq!((second.host.as_str(), second.address().as_str()), ("::1", "[::1]:7445"));
        assert!(bootstrap.authorities.contains_key("other"));
        let bare = parse(r#"{"xds_servers": [{"server_uri": "h:1", "channel_creds": [{"type": "tls"}]}]}"#).unwrap();
        assert_eq!(bare.servers[0].creds, ChannelCreds::Tls { ca: None, identity: None }, "system root certificates");

        let node = bootstrap.node.to_node();
        assert_eq!(node.user_agent_name, "portolan-rust");
        assert_eq!(node.client_features, CLIENT_FEATURES);
        let locality = node.locality.unwrap();
        assert_eq!(
            (locality.region.as_str(), locality.zone.as_str(), locality.sub_zone.as_str()),
            ("us-east", "us-east-1a", "")
        );
        assert_eq!(node.metadata.unwrap().fields.len(), 3);
    }

    #[test]
    fn a_bootstrap_is_the_same_however_it_was_saved() {
        let clean = parse(WHOLE).unwrap();
        let marked = format!("\u{feff}{}", WHOLE.replace('\n', "\r\n"));
        assert_eq!(parse(&marked).unwrap(), clean);
        for text in [WHOLE, &marked] {
            let utf16 = |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
            for bytes in [text.as_bytes().to_vec(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
                assert_eq!(parse(&decode(&bytes).unwrap()).unwrap(), clean);
            }
        }
        for (standard, typed) in [
            ("xds_servers", "xdsServers"),
            ("\"locality\"", "\"Locality \""),
            ("ca_certificate_file", "CA_CERTIFICATE_FILE"),
            ("\"tls\"", "\" TLS\""),
            (":7444", ":7444 "),
            ("us-east-1a", " us-east-1a\u{a0}"),
        ] {
            assert_eq!(parse(&WHOLE.replace(standard, typed)).unwrap(), clean, "{typed}");
        }
        let own_names = parse(&WHOLE.replace("team", "Zone").replace("other", "Node")).unwrap();
        assert!(own_names.node.metadata.unwrap().fields.contains_key("Zone"));
        assert!(own_names.authorities.contains_key("Node"));

        assert!(decode(b"{\"id\": \"caf\xe9\"}").unwrap_err().to_string().contains("save it as UTF-8"));
        for (text, hint) in [
            ("{\n// servers\n}", "line 2 column 1; remove the comment"),
            ("```json\n{}\n```", "Markdown code fence"),
            ("\r\n", "it is empty"),
            ("{“node”: {}}", "straight double quotes"),
            ("{\u{a0}}", "non-breaking space"),
            (r#"{"id": "C:\certs"}"#, "each backslash"),
        ] {
            let error = parse(text).unwrap_err().to_string();
            assert!(error.contains(hint), "{error}");
        }
    }

    #[test]
    fn unix_addresses_and_token_files_are_read() {
        let server = |uri: &str, call_creds: &str| {
            let creds = format!(r#""channel_creds": [{{"type": "tls"}}], "call_creds": {call_creds}"#);
            parse(&format!(r#"{{"xds_servers": [{{"server_uri": "{uri}", {creds}}}]}}"#))
                .map(|it| it.servers[0].clone())
        };
        for (uri, address) in [
            ("unix:xds.sock", "unix:xds.sock"),
            ("unix:/run/xds", "unix:/run/xds"),
            ("UNIX:///run/xds", "unix:/run/xds"),
            ("unix-abstract:xds", "unix:\0xds"),
        ] {
            let server = server(uri, "null").unwrap();
            assert_eq!((server.address().as_str(), server.host.as_str()), (address, "localhost"));
        }
        let token = r#"[{"type": "other"}, {"type": "jwt_token_file", "config": {"jwt_token_file": "/token"}}]"#;
        assert_eq!(server("h:1", token).unwrap().token_file(), Some(Path::new("/token")));
        assert_eq!(server("h:1", r#"[{"type": "other"}]"#).unwrap().token_file(), None);
        let error = server("h:1", r#"[{"type": "jwt_token_file"}]"#).unwrap_err().to_string();
        assert!(error.contains("xds_servers[0].call_creds[0].config.jwt_token_file: required"), "{error}");
    }

    #[test]
    fn each_error_names_its_field_and_its_fix() {
        #[track_caller]
        fn check(text: &str, expected: &str) {
            let error = parse(text).unwrap_err().to_string();
            assert!(error.starts_with("boot.json: ") && error.contains(expected), "{error}");
        }
        let server = |uri: &str, creds: &str| {
            format!(r#"{{"xds_servers": [{{"server_uri": "{uri}", "channel_creds": {creds}}}]}}"#)
        };
        check("{", "invalid bootstrap: EOF");
        check("{}", "xds_servers: at least one");
        check(r#"{"xds_servers": [{"channel_creds": []}]}"#, "missing field `server_uri`");
        for uri in [
            "nowhere",
            "host:",
            "host:0",
            "host:70000",
            ":80",
            "http://h:80",
            "::1:80",
            "[no]:80",
            "unix:",
            "unix://host/sock",
        ] {
            check(&server(uri, r#"[{"type": "insecure"}]"#), "xds_servers[0].server_uri: `");
        }
        check(&server("h:1", "[]"), "channel_creds: none of [] is supported");
        check(&server("h:1", r#"[{"type": "google_default"}]"#), "none of [google_default]");
        let foreign = r#""authorities": {"a": {"client_listener_resource_name_template": "xdstp://b/%s"}, "#;
        check(
            &WHOLE.replacen(r#""authorities": {"#, foreign, 1),
            "authorities.a.client_listener_resource_name_template",
        );
        check(
            &server("h:1", r#"[{"type": "tls", "config": {"ca_certificate_file": "/ca", "certificate_file": "/c"}}]"#),
            "config.private_key_file: required when certificate_file is set",
        );
    }

    #[test]
    fn a_target_has_the_name_that_its_authority_says_and_an_authority_its_servers() {
        let text = WHOLE.replacen(
            r#""authorities": {"#,
            r#""client_default_listener_resource_name_template": "xdstp://other/envoy.config.listener.v3.Listener/%s",
               "authorities": {"bare": {"client_listener_resource_name_template": "xdstp://bare/L/%s?env=prod"}, "#,
            1,
        );
        let bootstrap = parse(&text).unwrap();
        let (lists, authorities) = bootstrap.server_lists();
        assert_eq!(lists, [&bootstrap.servers, &bootstrap.authorities["other"].servers]);
        assert_eq!(authorities, BTreeMap::from([("bare".to_owned(), 0), ("other".to_owned(), 1)]));
        let listener = |bootstrap: &Bootstrap, target: &str| {
            bootstrap.listened(target.parse().unwrap()).map(|target| target.listener().to_owned())
        };
        let other = "xdstp://other/envoy.config.listener.v3.Listener/checkout.shop";
        assert_eq!(listener(&bootstrap, "xds://other/checkout.shop").unwrap(), other);
        assert_eq!(listener(&bootstrap, "xds:///checkout.shop").unwrap(), other, "by the default template");
        assert_eq!(listener(&bootstrap, "xds://bare/checkout.shop").unwrap(), "xdstp://bare/L/checkout.shop?env=prod");
        let plain = parse(WHOLE).unwrap();
        assert_eq!(listener(&plain, "xds:///checkout.shop").unwrap(), "checkout.shop");
        let unknown = listener(&plain, "xds://nobody/checkout.shop").unwrap_err();
        assert_eq!(unknown.to_string(), "the bootstrap has no authority `nobody`; known authorities: other");
    }

    #[test]
    fn the_file_wins_over_the_inline_configuration() {
        let both = |name: &str| (name == FILE_VARIABLE || name == CONFIG_VARIABLE).then(|| "value".to_owned());
        let read = Bootstrap::from_environment(both, |path| {
            assert_eq!(path, Path::new("value"));
            Ok(WHOLE.to_owned())
        });
        assert_eq!(read.unwrap().node.id, "n1");

        let inline = |name: &str| (name == CONFIG_VARIABLE).then(|| WHOLE.to_owned());
        assert!(Bootstrap::from_environment(inline, |_| panic!("no file is named")).is_ok());

        let nothing = Bootstrap::from_environment(|_| Some(String::new()), |_| panic!("no file is named"));
        assert!(matches!(nothing, Err(BootstrapError::Missing)));

        let gone = Bootstrap::from_environment(both, |_| Err(std::io::ErrorKind::NotFound.into()));
        assert!(gone.unwrap_err().to_string().starts_with("value: cannot be read"));
    }
}
