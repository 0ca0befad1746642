//! Checks that the chart passes lint, matches its golden files, rejects invalid values, and installs in an API server.

use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ConfigMap, Service};
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition as Crd;
use kube::Api;
use kube::config::Kubeconfig;

use super::access::same;
use super::apiserver::ApiServer;
use super::suite::{Check, Lab};

const DEPLOY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy");
/// The files with the required values: a cluster, certificates, and the topology.
const LEAST: [&str; 2] = ["helm/golden/least.values.yaml", "examples/topology.yaml"];
/// The clusters of deploy/examples, each with its values.
const EXAMPLES: [&str; 3] = ["use1", "usw2", "euw1"];
/// A column that `kubectl get drains` shows, and what an older chart might have called it.
const COLUMN: &str = "Phase";
const OLDER_COLUMN: &str = "State";

/// `helm template` needs this, or the values that injection cannot look up.
const NO_INJECTION: &str = "--set=injection.enabled=false";

pub(super) fn checks() -> Vec<Check> {
    vec![
        Check::new("chart: passes `helm lint` and matches deploy/helm/golden", renders),
        Check::new("chart: invalid values are rejected with a fix", invalid_values),
        Check::new("chart: installs with Helm, and a topology change restarts no Pod", installs),
        Check::new(
            "chart: installs with every option; an upgrade updates the CRDs, and an uninstall keeps them",
            installs_everything,
        ),
        Check::new("chart: the API server accepts deploy/examples", takes_examples),
        Check::new("chart: an install has two replicas and tokens; an upgrade adds neither", keeps_on_upgrade),
    ]
}

/// A path in `deploy/`.
pub(super) fn deploy(path: &str) -> String {
    Path::new(DEPLOY).join(path).display().to_string()
}

/// The Helm arguments that set only the required values.
fn least(topology: &str) -> Vec<String> {
    ["-f", &deploy(LEAST[0]), "--set-file", &format!("topology.content={topology}")].map(str::to_owned).to_vec()
}

/// Installs or upgrades the release `portolan` with the required values and `set`.
pub(super) async fn put(lab: &Lab, kubeconfig: &Path, verb: &str, set: &[&str]) -> anyhow::Result<()> {
    put_with(lab, kubeconfig, verb, &deploy(LEAST[1]), set).await
}

/// Like [`put`], with the topology in the file `topology`.
pub(super) async fn put_with(
    lab: &Lab,
    kubeconfig: &Path,
    verb: &str,
    topology: &str,
    set: &[&str],
) -> anyhow::Result<()> {
    let chart = deploy("helm/portolan");
    let mut arguments: Vec<String> = [verb, "portolan", &chart, "-n", "portolan"].map(str::to_owned).into();
    if verb == "install" {
        arguments.push("--create-namespace".to_owned());
    }
    arguments.extend(least(topology));
    arguments.extend(set.iter().flat_map(|value| ["--set".to_owned(), (*value).to_owned()]));
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    lab.helm(kubeconfig, &arguments).await?.done()?;
    Ok(())
}

/// A kubeconfig with the identity of the release's Pods: its service account and namespace.
pub(super) fn as_installed(server: &ApiServer) -> anyhow::Result<PathBuf> {
    let file = server.kubeconfig_of(Some("system:serviceaccount:portolan:portolan"), server.address())?;
    let mut config = Kubeconfig::read_from(&file).context("cannot read the kubeconfig")?;
    for context in config.contexts.iter_mut().filter_map(|named| named.context.as_mut()) {
        context.namespace = Some("portolan".to_owned());
    }
    std::fs::write(&file, serde_json::to_vec(&config)?).with_context(|| file.display().to_string())?;
    // Renamed, because a replica that is starting may be reading the previous one.
    let installed = file.with_file_name("kubeconfig-installed");
    std::fs::rename(&file, &installed).with_context(|| installed.display().to_string())?;
    Ok(installed)
}

