//! Reduces Kubernetes objects to the fields that are used. Pure. An unusable object is rejected as a whole, with a
//! reason. A harmless problem causes a warning, and the rest of the object is used.

use std::net::IpAddr;

use k8s_openapi::api::core::v1 as core;
use k8s_openapi::api::discovery::v1 as discovery;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use portolan_core::gateway::snapshot::is_http2;
use portolan_topology::names::{ServiceId, ZoneName};
use portolan_topology::service::{Health, Port};

use crate::source::details::{Routing, Unapplied};
use crate::source::objects::{
    Location, Locations, NODE_ZONE, SERVICE_NAME, Service, Settings, Slice, SliceEndpoint, SlicePort, families, health,
    is_tcp, port_name, port_number,
};

/// The result of projecting an object.
#[derive(Debug)]
pub(super) struct Projected<P> {
    /// The projection. `None` if the object is irrelevant, and an error if it is unusable.
    pub kept: Result<Option<P>, String>,
    /// Warnings about the object.
    pub odd: Vec<String>,
}

impl<P> Projected<P> {
    pub(super) fn of(kept: Result<Option<P>, String>) -> Self {
        Self { kept, odd: Vec::new() }
    }
}

/// A Service, with the fields that gateways need.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ServiceObject {
    /// The part that is joined with the Service's slices.
    pub joined: Service,
    /// Its ports that speak HTTP/2 in plain text.
    pub cleartext_http2: Vec<u16>,
}

/// A Service.
pub(super) fn service(object: core::Service) -> Projected<ServiceObject> {
    let mut odd = Vec::new();
    let kept = read_service(&object, &mut odd);
    Projected { kept, odd }
}

fn read_service(object: &core::Service, odd: &mut Vec<String>) -> Result<Option<ServiceObject>, String> {
    let (name, namespace) = (object.metadata.name.as_deref(), object.metadata.namespace.as_deref());
    let id =
        ServiceId::new(name.unwrap_or_default(), namespace.unwrap_or_default()).map_err(|error| error.to_string())?;
    let Some(spec) = &object.spec else { return Err("it has no spec".to_owned()) };
    let unapplied = Unapplied::from(Routing {
        r#type: spec.type_.as_deref(),
        external_name: spec.external_name.as_deref(),
        internal_traffic_policy: spec.internal_traffic_policy.as_deref(),
        session_affinity: spec.session_affinity.as_deref(),
        traffic_distribution: spec.traffic_distribution.as_deref(),
    });
    let settings = settings(&object.metadata, odd);
    let all = spec.ports.as_deref().unwrap_or_default();
    if all.is_empty() && !unapplied.alias {
        return Err("it has no ports, so clients cannot call it".to_owned());
    }
    let (mut ports, mut cleartext_http2) = (Vec::<Port>::with_capacity(all.len()), Vec::new());
    for port in all.iter().filter(|port| is_tcp(port.protocol.as_deref())) {
        let number = port_number(port.port.into()).ok_or_else(|| format!("{} is not a port", port.port))?;
        if ports.iter().any(|known| known.number == number) {
            return Err(format!("duplicate port {number}"));
        }
        ports.push(Port { number, name: port_name(port.name.as_deref()) });
        cleartext_http2.extend(is_http2(port.app_protocol.as_deref()).then_some(number));
    }
    let families = families(spec.ip_families.iter().flatten());
    Ok(Some(ServiceObject { joined: Service { id, families, ports, settings, unapplied }, cleartext_http2 }))
}

/// An EndpointSlice, with what Events about it need.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SliceObject {
    /// The part that is joined with the slice's Service.
    pub joined: Slice,
    /// Without the UID, `kubectl describe` would not show an Event.
    pub uid: Option<Box<str>>,
}

/// An EndpointSlice. Pod names are kept only if `pods` are watched, because they are unused otherwise.
pub(super) fn slice(object: discovery::EndpointSlice, pods: bool) -> Projected<SliceObject> {
    let mut odd = Vec::new();
    let joined = read_slice(&object, pods, &mut odd);
    let uid = object.metadata.uid.map(String::into_boxed_str);
    Projected { kept: joined.map(|joined| joined.map(|joined| SliceObject { joined, uid })), odd }
}

