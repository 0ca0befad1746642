//! The TLS settings that gateways' listeners and clusters share.

use bytes::Bytes;
use envoy_types::pb::envoy::config::cluster::v3::Cluster;
use envoy_types::pb::envoy::config::core::v3::data_source::Specifier;
use envoy_types::pb::envoy::config::core::v3::transport_socket::ConfigType;
use envoy_types::pb::envoy::config::core::v3::{DataSource, TransportSocket};
use envoy_types::pb::envoy::extensions::transport_sockets::tls::v3::common_tls_context::ValidationContextType;
use envoy_types::pb::envoy::extensions::transport_sockets::tls::v3::subject_alt_name_matcher::SanType;
use envoy_types::pb::envoy::extensions::transport_sockets::tls::v3::tls_parameters::TlsProtocol;
use envoy_types::pb::envoy::extensions::transport_sockets::tls::v3::{
    CertificateValidationContext, CommonTlsContext, SubjectAltNameMatcher, TlsParameters, UpstreamTlsContext,
};
use envoy_types::pb::envoy::r#type::matcher::v3::StringMatcher;
use envoy_types::pb::envoy::r#type::matcher::v3::string_matcher::MatchPattern;
use envoy_types::pb::google::protobuf::Any;
use envoy_types::util::pack_any;
use portolan_core::gateway::backend_tls::BackendTls;
use prost::Message;

/// Where Envoy's images, Debian and Alpine keep the system's CA certificates.
const SYSTEM_CAS: &str = "/etc/ssl/certs/ca-certificates.crt";

pub(super) fn socket(context: Any) -> TransportSocket {
    TransportSocket {
        name: "envoy.transport_sockets.tls".to_owned(),
        config_type: Some(ConfigType::TypedConfig(context)),
    }
}

pub(super) fn source(specifier: Specifier) -> Option<DataSource> {
    Some(DataSource { specifier: Some(specifier), ..DataSource::default() })
}

pub(super) fn alt_name(kind: SanType, name: &str) -> SubjectAltNameMatcher {
    let matcher = StringMatcher { match_pattern: Some(MatchPattern::Exact(name.to_owned())), ignore_case: false };
    SubjectAltNameMatcher { san_type: kind.into(), matcher: Some(matcher), ..SubjectAltNameMatcher::default() }
}

/// As a client, Envoy offers at most TLS 1.2 by default.
pub(super) fn parameters() -> Option<TlsParameters> {
    Some(TlsParameters { tls_maximum_protocol_version: TlsProtocol::TlSv13.into(), ..TlsParameters::default() })
}

/// The encoded fields that make a service's Cluster use `tls`.
pub(super) fn cluster_fields(tls: &BackendTls, http2: bool) -> Bytes {
    let hostnames = tls.hostnames.iter().map(|name| alt_name(SanType::Dns, name));
    let validation = CertificateValidationContext {
        trusted_ca: source(tls.cas.clone().map_or(Specifier::Filename(SYSTEM_CAS.to_owned()), Specifier::InlineString)),
        match_typed_subject_alt_names: hostnames
            .chain(tls.uris.iter().map(|uri| alt_name(SanType::Uri, uri)))
            .collect(),
        ..CertificateValidationContext::default()
    };
    let common = CommonTlsContext {
        tls_params: parameters(),
        alpn_protocols: vec![if http2 { "h2" } else { "http/1.1" }.to_owned()],
        validation_context_type: Some(ValidationContextType::ValidationContext(validation)),
        ..CommonTlsContext::default()
    };
    let context =
        UpstreamTlsContext { common_tls_context: Some(common), sni: tls.server_name.clone(), ..Default::default() };
    Cluster { transport_socket: Some(socket(pack_any(context))), ..Cluster::default() }.encode_to_vec().into()
}
