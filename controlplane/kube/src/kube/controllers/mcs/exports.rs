//! Determines the exported services: those with a ServiceExport, and those that their namespace exports.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Namespace, Service};
use kube::Client;
use kube::api::DynamicObject;
use kube::runtime::watcher;
use portolan_core::catalog::exports::{API_SERVER, Exports, LABEL, Properties, opts_out};
use portolan_core::tasks;
use portolan_topology::names::ServiceId;
use portolan_topology::service::{Export, ExportedPort};
use tokio::sync::watch;

use super::service_export;
use crate::kube::api::NOT_IMPORTED;
use crate::kube::api::config::Exporting;
use crate::kube::api::mirror::{Forbidden, Mirror, Mirrored};

/// The RBAC resource name of ServiceExports.
const DECLARATIONS: &str = "serviceexports.multicluster.x-k8s.io";

/// The fields of a Service that matter to other clusters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Shape {
    created: i64,
    headless: bool,
    affinity: Option<u32>,
    ports: Vec<ExportedPort>,
    properties: Properties,
    /// Why it cannot be exported.
    unexportable: Option<&'static str>,
}

/// A ServiceExport.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Declared {
    pub(super) created: i64,
    pub(super) uid: Option<String>,
    pub(super) status: serde_json::Value,
}

/// Watches the cluster's exports.
pub fn follow(client: &Client, exporting: Exporting, forbidden: &Forbidden) -> watch::Receiver<Arc<Exports>> {
    let (slot, receiver) = watch::channel(Arc::default());
    let mut services = services(client, forbidden);
    let mut unreadable = forbidden.kinds();
    let mut namespaces = Mirror::start(client, &(), watcher::Config::default(), forbidden, labelled);
    let mut declared = declarations(client, forbidden);
    tasks::spawn("service exports", async move {
        // Other mirrors of these kinds clear their entries when dropped, so remember every kind that was forbidden.
        let mut hidden = BTreeMap::new();
        loop {
            hidden.extend(unreadable.borrow_and_update().clone());
            let now = exports(exporting, &services.now(), &namespaces.now(), &declared.now(), &hidden);
            slot.send_if_modified(|before: &mut Arc<Exports>| {
                let changed = **before != now;
                if changed {
                    *before = Arc::new(now);
                }
                changed
            });
            tokio::select! {
                () = services.changed() => {}
                () = namespaces.changed() => {}
                () = declared.changed() => {}
                Ok(()) = unreadable.changed() => {}
                () = slot.closed() => return,
            }
        }
    })
    .detach();
    receiver
}

/// The cluster's own services.
pub(super) fn services(client: &Client, forbidden: &Forbidden) -> Mirror<Shape> {
    Mirror::start(client, &(), watcher::Config::default().labels(NOT_IMPORTED), forbidden, shape)
}

/// The cluster's ServiceExports.
pub(super) fn declarations(client: &Client, forbidden: &Forbidden) -> Mirror<Declared> {
    Mirror::start(client, &service_export(), watcher::Config::default(), forbidden, |export: DynamicObject| {
        Some(Declared {
            created: export.metadata.creation_timestamp.map_or(0, |time| time.0.as_second()),
            uid: export.metadata.uid,
            status: export.data.get("status").cloned().unwrap_or_default(),
        })
    })
}

/// Extracts the exported fields of a Service.
fn shape(service: Service) -> Option<Shape> {
    let name = (service.metadata.namespace.as_deref(), service.metadata.name.as_deref());
    let api_server = name == (Some(API_SERVER.0), Some(API_SERVER.1));
    let created = service.metadata.creation_timestamp.as_ref().map_or(0, |time| time.0.as_second());
    let spec = service.spec.unwrap_or_default();
    let headless = spec.cluster_ip.as_deref() == Some("None");
    let by_address = spec.session_affinity.as_deref() == Some("ClientIP");
    let limit = spec.session_affinity_config.and_then(|config| config.client_ip?.timeout_seconds);
    // Kubernetes' own default is three hours.
    let affinity = by_address.then(|| limit.and_then(|seconds| u32::try_from(seconds).ok()).unwrap_or(10_800));
    let external = spec.type_.as_deref() == Some("ExternalName");
    let ports = spec.ports.unwrap_or_default();
    let ports = ports.into_iter().filter_map(|port| {
        Some(ExportedPort {
            number: u16::try_from(port.port).ok().filter(|number| *number > 0)?,
            name: port.name.filter(|name| !name.is_empty()),
            protocol: port.protocol.unwrap_or_else(|| "TCP".to_owned()),
            app_protocol: port.app_protocol,
        })
    });
    let unexportable = match (external, api_server) {
        (true, _) => Some("its type is ExternalName"),
        (_, true) => Some("it is the cluster's own API server, which differs in each cluster"),
        _ => None,
    };
    let default = Properties::default();
    let properties = Properties {
        ip_families: spec.ip_families.unwrap_or(default.ip_families),
        internal_traffic_policy: spec.internal_traffic_policy.unwrap_or(default.internal_traffic_policy),
        traffic_distribution: spec.traffic_distribution,
    };
    Some(Shape { created, headless, affinity, ports: ports.collect(), properties, unexportable })
}

