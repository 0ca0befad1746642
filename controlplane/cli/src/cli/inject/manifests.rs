//! The changes to a workload's manifest. Pure. `cargo kube` checks that templates/injection.yaml makes the same ones.

use std::path::PathBuf;

use anyhow::Context as _;
use portolan_topology::address::HostPort;
use serde_json::{Value, json};

use super::super::bootstrap::{Security, grpc};
use super::super::{format, output};
use super::env_from::{self, BOOTSTRAPS};

const VOLUME: &str = "portolan-xds";
const DIRECTORY: &str = "/var/run/secrets/portolan.dev";
/// The annotation that carries the CA, so that no namespace needs a copy of it.
const CA: &str = "portolan.dev/ca";
const BOOTSTRAP: &str = "GRPC_XDS_BOOTSTRAP_CONFIG";
/// The JSON pointers to a Pod's metadata and spec in a Pod, a Deployment or similar, a CronJob and a PodTemplate.
const TEMPLATES: [&str; 4] = ["", "/spec/template", "/spec/jobTemplate/spec/template", "/template"];

/// What clients need to find and verify their control plane.
pub(super) struct Injection {
    pub(super) server: HostPort,
    pub(super) ca: String,
}

impl Injection {
    /// The manifests with every workload injected, and notes on what was skipped. Other documents keep their text.
    pub(super) fn apply(&self, text: &str) -> anyhow::Result<(String, Vec<String>)> {
        let (mut written, mut notes) = (Vec::new(), Vec::new());
        let mut parsed = Vec::new();
        for (line, document) in documents(text) {
            parsed.push((
                parse(&document).with_context(|| format!("the document that starts at line {line}"))?,
                document,
            ));
        }
        let all = parsed.iter().flat_map(|(objects, _)| objects);
        let all = Vec::from_iter(all.flat_map(|it| it["items"].as_array().into_iter().flatten().chain([it])));
        for (objects, document) in &parsed {
            let mut injected = objects.clone();
            injected.iter_mut().for_each(|object| self.object(object, &all, &mut notes));
            if injected == *objects {
                written.push(document.clone());
            } else {
                written.extend(injected.iter().map(format::to_yaml).collect::<Result<Vec<_>, _>>()?);
            }
        }
        // Printing escapes control characters, which keeps the meaning of JSON but not that of YAML.
        for document in written.iter_mut().filter(|document| output::lines(document) != **document) {
            *document = format!("{:#}\n", parse(document)?.first().unwrap_or(&Value::Null));
        }
        Ok((written.join("---\n"), notes))
    }

    fn object(&self, object: &mut Value, all: &[&Value], notes: &mut Vec<String>) {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let (kind, name) = (text(&object["kind"]), text(&object["metadata"]["name"]));
        if kind.ends_with("List") {
            return each(object, "items").for_each(|item| self.object(item, all, notes));
        }
        let has_pod = |at: &&str| object.pointer(&format!("{at}/spec/containers")).is_some_and(Value::is_array);
        let at = TEMPLATES.into_iter().filter(|at| at.is_empty() == (kind == "Pod")).find(has_pod);
        let namespace = object["metadata"]["namespace"].clone();
        if let Some(pod) = at.and_then(|at| object.pointer_mut(at)) {
            self.pod(pod, &namespace, all, &mut |note| notes.push(format!("{kind} {name}: {note}")));
        }
    }

    fn pod(&self, pod: &mut Value, namespace: &Value, all: &[&Value], note: &mut impl FnMut(String)) {
        if pod["metadata"]["labels"]["portolan.dev/inject"] == "false" {
            return note("skipped: it has the label portolan.dev/inject=false".to_owned());
        }
        let mut injected = false;
        for containers in ["containers", "initContainers"] {
            for container in each(&mut pod["spec"], containers).filter(|container| container.is_object()) {
                let inherited = env_from::sets_bootstrap(container, namespace, all);
                match self.container(container, inherited == Ok(true)) {
                    Ok(()) => {
                        injected = true;
                        if let Err(source) = inherited {
                            note(format!(
                                "{source} is not in the input; if it sets {BOOTSTRAP}, injection overrides that"
                            ));
                        }
                    }
                    Err(why) => note(format!("skipped the container {}: {why}", container["name"])),
                }
            }
        }
        if injected {
            let token = json!({"path": "token", "audience": "portolan", "expirationSeconds": 86400});
            let ca = json!({"path": "ca.crt", "fieldRef": {"fieldPath": format!("metadata.annotations['{CA}']")}});
            let sources = json!([{"serviceAccountToken": token}, {"downwardAPI": {"items": [ca]}}]);
            put(&mut pod["spec"], "volumes", json!({"name": VOLUME, "projected": {"sources": sources}}));
            mapping(mapping(pod, "metadata"), "annotations")[CA] = json!(self.ca);
        }
    }

