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
use portolan_topology::topology::{Cluster, Topology};

use super::PREFIX;
use crate::resources::Kind;
use crate::resources::cluster::u32_value;
use crate::resources::gateway::{GatewayResources, tls};
use crate::resources::listener::over_ads;

const CERTIFICATE: &str = "certificate";
const CAS: &str = "cas";
/// The CAs and the admitted identities. In the Listener, a change of the topology would end open streams.
const CLIENTS: &str = "clients";

pub(super) fn add_secrets(resources: &mut GatewayResources, topology: &Topology, files: &[String; 3]) {
    let [certificate_chain, private_key, trusted_ca] = files.clone().map(|file| tls::source(Specifier::Filename(file)));
    let with_cas =
        |rest| Type::ValidationContext(CertificateValidationContext { trusted_ca: trusted_ca.clone(), ..rest });
    for (name, content) in [
        (CERTIFICATE, Type::TlsCertificate(TlsCertificate { certificate_chain, private_key, ..Default::default() })),
        (CLIENTS, with_cas(gateways_of(&topology.name, topology.clusters()))),
        (CAS, with_cas(CertificateValidationContext::default())),
    ] {
        let name = secret(name).name;
        resources.add(Kind::Sds, &name, &Secret { name: name.clone(), r#type: Some(content) });
    }
}

/// Accepts the network gateways of the topology's clusters.
pub(super) fn server() -> TransportSocket {
    tls::socket(pack_any(DownstreamTlsContext {
        common_tls_context: common(ValidationContextType::ValidationContextSdsSecretConfig(secret(CLIENTS))),
        require_client_certificate: Some(BoolValue { value: true }),
        ..DownstreamTlsContext::default()
    }))
}

/// Accepts only the network gateway of `peer`.
pub(super) fn client(trust_domain: &str, peer: &Cluster) -> TransportSocket {
    let validation = CombinedCertificateValidationContext {
        default_validation_context: Some(gateways_of(trust_domain, [peer])),
        validation_context_sds_secret_config: Some(secret(CAS)),
        ..Default::default()
    };
    tls::socket(pack_any(UpstreamTlsContext {
        common_tls_context: common(ValidationContextType::CombinedValidationContext(validation)),
        // A resumed session would skip the check of the certificates.
        max_session_keys: u32_value(0),
        ..UpstreamTlsContext::default()
    }))
}

fn common(validation: ValidationContextType) -> Option<CommonTlsContext> {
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
