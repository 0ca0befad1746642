//! Gateway API routes for a scenario's services, and the names that clients dial.

use portolan_controlplane::catalog::served::PortRef;
use portolan_controlplane::resources::name::ResourceName;
use portolan_controlplane::source::manifest;
use portolan_topology::diagnostic::Report;
use portolan_topology::document::Spanned;
use portolan_topology::names::ServiceId;
use serde_json::{Value, json};

use super::document as doc;
use super::experiment::ServiceSpec;
use super::roles::service;

/// The route of a service. A later one replaces it.
#[derive(Debug, Clone)]
pub(crate) struct Route {
    pub service: ServiceId,
    /// The object, as JSON.
    pub manifest: String,
}

/// Validates the routes that exist from the start.
pub(super) fn all(list: &[doc::Route], services: &[ServiceSpec], report: &mut Report) -> Vec<Route> {
    for (index, raw) in list.iter().enumerate() {
        if list[..index].iter().any(|earlier| *earlier.service == *raw.service) {
            report
                .error(raw.service.span, format!("`{}` already has a route", *raw.service))
                .expected("one route for each service, with all of its rules");
        }
    }
    list.iter().filter_map(|raw| check(raw, services, report)).collect()
}

/// Validates a route. One that is well formed but unsupported is valid, so that its rejection can be tested.
pub(super) fn check(raw: &doc::Route, services: &[ServiceSpec], report: &mut Report) -> Option<Route> {
    let ids: Vec<ServiceId> = services.iter().map(|service| service.id.clone()).collect();
    let parent = service(&raw.service, &ids, report)?;
    let object = |rules: &[&Value]| {
        let object = json!({
            "apiVersion": "gateway.networking.k8s.io/v1",
            "kind": raw.kind,
            "metadata": {"name": parent.name(), "namespace": parent.namespace()},
            "spec": {"parentRefs": [{"group": "", "kind": "Service", "name": parent.name()}], "rules": rules},
        });
        object.to_string()
    };
    for rule in raw.rules.iter() {
        if let Err(refused) = manifest::parse("the route", &object(&[&rule.value])) {
            for error in refused.iter() {
                let own = report.error(rule.span, error.message.clone());
                (own.expected, own.suggestion) = (error.expected.clone(), error.suggestion.clone());
            }
            continue;
        }
        for backend in rule["backendRefs"].as_array().into_iter().flatten() {
            let namespace = backend["namespace"].as_str().unwrap_or(parent.namespace());
            let value = format!("{}.{namespace}", backend["name"].as_str().unwrap_or_default());
            let id = service(&Spanned { value, span: rule.span }, &ids, report);
            if let Some(own) = services.iter().find(|it| Some(&it.id) == id.as_ref() && backend["port"] != it.port) {
                report
                    .error(rule.span, format!("the backend `{}` has the wrong port", own.id))
                    .expected(format!("`port: {}`", own.port));
            }
        }
    }
    let manifest = object(&raw.rules.iter().map(|rule| &rule.value).collect::<Vec<_>>());
    Some(Route { service: parent, manifest })
}

/// Reports an error unless `name` leads to the service `called`.
pub(super) fn check_dialed(name: &Spanned<String>, called: &ServiceSpec, report: &mut Report) {
    let ServiceSpec { id, port, .. } = called;
    let fits = |name: ResourceName| {
        let other_port = matches!(name.port, PortRef::Number(number) if number != *port);
        name.service == *id && !other_port && name.authority.is_none() && !name.http1
    };
    if !name.parse().is_ok_and(fits) {
        report
            .error(name.span, format!("`{}` is not a name of `{id}`", **name))
            .expected(format!("a name such as `{id}:{port}` or `{id}.svc.cluster.local`"));
    }
}