async fn renders(lab: Lab) -> anyhow::Result<()> {
    let (chart, nowhere) = (deploy("helm/portolan"), Path::new("/dev/null"));
    let cases =
        [("least", least(&deploy(LEAST[1]))), ("full", vec!["-f".to_owned(), deploy("helm/golden/full.values.yaml")])];
    for (name, values) in cases {
        let injection = if name == "least" { NO_INJECTION } else { "--set=injection.admissionPolicy=none" };
        let values: Vec<&str> = values.iter().map(String::as_str).chain([injection]).collect();
        lab.helm(nowhere, &[&["lint", "--strict", &chart], &values[..]].concat()).await?.done()?;
        let template = [&["template", "portolan", &chart, "-n", "portolan"], &values[..]].concat();
        let rendered = lab.helm(nowhere, &template).await?.done()?;
        let golden = deploy(&format!("helm/golden/{name}.yaml"));
        let wanted = std::fs::read_to_string(&golden).with_context(|| golden.clone())?;
        same(&rendered, &wanted)
            .with_context(|| format!("{golden}; if the change is intended: helm {} > {golden}", template.join(" ")))?;
    }
    let values = least(&deploy(LEAST[1]));
    let values: Vec<&str> = values.iter().map(String::as_str).collect();
    let without =
        [&["template", "portolan", &chart, "--set", "crds.install=false", NO_INJECTION], &values[..]].concat();
    let rendered = lab.helm(nowhere, &without).await?.done()?;
    ensure!(!rendered.contains("kind: CustomResourceDefinition"), "crds.install=false renders CRDs");
    ensure!(!rendered.contains("--path-health"), "the default sets --path-health");
    let enforced = lab.helm(nowhere, &[&without[..], &["--set=pathHealth=Enforce"]].concat()).await?.done()?;
    ensure!(enforced.contains("--path-health=Enforce"), "pathHealth=Enforce is not passed on");
    Ok(())
}

async fn invalid_values(lab: Lab) -> anyhow::Result<()> {
    let chart = deploy("helm/portolan");
    let values = least(&deploy(LEAST[1]));
    let values: Vec<&str> = values.iter().map(String::as_str).collect();
    for (set, message) in [
        ("replcas=2", "additional properties 'replcas' not allowed"),
        ("replicas=65", "at '/replicas': maximum: got 65, want 64"),
        ("xds.clientCertificates=maybe", "value must be one of 'required', 'optional'"),
        ("cluster=", "cluster: set it to this cluster's name in the topology"),
        ("cluster=use2", "cluster: the topology has no cluster `use2`; expected one of use1, usw2, euw1"),
        ("topology.content=", "topology: set it with --set-file topology.content=topology.yaml"),
        ("topology.existingConfigMap=mine", "topology: set content or existingConfigMap, not both"),
        ("topology.content=a: [", "`portolan topology check FILE` shows the position"),
        ("tls.existingSecret=", "tls: set existingSecret, or certManager.enabled with its issuerRef.name"),
        ("tls.certManager.enabled=true", "tls: set existingSecret or certManager.enabled, not both"),
        ("tls.csi.driver=csi.test", "tls: set only one of existingSecret, certManager.enabled, cert and csi.driver"),
        ("tls.existingSecret=,tls.cert=a.pem", "tls: set cert, key and ca together, with --set-file"),
        ("tls.clientCa.secret=a,tls.clientCa.configMap=b", "tls.clientCa: set configMap or secret, not both"),
        ("injection.ca=ca.pem", "injection.ca: expected the content of a PEM file; use --set-file injection.ca=FILE"),
        ("injection.ca=-----BEGIN PRIVATE KEY-----", "the CA contains a private key"),
        ("listenAddress=example.com", "listenAddress: `example.com` is not an IP address; use `::` for all"),
        ("ipFamilyPolicy=DualStack", "value must be one of '', 'SingleStack', 'PreferDualStack', 'RequireDualStack'"),
        ("xds.plaintext.enabled=true", "xds.plaintext.from: list the CIDRs that may use the plaintext port"),
        ("injection.admissionPolicy=v1", "add --set-file injection.ca=ca.pem, or --set injection.enabled=false"),
        ("injection.ca=-----BEGIN CERTIFICATE-----", "injection.admissionPolicy: set it to v1 or v1beta1"),
        (
            "serviceAccount.create=false,injection.enabled=false",
            "serviceAccount.name: required with serviceAccount.create=false",
        ),
    ] {
        let arguments = [&["template", "portolan", &chart], &values[..], &["--set", set]].concat();
        // Omit --set-file, which would override a topology given with --set.
        let arguments: Vec<&str> = match set.strip_prefix("topology.content=") {
            Some(_) => vec!["template", "portolan", &chart, "-f", values[1], "--set", set],
            None => arguments,
        };
        lab.helm(Path::new("/dev/null"), &arguments).await?.failed_with(1, message)?;
    }
    Ok(())
}