fn read_slice(object: &discovery::EndpointSlice, pods: bool, odd: &mut Vec<String>) -> Result<Option<Slice>, String> {
    // Ignore a slice that belongs to no Service.
    let Some(service) = object.metadata.labels.as_ref().and_then(|labels| labels.get(SERVICE_NAME)) else {
        return Ok(None);
    };
    let namespace = object.metadata.namespace.as_deref().unwrap_or_default();
    let service = ServiceId::new(service, namespace).map_err(|error| error.to_string())?;
    if !matches!(object.address_type.as_str(), "IPv4" | "IPv6") {
        odd.push(format!(
            "addresses of type {} are ignored: xDS clients support only IP addresses",
            object.address_type
        ));
        return Ok(None);
    }
    let mut ports = Vec::with_capacity(object.ports.as_ref().map_or(0, Vec::len));
    for port in object.ports.iter().flatten().filter(|port| is_tcp(port.protocol.as_deref())) {
        // A port without a number means all ports, which a client cannot dial.
        let Some(number) = port.port else { continue };
        let number = port_number(number.into()).ok_or_else(|| format!("{number} is not a port"))?;
        ports.push(SlicePort { name: port_name(port.name.as_deref()), number });
    }
    let (mut locations, mut endpoints) = (Locations::default(), Vec::with_capacity(object.endpoints.len()));
    let mut hosts = Vec::new();
    for endpoint in &object.endpoints {
        let (address, health) = read_endpoint(endpoint, &object.address_type)?;
        let location = locations.shared(read_location(endpoint, odd));
        let pod = endpoint.target_ref.as_ref().filter(|target| pods && target.kind.as_deref() == Some("Pod"));
        let pod = pod.and_then(|target| target.name.as_deref().map(Into::into));
        hosts.extend(endpoint.hostname.as_deref().map(|host| (host.into(), address)));
        endpoints.push(SliceEndpoint { address, health, location, pod });
    }
    Ok(Some(Slice { service, ports, endpoints, hosts: hosts.into() }))
}

fn read_endpoint(endpoint: &discovery::Endpoint, family: &str) -> Result<(IpAddr, Health), String> {
    // All addresses of an endpoint belong to one Pod, and Kubernetes lets consumers use only the first.
    let text = endpoint.addresses.first().ok_or("an endpoint has no address")?;
    let address: Option<IpAddr> = text.parse().ok();
    let address = address.filter(|address| address.is_ipv4() == (family == "IPv4"));
    let address = address.ok_or_else(|| format!("`{text}` is not an {family} address"))?;
    let (ready, serving, terminating) = endpoint
        .conditions
        .as_ref()
        .map_or((None, None, None), |conditions| (conditions.ready, conditions.serving, conditions.terminating));
    Ok((address, health(ready, serving, terminating)))
}

fn read_location(endpoint: &discovery::Endpoint, odd: &mut Vec<String>) -> Location {
    let zone = endpoint.zone.as_deref().filter(|zone| !zone.is_empty()).and_then(|zone| read_zone(zone, odd));
    Location { node: endpoint.node_name.as_deref().filter(|_| zone.is_none()).map(Into::into), zone }
}

/// Parses a zone. An invalid one is reported once per slice, not once per endpoint.
fn read_zone(zone: &str, odd: &mut Vec<String>) -> Option<ZoneName> {
    let wrong = match ZoneName::new(zone) {
        Ok(zone) => return Some(zone),
        Err(error) => format!("its zone is ignored: {error}"),
    };
    if !odd.contains(&wrong) {
        odd.push(wrong);
    }
    None
}

/// The settings from a Pod's annotations, if it has any.
pub(super) fn pod(metadata: &ObjectMeta) -> Projected<Settings> {
    let mut odd = Vec::new();
    let settings = settings(metadata, &mut odd);
    Projected { kept: Ok((!settings.is_empty()).then_some(settings)), odd }
}

/// A Node's zone. The region comes from the topology, not from the Node's label.
pub(super) fn node(metadata: &ObjectMeta) -> Projected<ZoneName> {
    let Some(zone) = metadata.labels.as_ref().and_then(|labels| labels.get(NODE_ZONE)).filter(|zone| !zone.is_empty())
    else {
        return Projected::of(Ok(None));
    };
    let mut odd = Vec::new();
    let kept = read_zone(zone, &mut odd);
    Projected { kept: Ok(kept), odd }
}