/// Whether a namespace opts in or out, if it does either.
fn labelled(namespace: Namespace) -> Option<Option<bool>> {
    let value = namespace.metadata.labels.unwrap_or_default().remove(LABEL).unwrap_or_default();
    Some(if opts_out(&value) { Some(false) } else { (value == "true").then_some(true) })
}

/// Computes the exports. `hidden` has the kinds that RBAC forbids reading. Pure.
fn exports(
    exporting: Exporting,
    services: &Mirrored<Shape>,
    namespaces: &Mirrored<Option<bool>>,
    declared: &Mirrored<Declared>,
    hidden: &BTreeMap<String, String>,
) -> Exports {
    let all = exporting == Exporting::All;
    // A Service may be seen before its Namespace, which may opt out. Only a cluster that exports everything and may not
    // read Namespaces does without them.
    let unreadable = all && !namespaces.synced && hidden.contains_key("namespaces");
    let whole = namespaces.objects.iter().filter(|(_, label)| label.unwrap_or(all));
    let whole: BTreeMap<String, bool> = whole.map(|((_, name), _)| (name.clone(), true)).collect();
    let (mut properties, default) = (BTreeMap::new(), Properties::default());
    let exported =
        services.objects.iter().filter(|(_, shape)| shape.unexportable.is_none()).filter_map(|(name, shape)| {
            // A redundant ServiceExport must not make the export newer.
            let anyway = unreadable || whole.contains_key(&name.0);
            let since = if anyway { shape.created } else { declared.objects.get(name)?.created };
            let id: ServiceId = format!("{}.{}", name.1, name.0).parse().ok()?;
            let (headless, affinity, ports) = (shape.headless, shape.affinity, shape.ports.clone());
            properties.extend((shape.properties != default).then(|| (id.clone(), shape.properties.clone())));
            Some((id, Export { since, headless, affinity, ports }))
        });
    // Declared exports must not be withdrawn because ServiceExports cannot be listed. If the CRD was never installed,
    // there are none. A cluster that exports everything does not wait for forbidden kinds.
    let declared_known = declared.synced || declared.missing || (all && hidden.contains_key(DECLARATIONS));
    let synced = services.synced && (namespaces.synced || unreadable) && declared_known;
    let services = Arc::new(exported.collect());
    // With declared exports, only the services with an entry are exported.
    Exports { synced, all: unreadable, namespaces: if all { whole } else { BTreeMap::new() }, services, properties }
}

/// The status, reason and message of a ServiceExport's `Valid` condition.
pub(super) fn validity(shape: Option<&Shape>) -> (bool, &'static str, String) {
    match shape {
        None => (false, "NoService", "no Service with this name exists in the namespace".to_owned()),
        Some(Shape { unexportable: Some(why), .. }) => {
            (false, "InvalidServiceType", format!("the Service cannot be exported: {why}"))
        }
        Some(_) => (true, "Valid", "the Service is exported".to_owned()),
    }
}

/// The status, reason and message of a ServiceExport's `Ready` condition. `published` is whether this control plane has
/// discovered the Service.
pub(super) fn readiness(valid: bool, published: bool) -> (bool, &'static str, &'static str) {
    match (valid, published) {
        (false, _) => (false, "Pending", "the export is not valid"),
        (true, false) => (false, "Pending", "the Service has not been discovered yet, or has no usable port"),
        (true, true) => (true, "Exported", "the Service is published to the other clusters"),
    }
}

