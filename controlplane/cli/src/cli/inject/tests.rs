use portolan_client::xds::bootstrap::{Bootstrap, Origin};
use serde_json::Value;

use super::*;

const POD: &str = "{spec: {containers: [{name: app}]}}";

fn inject(server: &str, text: &str) -> (String, Vec<String>) {
    Injection { server: host_and_port(server).unwrap(), ca: format!("the CA\nof {server}\n") }.apply(text).unwrap()
}

fn injected(text: &str) -> Value {
    serde_saphyr::from_str(&inject("xds.test:7444", text).0).unwrap()
}

#[test]
fn every_kind_of_workload_gets_a_bootstrap_that_a_client_accepts() {
    for (manifest, at) in [
        ("{kind: Pod, spec: {containers: [{name: app, env: null}]}}".to_owned(), ""),
        (format!("{{kind: Deployment, spec: {{template: {POD}}}}}"), "/spec/template"),
        (
            format!("{{kind: CronJob, spec: {{jobTemplate: {{spec: {{template: {POD}}}}}}}}}"),
            "/spec/jobTemplate/spec/template",
        ),
        (format!("{{kind: List, items: [{{kind: Job, spec: {{template: {POD}}}}}]}}"), "/items/0/spec/template"),
    ] {
        let object = injected(&manifest);
        let pod = object.pointer(at).unwrap();
        assert_eq!(pod["metadata"]["annotations"]["portolan.dev/ca"], "the CA\nof xds.test:7444\n", "{manifest}");
        let env = pod["spec"]["containers"][0]["env"].as_array().unwrap();
        let value = |name: &str| env.iter().find(|it| it["name"] == name).unwrap()["value"].as_str().unwrap();
        assert_eq!(value("GRPC_XDS_ENDPOINT_HASH_KEY_BACKWARD_COMPAT"), "false");
        let bootstrap = value("GRPC_XDS_BOOTSTRAP_CONFIG");
        let bootstrap = Bootstrap::parse(bootstrap, Origin::Variable).unwrap();
        assert_eq!(bootstrap.node.id, "$(PORTOLAN_POD_NAME).$(PORTOLAN_POD_NAMESPACE)");
    }
}

#[test]
fn a_second_run_changes_nothing_but_what_is_outdated() {
    let text = format!("kind: Service\n---\nkind: Deployment\nspec: {{template: {POD}}}\n");
    let once = inject("old.test:1", &text);
    assert_eq!(inject("old.test:1", &once.0), once);
    assert_eq!(inject("new.test:1", &once.0), inject("new.test:1", &text));
}

#[test]
fn what_is_skipped_keeps_its_text_and_is_named() {
    let text = "\
# a comment
kind: ConfigMap
data: {z: 1, a: 2}
---
kind: Pod
metadata: {name: out, labels: {portolan.dev/inject: 'false'}}
spec: {containers: [{name: app}]}
---
kind: Pod
metadata: {name: own}
spec: {containers: [{name: app, env: [{name: GRPC_XDS_BOOTSTRAP, value: /b.json}]}]}
---
kind: Prometheus
spec: {containers: [{name: app}]}
";
    let (written, notes) = inject("xds.test:1", text);
    assert_eq!(written, text);
    let expected = [
        "Pod out: skipped: it has the label portolan.dev/inject=false",
        "Pod own: skipped the container \"app\": it has its own bootstrap",
    ];
    assert_eq!(notes, expected);
}

#[test]
fn scalars_mean_what_they_mean_to_kubectl() {
    let pod = injected(
        "{kind: Pod, spec: {hostNetwork: yes, volumes: [{name: v, secret: {defaultMode: 0440}}], \
         containers: [{name: app, args: ['no', '0440', '1e3', '']}]}}",
    );
    assert_eq!(pod["spec"]["hostNetwork"], true);
    assert_eq!(pod["spec"]["volumes"][0]["secret"]["defaultMode"], 0o440);
    assert_eq!(pod["spec"]["containers"][0]["args"], serde_json::json!(["no", "0440", "1e3", ""]));
}

#[test]
fn text_that_begins_with_a_tab_is_quoted() {
    let pod = r#"{kind: Pod, spec: {containers: [{name: app, args: ["\ta\nb\n"]}]}}"#;
    assert!(inject("xds.test:1", pod).0.contains(r#"- "\ta\nb\n""#));
}

#[test]
fn text_that_printing_escapes_keeps_its_meaning() {
    let printed = output::lines(&inject("xds.test:1", "kind: ConfigMap\ndata:\n  a: |\n    x\u{202b}y\n").0);
    assert_eq!(serde_saphyr::from_str::<Value>(&printed).unwrap()["data"]["a"], "x\u{202b}y\n");
}

#[test]
fn bad_files_are_refused_with_the_cause() {
    let injection = Injection { server: host_and_port("xds.test:1").unwrap(), ca: String::new() };
    let error = injection.apply("kind: Service\n---\nkind: [\n").unwrap_err();
    assert_eq!(error.to_string(), "the document that starts at line 3");
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("ca.pem");
    for (content, cause) in [("-----BEGIN PRIVATE KEY-----", "contains a private key"), ("ca", "expected a PEM")] {
        std::fs::write(&file, content).unwrap();
        assert!(certificates(&file).unwrap_err().to_string().contains(cause));
    }
    std::fs::write(&file, "\u{feff}-----BEGIN CERTIFICATE-----\r\nMAA=\r\n\r\n").unwrap();
    assert_eq!(certificates(&file).unwrap(), "-----BEGIN CERTIFICATE-----\nMAA=\n");
}

#[test]
fn a_bootstrap_from_env_from_is_kept() {
    let pod = "{kind: Pod, spec: {containers: [{name: app, envFrom: [{prefix: GRPC_, secretRef: {name: env}}]}]}}\n";
    let with = |key: &str| format!("{pod}---\n{{kind: Secret, metadata: {{name: env}}, stringData: {{{key}: x}}}}\n");
    for (text, is_injected, note) in [
        (with("XDS_BOOTSTRAP_CONFIG"), false, "it has its own bootstrap"),
        (with("VERBOSITY"), true, ""),
        (pod.to_owned(), true, "Secret \"env\" is not in the input"),
    ] {
        let (written, notes) = inject("xds.test:1", &text);
        assert_eq!(written != text, is_injected, "{text}");
        assert!(notes.concat().contains(note) && notes.is_empty() == note.is_empty(), "{notes:?}");
    }
}
