//! Mutual TLS between network gateways. The Secrets only name files, which Envoy reads again when they are replaced, so
//! the control plane never has a gateway's key.

use envoy_types::pb::envoy::config::core::v3::TransportSocket;
use envoy_types::pb::envoy::config::core::v3::data_source::Specifier;
use envoy_types::pb::envoy::extensions::transport_sockets::tls::v3::common_tls_context::{
    CombinedCertificateValidationContext, ValidationContextType,
};
use envoy_types::pb::envoy::extensions::transport_sockets::tls::v3::secret::Type;
use envoy_types::pb::envoy::extensions::transport_sockets::tls::v3::subject_alt_name_matcher::SanType;
use envoy_types::pb::envoy::extensions::transport_sockets::tls::v3::{
    CertificateValidationContext, CommonTlsContext, DownstreamTlsContext, SdsSecretConfig, Secret, TlsCertificate,
    UpstreamTlsContext,
};
use envoy_types::pb::google::protobuf::BoolValue;
use envoy_types::util::pack_any;
use portolan_federation::identity::SpiffeId;
use portolan_topology::names::ClusterName;
use portolan_topology::topology::Cluster;

use super::PREFIX;
use crate::resources::Kind;
use crate::resources::cluster::u32_value;
use crate::resources::gateway::{GatewayResources, tls};
use crate::resources::listener::over_ads;

const CERTIFICATE: &str = "certificate";
const CAS: &str = "cas";

pub(super) fn add_secrets(resources: &mut GatewayResources, files: &[String; 3]) {
    let [certificate_chain, private_key, trusted_ca] = files.clone().map(|file| tls::source(Specifier::Filename(file)));
    for (name, content) in [
        (CERTIFICATE, Type::TlsCertificate(TlsCertificate { certificate_chain, private_key, ..Default::default() })),
        (CAS, Type::ValidationContext(CertificateValidationContext { trusted_ca, ..Default::default() })),
    ] {
        let name = secret(name).name;
        resources.add(Kind::Sds, &name, &Secret { name: name.clone(), r#type: Some(content) });
    }
}

/// Accepts the network gateways of `peers`.
pub(super) fn server<'a>(trust_domain: &str, peers: impl IntoIterator<Item = &'a Cluster>) -> TransportSocket {
    tls::socket(pack_any(DownstreamTlsContext {
        common_tls_context: common(gateways_of(trust_domain, peers)),
        require_client_certificate: Some(BoolValue { value: true }),
        ..DownstreamTlsContext::default()
    }))
}

/// Accepts only the network gateway of `peer`, and names the cluster `own` to it.
pub(super) fn client(trust_domain: &str, own: &ClusterName, peer: &Cluster) -> TransportSocket {
    tls::socket(pack_any(UpstreamTlsContext {
        common_tls_context: common(gateways_of(trust_domain, [peer])),
        sni: own.to_string(),
        // A resumed session would skip the check of the certificates.
        max_session_keys: u32_value(0),
        ..UpstreamTlsContext::default()
    }))
}

fn common(identities: CertificateValidationContext) -> Option<CommonTlsContext> {
    let validation = ValidationContextType::CombinedValidationContext(CombinedCertificateValidationContext {
        default_validation_context: Some(identities),
        validation_context_sds_secret_config: Some(secret(CAS)),
        ..Default::default()
    });
    Some(CommonTlsContext {
        tls_params: tls::parameters(),
        alpn_protocols: vec!["h2".to_owned()],
        tls_certificate_sds_secret_configs: vec![secret(CERTIFICATE)],
        validation_context_type: Some(validation),
        ..CommonTlsContext::default()
    })
}

fn gateways_of<'a>(domain: &str, clusters: impl IntoIterator<Item = &'a Cluster>) -> CertificateValidationContext {
    let id = |it: &Cluster| tls::alt_name(SanType::Uri, &SpiffeId::of_network_gateway(domain, &it.name).to_string());
    CertificateValidationContext {
        match_typed_subject_alt_names: clusters.into_iter().map(id).collect(),
        ..Default::default()
    }
}

fn secret(name: &str) -> SdsSecretConfig {
    SdsSecretConfig { name: format!("{PREFIX}{name}"), sds_config: Some(over_ads()) }
}