#[cfg(test)]
mod tests {
    use portolan_topology::service::{LocalService, LocalServices};
    use serde_json::json;

    use super::*;

    fn mirrored<T>(objects: Vec<(&str, &str, T)>) -> Mirrored<T> {
        let named =
            |(namespace, name, object): (&str, &str, T)| ((namespace.to_owned(), name.to_owned()), Arc::new(object));
        Mirrored { synced: true, missing: false, objects: objects.into_iter().map(named).collect() }
    }

    fn service(spec: serde_json::Value) -> Shape {
        let metadata = json!({"name": "x", "creationTimestamp": "1970-01-01T00:00:05Z"});
        shape(serde_json::from_value(json!({"metadata": metadata, "spec": spec})).unwrap()).unwrap()
    }

    fn names(exports: &Exports) -> Vec<String> {
        exports.services.keys().map(ToString::to_string).collect()
    }

    #[test]
    fn a_service_is_exported_by_its_export_its_namespace_or_for_all() {
        let plain = || service(json!({"ports": [{"port": 80}]}));
        let services =
            mirrored(vec![("shop", "cart", plain()), ("shop", "checkout", plain()), ("open", "door", plain())]);
        let namespaces = mirrored(vec![("", "shop", None), ("", "open", Some(true))]);
        let export = || Declared { created: 9, uid: None, status: json!(null) };
        let declared =
            mirrored(vec![("shop", "checkout", export()), ("shop", "none", export()), ("open", "door", export())]);
        let nothing = BTreeMap::new();
        // An export takes its ServiceExport's creation time only if nothing else exports the service.
        for (exporting, exported, since) in [
            (Exporting::Declared, vec!["door.open", "checkout.shop"], 9),
            (Exporting::All, vec!["door.open", "cart.shop", "checkout.shop"], 5),
        ] {
            let some = exports(exporting, &services, &namespaces, &declared, &nothing);
            assert!(some.synced);
            assert_eq!(names(&some), exported);
            assert_eq!(some.services[&"checkout.shop".parse().unwrap()].since, since);
            assert_eq!(some.services[&"door.open".parse().unwrap()].since, 5);
        }
    }

    fn local(names: &[&str]) -> Arc<LocalServices> {
        let service = |name: &&str| {
            let id: ServiceId = name.parse().unwrap();
            let service = LocalService {
                id: id.clone(),
                ports: Vec::new(),
                endpoints: Default::default(),
                capacity: None,
                warmup: None,
            };
            (id, Arc::new(service))
        };
        Arc::new(LocalServices { synced: true, services: names.iter().map(service).collect() })
    }

    #[test]
    fn peers_are_sent_all_or_the_exported_services_and_never_the_api_server() {
        let local = local(&["checkout.shop", "kubernetes.default", "cart.shop"]);
        let exported_names = |exports: &Exports| -> Vec<String> {
            exports.of(&local).services.keys().map(ToString::to_string).collect()
        };
        assert_eq!(exported_names(&Exports::everything()), ["cart.shop", "checkout.shop"]);
        let plain = service(json!({"ports": [{"port": 80}]}));
        let services = mirrored(vec![("shop", "checkout", plain)]);
        let labelled = mirrored(vec![("", "shop", Some(true))]);
        let some = exports(Exporting::Declared, &services, &labelled, &mirrored(vec![]), &BTreeMap::new());
        assert_eq!(exported_names(&some), ["checkout.shop"]);
        let metadata = json!({"name": "kubernetes", "namespace": "default"});
        let api_server = shape(serde_json::from_value(json!({"metadata": metadata})).unwrap()).unwrap();
        assert!(!validity(Some(&api_server)).0);
    }

