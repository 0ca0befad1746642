//! The Service fields that do not apply to xDS clients, and the hostnames of endpoints. Both sources report them alike.

use portolan_core::catalog::details::ServiceDetails;

use super::objects::{Service, Slice};

/// The fields of a Service's `spec` that steer kube-proxy or DNS.
#[derive(Debug, Clone, Copy)]
pub(super) struct Routing<'a> {
    pub r#type: Option<&'a str>,
    pub external_name: Option<&'a str>,
    pub internal_traffic_policy: Option<&'a str>,
    pub session_affinity: Option<&'a str>,
    pub traffic_distribution: Option<&'a str>,
}

/// What is kept of [`Routing`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Unapplied {
    /// Whether the Service is only a DNS alias, and therefore not served.
    pub alias: bool,
    notes: Box<[String]>,
}

impl From<Routing<'_>> for Unapplied {
    fn from(spec: Routing<'_>) -> Self {
        if spec.r#type == Some("ExternalName") {
            let target = spec.external_name.unwrap_or_default();
            let note = format!("it is an ExternalName Service, which has no endpoints; dial `{target}` instead");
            return Self { alias: true, notes: [note].into() };
        }
        let anywhere = "calls may go to any Node, zone or cluster";
        let hash = "use a TrafficPolicy with a RingHash load balancer";
        // The accepted values of `trafficDistribution` describe the default locality preference.
        let fields: [(_, _, &[&str], _); 3] = [
            ("internalTrafficPolicy", spec.internal_traffic_policy, &["Cluster"], anywhere),
            ("trafficDistribution", spec.traffic_distribution, &["PreferClose", "PreferSameZone"], anywhere),
            ("sessionAffinity", spec.session_affinity, &["None"], hash),
        ];
        let notes = fields.into_iter().filter_map(|(field, value, applied, effect)| {
            let value = value.filter(|value| !value.is_empty() && !applied.contains(value))?;
            Some(format!("`{field}: {value}` does not apply to xDS clients; {effect}"))
        });
        Self { alias: false, notes: notes.collect() }
    }
}

/// The details of a Service with these slices, if it has any.
pub(super) fn of(service: &Service, slices: &[&Slice]) -> Option<ServiceDetails> {
    let mut notes = service.unapplied.notes.to_vec();
    if !service.unapplied.alias {
        if service.ports.is_empty() {
            notes.push("it has no TCP port, so xDS clients cannot call it".to_owned());
        }
        let filled = || slices.iter().filter(|slice| !slice.endpoints.is_empty());
        for port in service.ports.iter().filter(|_| filled().next().is_some()) {
            if !filled().flat_map(|slice| &slice.ports).any(|target| target.name == port.name) {
                let name = port.name.as_ref().map_or("without a name".to_owned(), |name| format!("named `{name}`"));
                notes
                    .push(format!("port {} has no endpoints, because no EndpointSlice has a port {name}", port.number));
            }
        }
    }
    let hosts = slices.iter().flat_map(|slice| slice.hosts.iter().cloned()).collect();
    Some(ServiceDetails { notes, hosts }).filter(|details| *details != ServiceDetails::default())
}
