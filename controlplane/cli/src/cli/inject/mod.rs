//! `portolan inject`: adds to manifests what the chart's admission policy adds to labeled Pods.

mod env_from;
mod manifests;
#[cfg(test)]
mod tests;

use std::io::Read as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use clap::Args;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::Api;
use kube::api::ListParams;
use portolan_kube::kube::client::{Access, connect};
use portolan_topology::address::HostPort;
use portolan_topology::document;

use self::manifests::Injection;
use super::bootstrap::{SERVICE, XDS_PORT, host_and_port};
use super::forward::{NAMESPACE, SELECTOR};
use super::{Failure, output};

#[derive(Debug, Args)]
pub(super) struct Inject {
    /// A YAML or JSON file of manifests, or - for standard input; repeatable
    #[arg(short, long = "filename", value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// The PEM file of the CA that signs control plane certificates. With it, no cluster is contacted [default: the
    /// installed chart's]
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
    /// The xDS address [default: the installed chart's, or with --ca, portolan.NAMESPACE.svc:7444]
    #[arg(long, value_name = "ADDR", value_parser = host_and_port)]
    server: Option<HostPort>,
    /// The kubeconfig context of the cluster that the manifests are for
    #[arg(long, env = "PORTOLAN_CONTEXT", value_name = "NAME")]
    context: Option<String>,
    /// The namespace of the control plane
    #[arg(short, long, env = "PORTOLAN_NAMESPACE", value_name = "NAME", default_value = NAMESPACE)]
    namespace: String,
    /// The kubeconfig to use instead of kubectl's
    #[arg(long, env = "PORTOLAN_KUBECONFIG", value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
}

impl Inject {
    pub(super) fn run(self) -> Result<(), Failure> {
        let (server, ca) = match &self.ca {
            Some(file) => {
                let host = SERVICE.replace(&format!(".{NAMESPACE}."), &format!(".{}.", self.namespace));
                (HostPort { host, port: XDS_PORT }, certificates(file)?)
            }
            None => tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(self.installed())?,
        };
        let injection = Injection { server: self.server.unwrap_or(server), ca };
        let mut documents = Vec::new();
        for file in &self.files {
            let (text, notes) = injection.apply(&read(file)?).with_context(|| file.display().to_string())?;
            notes.iter().for_each(|note| output::error(&format!("{}: {note}", file.display())));
            documents.push(text);
        }
        output::print(&documents.join("---\n"));
        Ok(())
    }

    /// The xDS address and the CA, from the chart's ConfigMap.
    async fn installed(&self) -> anyhow::Result<(HostPort, String)> {
        let namespace = &self.namespace;
        let client = connect(&Access { kubeconfig: self.kubeconfig.clone(), context: self.context.clone() }).await?;
        let selector = ListParams::default().labels(&format!("{SELECTOR},app.kubernetes.io/component=injection"));
        let listed = Api::<ConfigMap>::namespaced(client, namespace).list(&selector).await;
        let listed =
            listed.with_context(|| format!("without --ca, the CA is read from the namespace `{namespace}`"))?;
        let mut data = listed.into_iter().find_map(|map| map.data).unwrap_or_default();
        let (Some(server), Some(ca)) = (data.remove("server"), data.remove("ca.crt")) else {
            bail!(
                "the namespace `{namespace}` has no release with injection; set Portolan's namespace with -n NAME, or \
                 upgrade the chart with --set xds.serviceAccountTokens=true --set-file injection.ca=FILE"
            );
        };
        Ok((HostPort::parse(&server, None)?, ca))
    }
}

/// A file's text, with Unix line ends.
fn read(file: &Path) -> anyhow::Result<String> {
    let name = file.display().to_string();
    let mut bytes = Vec::new();
    let read = match name.as_str() {
        "-" => std::io::stdin().read_to_end(&mut bytes),
        _ => std::fs::File::open(file).and_then(|mut file| file.read_to_end(&mut bytes)),
    };
    read.with_context(|| format!("{name}: cannot read the file"))?;
    Ok(document::decode(&name, &bytes)?.replace("\r\n", "\n"))
}

fn certificates(file: &Path) -> anyhow::Result<String> {
    let (pem, name) = (read(file)?, file.display());
    ensure!(
        !pem.contains("PRIVATE KEY"),
        "{name}: contains a private key, which every Pod would get; give only certificates"
    );
    ensure!(pem.contains("-----BEGIN CERTIFICATE-----"), "{name}: expected a PEM certificate");
    Ok(format!("{}\n", pem.trim()))
}
