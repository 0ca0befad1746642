//! The RBAC permissions that the installing user, the CLI and the control plane need. They are checked with access
//! reviews, because only the API server can evaluate them.

use k8s_openapi::api::authorization::v1::{
    ResourceAttributes, SelfSubjectAccessReview, SelfSubjectAccessReviewSpec, SubjectAccessReview,
    SubjectAccessReviewSpec,
};
use kube::api::PostParams;
use kube::{Api, Client};
use portolan_kube::kube::api::Causes;

use super::finding::Finding;

/// A namespaced or cluster-wide permission.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Right<'a> {
    pub(super) verb: &'static str,
    pub(super) group: &'static str,
    /// `resource` or `resource/subresource`.
    pub(super) resource: &'static str,
    /// The name of the object that the permission is limited to, if any.
    pub(super) name: Option<&'a str>,
    pub(super) namespaced: bool,
}

const fn everywhere(verb: &'static str, group: &'static str, resource: &'static str) -> Right<'static> {
    Right { verb, group, resource, name: None, namespaced: false }
}

const fn inside(verb: &'static str, group: &'static str, resource: &'static str) -> Right<'static> {
    Right { verb, group, resource, name: None, namespaced: true }
}

/// The permissions for leader election with the Lease `name`. RBAC cannot restrict `create` by name.
pub(super) fn lease(name: &str) -> [Right<'_>; 3] {
    let right = |verb| inside(verb, "coordination.k8s.io", "leases");
    let of_it = |verb| Right { name: Some(name), ..right(verb) };
    [right("create"), of_it("get"), of_it("update")]
}

/// What `--mark-silent-replicas` needs for the Pod of one replica.
pub(super) fn replica(name: &str) -> [Right<'_>; 2] {
    [inside("get", "", "pods"), inside("patch", "", "pods/status")].map(|right| Right { name: Some(name), ..right })
}

/// What `--xds-token-audience` needs.
pub(super) const TOKENS: &[Right<'static>] = &[everywhere("create", "authentication.k8s.io", "tokenreviews")];

/// The permissions that `helm install` needs.
pub(super) const INSTALL: &[Right<'static>] = &[
    everywhere("create", "apiextensions.k8s.io", "customresourcedefinitions"),
    everywhere("create", "rbac.authorization.k8s.io", "clusterroles"),
    everywhere("create", "rbac.authorization.k8s.io", "clusterrolebindings"),
    inside("create", "rbac.authorization.k8s.io", "roles"),
    inside("create", "rbac.authorization.k8s.io", "rolebindings"),
    inside("create", "", "serviceaccounts"),
    inside("create", "", "services"),
    inside("create", "", "configmaps"),
    inside("create", "", "secrets"),
    inside("create", "apps", "statefulsets"),
    inside("create", "policy", "poddisruptionbudgets"),
    inside("create", "networking.k8s.io", "networkpolicies"),
];

/// The permissions that the CLI needs. A port-forward starts with a GET, and also needs `create` from Kubernetes 1.35.
pub(super) const COMMAND_LINE: &[Right<'static>] =
    &[inside("list", "", "pods"), inside("get", "", "pods/portforward"), inside("create", "", "pods/portforward")];

/// The control plane's permissions. Together with those for its Leases, they equal the chart's default roles.
pub(super) const CONTROL_PLANE: &[Right<'static>] = &[
    everywhere("list", "", "services"),
    everywhere("watch", "", "services"),
    everywhere("list", "", "nodes"),
    everywhere("watch", "", "nodes"),
    everywhere("list", "discovery.k8s.io", "endpointslices"),
    everywhere("watch", "discovery.k8s.io", "endpointslices"),
    everywhere("list", "portolan.dev", "trafficpolicies"),
    everywhere("watch", "portolan.dev", "trafficpolicies"),
    everywhere("patch", "portolan.dev", "trafficpolicies/status"),
    everywhere("list", "portolan.dev", "drains"),
    everywhere("watch", "portolan.dev", "drains"),
    everywhere("patch", "portolan.dev", "drains/status"),
    everywhere("create", "events.k8s.io", "events"),
    everywhere("list", "", "namespaces"),
    everywhere("watch", "", "namespaces"),
    everywhere("list", "multicluster.x-k8s.io", "serviceexports"),
    everywhere("watch", "multicluster.x-k8s.io", "serviceexports"),
    everywhere("patch", "multicluster.x-k8s.io", "serviceexports/status"),
    everywhere("list", "multicluster.x-k8s.io", "serviceimports"),
    everywhere("watch", "multicluster.x-k8s.io", "serviceimports"),
    everywhere("list", "gateway.networking.k8s.io", "httproutes"),
    everywhere("watch", "gateway.networking.k8s.io", "httproutes"),
    everywhere("patch", "gateway.networking.k8s.io", "httproutes/status"),
    everywhere("list", "gateway.networking.k8s.io", "grpcroutes"),
    everywhere("watch", "gateway.networking.k8s.io", "grpcroutes"),
    everywhere("patch", "gateway.networking.k8s.io", "grpcroutes/status"),
];

/// The additional permissions for `source.watchPods`.
pub(super) const PODS: &[Right<'static>] = &[everywhere("list", "", "pods"), everywhere("watch", "", "pods")];

/// The additional permissions for `source.writeImports`.
pub(super) const IMPORTS: &[Right<'static>] = &[
    everywhere("create", "multicluster.x-k8s.io", "serviceimports"),
    everywhere("patch", "multicluster.x-k8s.io", "serviceimports"),
    everywhere("delete", "multicluster.x-k8s.io", "serviceimports"),
    everywhere("patch", "multicluster.x-k8s.io", "serviceimports/status"),
    everywhere("create", "", "services"),
    everywhere("patch", "", "services"),
    everywhere("delete", "", "services"),
    everywhere("create", "discovery.k8s.io", "endpointslices"),
    everywhere("patch", "discovery.k8s.io", "endpointslices"),
    everywhere("delete", "discovery.k8s.io", "endpointslices"),
];

/// The additional permissions for `source.watchGateways`.
pub(super) const GATEWAYS: &[Right<'static>] = &[
    everywhere("list", "gateway.networking.k8s.io", "gatewayclasses"),
    everywhere("watch", "gateway.networking.k8s.io", "gatewayclasses"),
    everywhere("patch", "gateway.networking.k8s.io", "gatewayclasses/status"),
    everywhere("list", "gateway.networking.k8s.io", "gateways"),
    everywhere("watch", "gateway.networking.k8s.io", "gateways"),
    everywhere("patch", "gateway.networking.k8s.io", "gateways/status"),
    everywhere("list", "gateway.networking.k8s.io", "referencegrants"),
    everywhere("watch", "gateway.networking.k8s.io", "referencegrants"),
    everywhere("list", "gateway.networking.k8s.io", "backendtlspolicies"),
    everywhere("watch", "gateway.networking.k8s.io", "backendtlspolicies"),
    everywhere("patch", "gateway.networking.k8s.io", "backendtlspolicies/status"),
    everywhere("list", "", "secrets"),
    everywhere("watch", "", "secrets"),
    everywhere("list", "", "configmaps"),
    everywhere("watch", "", "configmaps"),
];

/// The subject of an access review.
#[derive(Debug, Clone, Copy)]
pub(super) enum Who<'a> {
    /// The kubeconfig's user.
    Us,
    /// The service account of control planes, by namespace and name.
    Account(&'a str, &'a str),
}

/// Runs an access review for each of `rights`. `what` names the check.
pub(super) async fn check(
    client: &Client,
    what: &'static str,
    who: Who<'_>,
    rights: &[Right<'_>],
    namespace: &str,
    fix: &str,
) -> Finding {
    let whose = match who {
        Who::Us => "you".to_owned(),
        Who::Account(namespace, name) => format!("the service account {namespace}/{name}"),
    };
    let mut missing = Vec::new();
    for right in rights {
        match allowed(client, who, right, namespace).await {
            Ok(true) => {}
            Ok(false) => missing.push(words(right)),
            Err(error) => {
                let seen = format!("cannot check the permissions of {whose}: {}", Causes(&error));
                let fix = "run as a user who can create subjectaccessreviews";
                return Finding::warning(what, seen, fix);
            }
        }
    }
    if missing.is_empty() {
        return Finding::good(what, format!("all {} required permissions are granted to {whose}", rights.len()));
    }
    Finding::bad(what, format!("{whose} may not {}", missing.join(", ")), fix)
}

/// Formats a permission in kubectl's notation: `get leases.coordination.k8s.io/portolan`.
fn words(right: &Right<'_>) -> String {
    let Right { verb, group, resource, name, .. } = right;
    let group = if group.is_empty() { String::new() } else { format!(".{group}") };
    let name = name.map_or(String::new(), |name| format!("/{name}"));
    format!("{verb} {resource}{group}{name}")
}

async fn allowed(client: &Client, who: Who<'_>, right: &Right<'_>, namespace: &str) -> Result<bool, kube::Error> {
    let (resource, subresource) = match right.resource.split_once('/') {
        Some((resource, subresource)) => (resource, Some(subresource.to_owned())),
        None => (right.resource, None),
    };
    let attributes = Some(ResourceAttributes {
        verb: Some(right.verb.to_owned()),
        group: Some(right.group.to_owned()),
        resource: Some(resource.to_owned()),
        subresource,
        name: right.name.map(str::to_owned),
        namespace: right.namespaced.then(|| namespace.to_owned()),
        ..ResourceAttributes::default()
    });
    let create = PostParams::default();
    let status = match who {
        Who::Us => {
            let spec = SelfSubjectAccessReviewSpec { resource_attributes: attributes, ..Default::default() };
            let review = SelfSubjectAccessReview { spec, ..Default::default() };
            Api::<SelfSubjectAccessReview>::all(client.clone()).create(&create, &review).await?.status
        }
        Who::Account(namespace, name) => {
            let spec = SubjectAccessReviewSpec {
                resource_attributes: attributes,
                user: Some(format!("system:serviceaccount:{namespace}:{name}")),
                groups: Some(vec![
                    "system:serviceaccounts".to_owned(),
                    format!("system:serviceaccounts:{namespace}"),
                    "system:authenticated".to_owned(),
                ]),
                ..Default::default()
            };
            let review = SubjectAccessReview { spec, ..Default::default() };
            Api::<SubjectAccessReview>::all(client.clone()).create(&create, &review).await?.status
        }
    };
    Ok(status.is_some_and(|status| status.allowed))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use serde_json::Value;

    use super::*;

    const LEAST: &str = include_str!("../../../../../deploy/helm/golden/least.yaml");
    /// A rendered chart that watches Pods.
    const FULL: &str = include_str!("../../../../../deploy/helm/golden/full.yaml");

    /// The permissions that a rendered chart's bound roles grant, as (namespaced, group, resource, verb).
    fn granted(chart: &str) -> BTreeSet<(bool, String, String, String)> {
        let documents: Vec<Value> =
            chart.split("\n---\n").map(|document| serde_saphyr::from_str(document).unwrap()).collect();
        let bound = |role: &&Value| {
            documents.iter().any(|binding| {
                let of = &binding["roleRef"];
                of["kind"] == role["kind"] && of["name"] == role["metadata"]["name"] && !of.is_null()
            })
        };
        let texts = |value: &Value| -> Vec<String> {
            value.as_array().unwrap().iter().map(|text| text.as_str().unwrap().to_owned()).collect()
        };
        let mut granted = BTreeSet::new();
        for role in documents.iter().filter(bound) {
            for rule in role["rules"].as_array().unwrap().iter().filter(|rule| rule["nonResourceURLs"].is_null()) {
                for group in texts(&rule["apiGroups"]) {
                    for resource in texts(&rule["resources"]) {
                        for verb in texts(&rule["verbs"]) {
                            granted.insert((role["kind"] == "Role", group.clone(), resource.clone(), verb));
                        }
                    }
                }
            }
        }
        granted
    }

    #[test]
    fn the_verb_that_opens_a_port_forward_is_asked_about() {
        let pods = kube::core::Request::new("/api/v1/namespaces/portolan/pods");
        let opens = pods.portforward("portolan-0", &[7480]).unwrap();
        let verb = opens.method().as_str().to_lowercase();
        assert!(COMMAND_LINE.iter().any(|right| right.resource == "pods/portforward" && right.verb == verb), "{verb}");
    }

    #[test]
    fn the_chart_grants_what_is_checked_and_nothing_else() {
        let checked = |right: &Right<'_>| {
            (right.namespaced, right.group.to_owned(), right.resource.to_owned(), right.verb.to_owned())
        };
        let (lease, replica) = (lease("portolan"), replica("portolan-0"));
        let least = || CONTROL_PLANE.iter().chain(TOKENS).chain(&lease).chain(&replica);
        assert_eq!(granted(LEAST), least().map(checked).collect());
        let all = least().chain(PODS).chain(GATEWAYS).chain(IMPORTS);
        assert_eq!(granted(FULL), all.map(checked).collect());
    }
}
