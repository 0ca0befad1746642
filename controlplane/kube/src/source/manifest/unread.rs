//! Handles objects of unsupported kinds. They are ignored, with a warning if they seem meant for Portolan.

use std::collections::BTreeMap;

use portolan_topology::diagnostic::{Report, nearest};
use portolan_topology::document::{Document, Fields};
use serde::de::IgnoredAny;

const GATEWAY_API: &str = "gateway.networking.k8s.io/v1";

/// The kinds that are read, with their API versions.
const READ: [(&str, &str); 12] = [
    ("Service", "v1"),
    ("Pod", "v1"),
    ("Node", "v1"),
    ("Namespace", "v1"),
    ("Secret", "v1"),
    ("EndpointSlice", "discovery.k8s.io/v1"),
    ("ServiceImport", "multicluster.x-k8s.io/v1alpha1"),
    ("Gateway", GATEWAY_API),
    ("HTTPRoute", GATEWAY_API),
    ("GRPCRoute", GATEWAY_API),
    ("ReferenceGrant", GATEWAY_API),
    ("BackendTLSPolicy", GATEWAY_API),
];

/// Real kinds whose names resemble those that are read.
const SIMILAR: [&str; 3] = ["ServiceAccount", "PodTemplate", "GatewayClass"];

fn is_read(kind: &str) -> bool {
    READ.iter().any(|(known, _)| known.eq_ignore_ascii_case(kind.trim()))
}

/// Reports a document that no parser handled.
pub(super) fn report(document: &Document, report: &mut Report) {
    let span = document.text_at(&["kind"]).map_or(document.span(), |kind| kind.span);
    let (version, kind) = match (document.text_at(&["apiVersion"]), document.kind()) {
        (Some(version), Some(kind)) => (version.value, kind),
        (None, Some(kind)) => {
            if is_read(kind) {
                let message = format!("the {kind} has no `apiVersion`");
                report.error(document.span(), message).expected("a Kubernetes object");
            }
            return;
        }
        (version, None) => {
            // A kustomization or a values file. Anything else may be a manifest that is partly written.
            let fields = document.read::<BTreeMap<String, IgnoredAny>>(Fields::Any);
            if version.is_none() && fields.is_ok_and(|fields| !fields.contains_key("metadata")) {
                report.warning(span, "the document is ignored: it has no `apiVersion` and no `kind`");
            } else {
                report.error(span, "the object has no `kind`").expected("a Kubernetes object");
            }
            return;
        }
    };
    let group = |version: &str| version.trim().rsplit_once('/').map_or("", |(group, _)| group).to_ascii_lowercase();
    let given = group(version);
    // The group of a custom resource has a dot, and its kinds may have any name.
    let related = READ.iter().filter(|(_, own)| group(own) == given || !given.contains('.'));
    let same = related.clone().find(|(known, _)| known.eq_ignore_ascii_case(kind.trim()));
    let meant = same.or_else(|| {
        let name = nearest(kind, related.clone().filter(|(_, own)| *own == version).map(|(known, _)| *known))?;
        READ.iter().find(|(known, _)| *known == name)
    });
    let fix = match (meant, given.as_str(), kind) {
        _ if SIMILAR.contains(&kind) || (given == "multicluster.x-k8s.io" && kind == "ServiceExport") => return,
        (_, "", "Endpoints") => "write an EndpointSlice instead".to_owned(),
        (_, "portolan.dev", "TrafficPolicy" | "Drain") => "apply it with `portolan policy apply`".to_owned(),
        (_, "gateway.networking.k8s.io" | "gateway.networking.x-k8s.io", _) if same.is_none() => meant
            .map_or("it is not supported".to_owned(), |(known, _)| format!("the nearest supported kind is `{known}`")),
        (Some((known, own)), ..) => format!("did you mean `{known}` of `{own}`?"),
        (None, ..) if !kind.is_ascii() => "write it in ASCII letters".to_owned(),
        (None, ..) => return,
    };
    report.warning(span, format!("kind `{kind}` of `{version}` is ignored; {fix}"));
}

/// `text` with blank lines in place of the YAML documents whose kinds are not read, so that their syntax does not matter.
pub(super) fn blanked(text: &str) -> String {
    let lines: Vec<&str> = text.split_inclusive('\n').collect();
    let mut kept = String::with_capacity(text.len());
    for document in lines.chunk_by(|_, next| !next.starts_with("---")) {
        let kinds = document.iter().filter_map(|line| line.strip_prefix("kind:")?.split('#').next());
        let mut kinds = kinds.map(|kind| kind.trim().trim_matches(['"', '\''])).peekable();
        let is_name = |kind: &str| !kind.is_empty() && kind.bytes().all(|b| b.is_ascii_alphanumeric());
        if kinds.peek().is_some() && kinds.all(|kind| is_name(kind) && !is_read(kind) && !kind.ends_with("List")) {
            kept.extend(document.iter().map(|_| '\n'));
        } else {
            kept.extend(document.iter().copied());
        }
    }
    kept
}