    #[test]
    fn a_namespace_opts_out_except_for_its_declared_exports_and_an_unseen_one_waits() {
        let plain = || service(json!({"ports": [{"port": 80}]}));
        let all = [("shop", "cart"), ("shop", "checkout"), ("open", "door"), ("new", "a")];
        let services = mirrored(all.map(|(namespace, name)| (namespace, name, plain())).into());
        let label =
            |labels| labelled(serde_json::from_value(json!({"metadata": {"labels": labels}})).unwrap()).unwrap();
        let namespaces = mirrored(vec![("", "shop", label(json!({LABEL: "false"}))), ("", "open", label(json!({})))]);
        let declared = mirrored(vec![("shop", "checkout", Declared { created: 9, uid: None, status: json!(null) })]);
        let local = local(&["cart.shop", "checkout.shop", "door.open", "a.new"]);
        let published = |namespaces: &Mirrored<Option<bool>>, forbidden: bool| {
            let hidden = forbidden.then(|| ("namespaces".to_owned(), String::new())).into_iter().collect();
            let exports = exports(Exporting::All, &services, namespaces, &declared, &hidden);
            let published = exports.of(&local);
            assert!(published.services.keys().eq(exports.services.keys()));
            (published.synced, names(&exports).join(" "))
        };
        for forbidden in [false, true] {
            assert_eq!(published(&namespaces, forbidden), (true, "door.open checkout.shop".to_owned()));
        }
        // While the result is not synced, nothing is gossiped and nothing is withdrawn.
        assert_eq!(published(&Mirrored::default(), false), (false, "checkout.shop".to_owned()));
        assert_eq!(published(&Mirrored::default(), true), (true, "a.new door.open cart.shop checkout.shop".to_owned()));
    }

    #[test]
    fn nothing_is_reported_before_everything_was_read() {
        let services = || mirrored(vec![("shop", "checkout", service(json!({"ports": [{"port": 80}]})))]);
        let synced = |exporting, declared: Mirrored<Declared>, hidden: &[&str]| {
            let hidden = hidden.iter().map(|kind| ((*kind).to_owned(), String::new())).collect();
            let exports = exports(exporting, &services(), &mirrored(vec![]), &declared, &hidden);
            exports.of(&local(&["checkout.shop"])).synced
        };
        let missing = || Mirrored { missing: true, ..Mirrored::default() };
        for exporting in [Exporting::Declared, Exporting::All] {
            assert!(!synced(exporting, Mirrored::default(), &[]), "{exporting:?}");
            assert!(synced(exporting, missing(), &[]), "{exporting:?}");
        }
        // Declared exports must not be withdrawn because RBAC forbids reading them.
        assert!(!synced(Exporting::Declared, Mirrored::default(), &[DECLARATIONS]));
        assert!(synced(Exporting::All, Mirrored::default(), &[DECLARATIONS]));
        assert!(Exports::everything().of(&local(&[])).synced);
    }

    #[test]
    fn without_the_kind_the_label_of_a_namespace_exports() {
        let services = mirrored(vec![("open", "door", service(json!({"ports": [{"port": 80}]})))]);
        let namespaces = mirrored(vec![("", "open", Some(true))]);
        let missing = Mirrored { missing: true, ..Mirrored::default() };
        let some = exports(Exporting::Declared, &services, &namespaces, &missing, &BTreeMap::new());
        assert_eq!((names(&some), some.synced), (vec!["door.open".to_owned()], true));
    }

    #[test]
    fn a_services_type_affinity_and_ports_are_read() {
        let parsed = service(json!({
            "clusterIP": "None", "sessionAffinity": "ClientIP",
            "ports": [{"name": "grpc", "port": 8080, "appProtocol": "h2c"}, {"port": -1}, {"port": 70000}, {"port": 53, "protocol": "UDP", "name": ""}],
        }));
        assert_eq!((parsed.headless, parsed.affinity, parsed.ports.len()), (true, Some(10_800), 2));
        assert_eq!((parsed.ports[0].protocol.as_str(), parsed.ports[0].app_protocol.as_deref()), ("TCP", Some("h2c")));
        assert_eq!((parsed.ports[1].protocol.as_str(), parsed.ports[1].name.as_deref()), ("UDP", None));
        let external = service(json!({"type": "ExternalName", "externalName": "example.com"}));
        assert_eq!(validity(Some(&external)).1, "InvalidServiceType");
        assert_eq!((validity(None).1, validity(Some(&parsed)).0), ("NoService", true));
        assert_eq!(
            [(false, true), (true, false), (true, true)].map(|(valid, exported_names)| readiness(
                valid,
                exported_names
            )
            .0),
            [false, false, true]
        );
    }
}