    /// A container that was injected before gets the current bootstrap.
    fn container(&self, container: &mut Value, inherits_bootstrap: bool) -> Result<(), &'static str> {
        if !has(container, "volumeMounts", "name", VOLUME) {
            if inherits_bootstrap || BOOTSTRAPS.into_iter().any(|name| has(container, "env", "name", name)) {
                return Err("it has its own bootstrap");
            }
            if has(container, "volumeMounts", "mountPath", DIRECTORY) {
                return Err("it mounts another volume where the token belongs");
            }
        }
        put(container, "volumeMounts", json!({"name": VOLUME, "mountPath": DIRECTORY, "readOnly": true}));
        let field = |path| json!({"fieldRef": {"fieldPath": path}});
        for (name, key, value) in [
            ("PORTOLAN_POD_NAME", "valueFrom", field("metadata.name")),
            ("PORTOLAN_POD_NAMESPACE", "valueFrom", field("metadata.namespace")),
            ("PORTOLAN_NODE_NAME", "valueFrom", field("spec.nodeName")),
            ("GRPC_EXPERIMENTAL_XDS_BOOTSTRAP_CALL_CREDS", "value", json!("true")),
            ("GRPC_XDS_ENDPOINT_HASH_KEY_BACKWARD_COMPAT", "value", json!("false")),
        ] {
            if !has(container, "env", "name", name) {
                put(container, "env", json!({"name": name, key: value}));
            }
        }
        put(container, "env", json!({"name": BOOTSTRAP, "value": self.bootstrap().to_string()}));
        Ok(())
    }

    /// The kubelet expands each `$(NAME)`. The control plane finds the zone from the node.
    fn bootstrap(&self) -> Value {
        let file = |name| PathBuf::from(format!("{DIRECTORY}/{name}"));
        let node = json!({
            "id": "$(PORTOLAN_POD_NAME).$(PORTOLAN_POD_NAMESPACE)",
            "metadata": {"portolan.dev/namespace": "$(PORTOLAN_POD_NAMESPACE)", "portolan.dev/node": "$(PORTOLAN_NODE_NAME)"},
        });
        let bootstrap = grpc::of_node(&node, &self.server, &Security::Tls { ca: file("ca.crt"), identity: None });
        grpc::with_token(bootstrap, &file("token"))
    }
}

/// Parses YAML as kubectl does: 0440 is octal, and `yes` is true.
fn parse(document: &str) -> anyhow::Result<Vec<Value>> {
    let options = serde_saphyr::options! {
        with_snippet: false,
        legacy_octal_numbers: true,
        budget: serde_saphyr::budget! { max_depth: 100, max_events: 8_000_000, max_nodes: 4_000_000 },
    };
    Ok(serde_saphyr::from_multiple_with_options(document, options)?)
}

/// The documents that are not blank, each with the number of its first line.
fn documents(text: &str) -> Vec<(usize, String)> {
    let mut documents = Vec::new();
    let mut current = (1, String::new());
    for (index, line) in text.lines().enumerate() {
        if line.strip_prefix("---").is_some_and(|rest| rest.trim().is_empty() || rest.trim().starts_with('#')) {
            documents.push(std::mem::replace(&mut current, (index + 2, String::new())));
        } else {
            current.1.extend([line, "\n"]);
        }
    }
    documents.push(current);
    documents.retain(|(_, document)| !document.trim().is_empty());
    documents
}

fn each<'a>(parent: &'a mut Value, list: &str) -> impl Iterator<Item = &'a mut Value> + use<'a> {
    parent.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten()
}

fn has(parent: &Value, list: &str, key: &str, value: &str) -> bool {
    parent[list].as_array().into_iter().flatten().any(|item| item[key] == value)
}

/// Replaces the item of the same name, or appends it.
fn put(parent: &mut Value, list: &str, item: Value) {
    match &mut parent[list] {
        Value::Array(items) => match items.iter_mut().find(|old| old["name"] == item["name"]) {
            Some(old) => *old = item,
            None => items.push(item),
        },
        absent => *absent = json!([item]),
    }
}

fn mapping<'a>(parent: &'a mut Value, key: &str) -> &'a mut Value {
    if !parent[key].is_object() {
        parent[key] = json!({});
    }
    &mut parent[key]
}