async fn installs(lab: Lab) -> anyhow::Result<()> {
    let server = lab.api_server("one").await?;
    let client = server.client().await?;
    let kubeconfig = server.kubeconfig();
    let (chart, topology) = (deploy("helm/portolan"), lab.folder.join("topology.yaml"));
    let first = std::fs::read_to_string(deploy(LEAST[1]))?;
    std::fs::write(&topology, &first)?;
    let values = least(&topology.display().to_string());
    let helm = async |command: &[&str]| {
        let values: Vec<&str> = values.iter().map(String::as_str).collect();
        lab.helm(kubeconfig, &[command, &["portolan", &chart, "-n", "portolan"], &values[..]].concat()).await
    };
    let notes = helm(&["install", "--create-namespace"]).await?.done()?;
    ensure!(notes.contains("\n    portolan check -n portolan\n"), "the chart's notes have no next command: {notes}");
    let sets: Api<StatefulSet> = Api::namespaced(client.clone(), "portolan");
    let maps: Api<ConfigMap> = Api::namespaced(client.clone(), "portolan");
    let template = async || anyhow::Ok(sets.get("portolan").await?.spec.context("no spec")?.template);
    let content =
        async || anyhow::Ok(maps.get("portolan-topology").await?.data.unwrap_or_default().remove("topology.yaml"));
    let before = template().await?;
    // Helm's indentation must not change the content.
    ensure!(content().await?.as_deref() == Some(first.as_str()), "the ConfigMap differs from the topology file");
    let second = first.replace("weight: 70", "weight: 60");
    std::fs::write(&topology, &second)?;
    helm(&["upgrade"]).await?.done()?;
    ensure!(content().await?.as_deref() == Some(second.as_str()), "the ConfigMap differs from the new topology file");
    ensure!(template().await? == before, "a new topology would restart the replicas");
    helm(&["upgrade", "--set", "log.filter=debug"]).await?.done()?;
    ensure!(template().await? != before, "a changed log filter does not reach the replicas");
    helm(&["upgrade", "--reset-values"]).await?.done()?;
    ensure!(template().await? == before, "the replicas have changed");
    Ok(())
}

async fn installs_everything(lab: Lab) -> anyhow::Result<()> {
    let server = lab.api_server("one").await?;
    let client = server.client().await?;
    let kubeconfig = server.kubeconfig();
    define(&lab, kubeconfig, &lab.tools.certificates).await?;
    define(&lab, kubeconfig, &lab.tools.service_monitors).await?;
    let (chart, older) = (deploy("helm/portolan"), older_chart(&lab.folder)?);
    let values = deploy("helm/golden/full.values.yaml");
    let install = ["install", "portolan", &older, "-n", "portolan", "--create-namespace", "-f", &values];
    super::suite::eventually("Helm finds the CRDs", std::time::Duration::from_secs(20), || async {
        lab.helm(kubeconfig, &install).await?.done().map(Some)
    })
    .await?;
    let names = "jsonpath={.spec.versions[*].additionalPrinterColumns[*].name}";
    let columns = ["get", "customresourcedefinition", "drains.portolan.dev", "-o", names];
    let before = lab.kubectl(kubeconfig, &columns).await?.done()?;
    lab.helm(kubeconfig, &["upgrade", "portolan", &chart, "-n", "portolan", "-f", &values]).await?.done()?;
    let after = lab.kubectl(kubeconfig, &columns).await?.done()?;
    let renewed = before.contains(OLDER_COLUMN) && after == before.replace(OLDER_COLUMN, COLUMN);
    ensure!(renewed, "the columns of Drains were `{before}`, and are `{after}` after the upgrade");
    let services: Api<Service> = Api::namespaced(client.clone(), "portolan");
    let names: Vec<_> =
        services.list(&Default::default()).await?.items.into_iter().filter_map(|it| it.metadata.name).collect();
    let expected =
        ["portolan", "portolan-envoys", "portolan-gateway", "portolan-nodes", "portolan-peers", "portolan-proxy"];
    ensure!(names == expected, "the Services are {names:?}");
    lab.helm(kubeconfig, &["uninstall", "portolan", "-n", "portolan", "--wait"]).await?.done()?;
    ensure!(services.list(&Default::default()).await?.items.is_empty(), "Services remain after the uninstall");
    let ours = definitions()?;
    let crds: Api<Crd> = Api::all(client);
    for name in &ours {
        ensure!(crds.get_opt(name).await?.is_some(), "the uninstall deleted the CRD {name} and its objects");
    }
    Ok(())
}