/// The settings from an object's Portolan annotations.
fn settings(metadata: &ObjectMeta, odd: &mut Vec<String>) -> Settings {
    let texts = metadata.annotations.iter().flatten().map(|(key, text)| (key.as_str(), text.as_str()));
    let label = |key: &str| metadata.labels.as_ref()?.get(key).map(String::as_str);
    let (settings, errors) = Settings::read(texts, &label);
    odd.extend(errors.into_iter().map(|(key, wrong)| format!("{key}: {wrong}")));
    settings
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn an_unusable_service_reports_why() {
        let read = |spec: Value| {
            let object = json!({"metadata": {"name": "a", "namespace": "shop"}, "spec": spec});
            service(serde_json::from_value(object).unwrap()).kept
        };
        for (spec, why) in [
            (Value::Null, "it has no spec"),
            (json!({}), "it has no ports, so clients cannot call it"),
            (json!({"ports": [{"port": 0}]}), "0 is not a port"),
            (json!({"ports": [{"port": 65_536}]}), "65536 is not a port"),
            (json!({"ports": [{"name": "a", "port": 80}, {"name": "b", "port": 80}]}), "duplicate port 80"),
        ] {
            assert_eq!(read(spec), Err(why.to_owned()));
        }
        // Each protocol has ports of its own.
        let dns = read(json!({"ports": [{"name": "udp", "port": 53, "protocol": "UDP"}, {"name": "tcp", "port": 53}]}));
        assert_eq!(dns.unwrap().unwrap().joined.ports, [Port { number: 53, name: Some("tcp".into()) }]);
    }

    /// A slice with one endpoint that has only an address, and with `field` replaced.
    fn slice_with(field: &str, value: Value) -> Projected<SliceObject> {
        let mut object = json!({
            "metadata": {"name": "a-1", "namespace": "shop", "labels": {"kubernetes.io/service-name": "a"}},
            "addressType": "IPv4",
            "ports": [{"port": 8080}],
            "endpoints": [{"addresses": ["10.1.0.1"]}],
        });
        object[field] = value;
        slice(serde_json::from_value(object).unwrap(), true)
    }

    #[test]
    fn a_slice_may_lack_fields_and_reports_missing_required_ones() {
        // How many ports and endpoints are kept.
        for (field, value, wanted) in [
            ("metadata", json!({"name": "a-1", "namespace": "shop"}), Ok(None)),
            ("ports", Value::Null, Ok(Some((0, 1)))),
            ("ports", json!([{"name": "all"}]), Ok(Some((0, 1)))),
            ("ports", json!([{"port": 0}]), Err("0 is not a port")),
            ("endpoints", Value::Null, Ok(Some((1, 0)))),
            ("endpoints", json!([{}]), Err("an endpoint has no address")),
            ("endpoints", json!([{"addresses": ["fd00:1::1"]}]), Err("`fd00:1::1` is not an IPv4 address")),
            ("endpoints", json!([{"addresses": ["a.example"]}]), Err("`a.example` is not an IPv4 address")),
            ("addressType", json!("IPv6"), Err("`10.1.0.1` is not an IPv6 address")),
            ("addressType", json!("FQDN"), Ok(None)),
        ] {
            let kept = slice_with(field, value).kept.map(|kept| kept.map(|kept| kept.joined));
            let counted = kept.map(|kept| kept.map(|slice| (slice.ports.len(), slice.endpoints.len())));
            assert_eq!(counted, wanted.map_err(str::to_owned), "{field}");
        }
    }

    #[test]
    fn an_endpoint_with_only_an_address_is_ready_and_in_no_zone() {
        let read = slice_with("endpoints", json!([{"addresses": ["10.1.0.1"]}]));
        let (address, location) = (IpAddr::from([10, 1, 0, 1]), Location::default().into());
        let wanted = SliceEndpoint { address, health: Health::Ready, location, pod: None };
        assert_eq!((read.kept.unwrap().unwrap().joined.endpoints, read.odd.len()), (vec![wanted], 0));
    }

    #[test]
    fn an_invalid_zone_is_reported_once_and_the_nodes_zone_is_used() {
        let endpoint = |address: &str| json!({"addresses": [address], "zone": "DC 1", "nodeName": "n"});
        let read = slice_with("endpoints", json!([endpoint("10.1.0.1"), endpoint("10.1.0.2")]));
        let wrong = "`DC 1` is not a valid zone name: only letters, digits, `-`, `_` and `.` are allowed";
        assert_eq!(read.odd, [format!("its zone is ignored: {wrong}")]);
        let endpoints = read.kept.unwrap().unwrap().joined.endpoints;
        assert!(endpoints.iter().all(|endpoint| endpoint.location.node.as_deref() == Some("n")), "{endpoints:?}");
    }

    #[test]
    fn a_node_without_labels_is_in_no_zone() {
        let read = node(&ObjectMeta::default());
        assert_eq!((read.kept, read.odd.len()), (Ok(None), 0));
    }
}