/// A server-side dry run shows that each field is known and each value is allowed.
async fn takes_examples(lab: Lab) -> anyhow::Result<()> {
    let server = lab.api_server("one").await?;
    let kubeconfig = server.kubeconfig();
    define(&lab, kubeconfig, &lab.tools.certificates).await?;
    lab.kubectl(kubeconfig, &["create", "namespace", "portolan"]).await?.done()?;
    let (chart, topology) = (deploy("helm/portolan"), format!("topology.content={}", deploy(LEAST[1])));
    let rendered = lab.folder.join("rendered.yaml").display().to_string();
    let taken = async |file: &str| {
        super::suite::eventually("the API server accepts the example", std::time::Duration::from_secs(20), || async {
            let apply = ["apply", "--dry-run=server", "-n", "portolan", "-f", file];
            lab.kubectl(kubeconfig, &apply).await?.done().map(Some)
        })
        .await
    };
    for name in EXAMPLES {
        let values = deploy(&format!("examples/{name}.yaml"));
        let template = [
            "template",
            "portolan",
            &chart,
            "-n",
            "portolan",
            "-f",
            &values,
            "--set-file",
            &topology,
            "--set=injection.ca=-----BEGIN CERTIFICATE-----,injection.admissionPolicy=none",
        ];
        std::fs::write(&rendered, lab.helm(kubeconfig, &template).await?.done()?)?;
        taken(&rendered).await.with_context(|| values.clone())?;
    }
    lab.kubectl(kubeconfig, &["apply", "-f", &deploy("examples/checkout")]).await?.done()?;
    Ok(())
}

async fn keeps_on_upgrade(lab: Lab) -> anyhow::Result<()> {
    let server = lab.api_server("one").await?;
    let sets: Api<StatefulSet> = Api::namespaced(server.client().await?, "portolan");
    let older = ["replicas=1", "xds.serviceAccountTokens=false"];
    let openshift =
        ["runAsUser", "runAsGroup", "fsGroup"].map(|key| format!("podSecurityContext.{key}=null")).join(",");
    // Each upgrade has only the values of its own row.
    for (verb, set, expected) in [
        ("install", &[][..], (2, true, Some(65532))),
        ("upgrade", &[], (2, true, Some(65532))),
        ("upgrade", &older, (1, false, Some(65532))),
        ("upgrade", &[], (1, false, Some(65532))),
        ("upgrade", &[openshift.as_str()], (1, false, None)),
    ] {
        put(&lab, server.kubeconfig(), verb, set).await?;
        let spec = sets.get("portolan").await?.spec.context("no spec")?;
        let pod = spec.template.spec.context("no template")?;
        let tokens = pod.containers[0].args.iter().flatten().any(|flag| flag.starts_with("--xds-token-audience="));
        let security = pod.security_context.unwrap_or_default();
        ensure!(security.run_as_non_root == Some(true) && security.fs_group == security.run_as_user, "{security:?}");
        let actual = (spec.replicas.unwrap_or(0), tokens, security.run_as_user);
        ensure!(actual == expected, "{verb} {set:?}: replicas, tokens and user are {actual:?}, not {expected:?}");
    }
    Ok(())
}

/// The names of the chart's CRDs.
fn definitions() -> anyhow::Result<Vec<String>> {
    let folder = PathBuf::from(deploy("helm/portolan/files/crds"));
    let files = std::fs::read_dir(&folder).with_context(|| folder.display().to_string())?;
    let names = files.map(|file| Ok(file?.file_name().to_string_lossy().replace(".yaml", ".portolan.dev")));
    names.collect()
}

/// Copies the chart into `folder` and renames a printer column of Drains, to simulate an older chart.
fn older_chart(folder: &Path) -> anyhow::Result<String> {
    let chart = folder.join("older");
    copy(Path::new(&deploy("helm/portolan")), &chart).context("cannot copy the chart")?;
    let drains = chart.join("files/crds/drains.yaml");
    let definition = std::fs::read_to_string(&drains)?;
    std::fs::write(&drains, definition.replace(&format!("name: {COLUMN}\n"), &format!("name: {OLDER_COLUMN}\n")))?;
    Ok(chart.display().to_string())
}

/// Copies a directory recursively.
fn copy(from: &Path, to: &Path) -> std::io::Result<()> {
    std::fs::create_dir(to)?;
    for entry in std::fs::read_dir(from)? {
        let entry = entry?;
        let (from, to) = (entry.path(), to.join(entry.file_name()));
        if entry.file_type()?.is_dir() {
            copy(&from, &to)?;
        } else {
            std::fs::copy(&from, &to)?;
        }
    }
    Ok(())
}

/// Installs the third-party CRD in `file`.
async fn define(lab: &Lab, kubeconfig: &Path, file: &Path) -> anyhow::Result<()> {
    let file = file.display().to_string();
    lab.kubectl(kubeconfig, &["apply", "--server-side", "-f", &file]).await?.done()?;
    Ok(())
}
