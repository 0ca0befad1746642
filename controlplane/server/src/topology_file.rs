//! Watches the topology file. A valid update is applied atomically. An invalid one is rejected, and the previous
//! topology remains in effect.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use portolan_core::tasks;
use portolan_topology::diagnostic::{Diagnostics, Warning, nearest, one_of};
use portolan_topology::document;
use portolan_topology::names::ClusterName;
use portolan_topology::topology::{Extension, FullTopology, Topology};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

/// The polling interval. The file is small, and polling detects every way of replacing it.
const LOOK: Duration = Duration::from_secs(1);

/// Why a topology file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TopologyError {
    /// The file cannot be read.
    #[error("{}: cannot read the topology file: {source}; see --topology", file.display())]
    Unreadable {
        /// The file.
        file: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// The file is invalid.
    #[error(transparent)]
    Refused(#[from] Diagnostics),
    /// The topology does not list this control plane's cluster.
    #[error("{file}: cluster `{cluster}`, which this control plane serves, is not in the topology; expected {known}")]
    NotOurs {
        /// The file.
        file: String,
        /// This control plane's cluster.
        cluster: ClusterName,
        /// The clusters that the topology lists, and the closest match if there is one.
        known: String,
    },
    /// The topology's name differs from that of the topology in effect.
    #[error(
        "{file}: `metadata.name` is `{name}`; expected `{in_force}`, the trust domain of the running control planes. \
         Restore the name, or give every cluster a certificate for `{name}` and restart all control planes"
    )]
    Renamed {
        /// The file.
        file: String,
        /// The name in the file.
        name: String,
        /// The name in effect.
        in_force: String,
    },
}

/// The status of the topology file.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TopologyStatus {
    /// The file's name.
    pub file: String,
    /// Why the file's current content was rejected, if it was. The last valid topology then remains in effect.
    pub error: Option<String>,
    /// Warnings about the topology in effect.
    pub warnings: Vec<String>,
}

/// The watched file; dropping it ends the watch.
#[derive(Debug)]
pub struct TopologyFile {
    full: watch::Receiver<Arc<FullTopology>>,
    topology: watch::Receiver<Arc<Topology>>,
    extension: watch::Receiver<Arc<Extension>>,
    status: watch::Receiver<Arc<TopologyStatus>>,
    _task: AbortOnDropHandle<()>,
}

impl TopologyFile {
    /// Reads the file, which must be valid, and starts watching it.
    pub fn start(file: PathBuf, cluster: ClusterName) -> Result<Self, TopologyError> {
        let name = file.display().to_string();
        let mut text = read(&file)?;
        let (topology, warnings) = check_full(&name, &text, &cluster)?;
        let (extension_slot, extension) = watch::channel(Arc::new(topology.extension()));
        let (full_slot, full) = watch::channel(Arc::new(topology.clone()));
        let status = status(&name, None, &warnings);
        let (topology_slot, topology) = watch::channel(topology.base);
        let (status_slot, status) = watch::channel(Arc::new(status));
        let task = tasks::spawn_file_reader("topology watcher", async move {
            let mut refused = None;
            loop {
                tokio::time::sleep(LOOK).await;
                let looked = match read(&file) {
                    Ok(new) if new == text && refused.is_none() => continue,
                    Ok(new) => check_full(&name, &new, &cluster).and_then(|(topology, warnings)| {
                        keeps_name(&name, &topology, &topology_slot.borrow())?;
                        Ok((new, (topology, warnings)))
                    }),
                    Err(error) => Err(error),
                };
                match looked {
                    Ok((new, (topology, warnings))) => {
                        text = new;
                        refused = None;
                        status_slot.send_replace(Arc::new(self::status(&name, None, &warnings)));
                        if **full_slot.borrow() != topology {
                            tracing::info!(hash = topology.short_hash(), "topology reloaded");
                            full_slot.send_replace(Arc::new(topology.clone()));
                            extension_slot.send_replace(Arc::new(topology.extension()));
                            topology_slot.send_replace(topology.base);
                        }
                    }
                    Err(error) => {
                        let error = error.to_string();
                        if refused.as_ref() != Some(&error) {
                            tracing::warn!("{error}\nThe previous topology remains in effect.");
                            let warnings = status_slot.borrow().warnings.clone();
                            let shown = TopologyStatus { file: name.clone(), error: Some(error.clone()), warnings };
                            status_slot.send_replace(Arc::new(shown));
                            refused = Some(error);
                        }
                    }
                }
            }
        });
        Ok(Self { full, topology, extension, status, _task: task })
    }

    /// The topology in effect, with all fields. The other channels carry parts of it.
    pub(crate) fn full_topology(&self) -> watch::Receiver<Arc<FullTopology>> {
        self.full.clone()
    }

    /// The topology in effect.
    #[must_use]
    pub fn topology(&self) -> watch::Receiver<Arc<Topology>> {
        self.topology.clone()
    }

    /// The additional fields of the current topology.
    #[must_use]
    pub fn extension(&self) -> watch::Receiver<Arc<Extension>> {
        self.extension.clone()
    }

    /// The status of the topology file.
    #[must_use]
    pub fn status(&self) -> watch::Receiver<Arc<TopologyStatus>> {
        self.status.clone()
    }
}

/// Reads and checks a topology file. `cluster` must be in it.
pub fn check(file: &str, text: &str, cluster: &ClusterName) -> Result<(Topology, Vec<Warning>), TopologyError> {
    check_full(file, text, cluster).map(|(topology, warnings)| (Arc::unwrap_or_clone(topology.base), warnings))
}

fn check_full(file: &str, text: &str, cluster: &ClusterName) -> Result<(FullTopology, Vec<Warning>), TopologyError> {
    let (topology, warnings) = FullTopology::parse(file, text)?;
    if topology.cluster(cluster).is_none() {
        let names = || topology.clusters().map(|cluster| cluster.name.as_str());
        let mut known = one_of(names());
        if let Some(meant) = nearest(cluster.as_str(), names()) {
            known.push_str(&format!("; did you mean `{meant}`?"));
        }
        return Err(TopologyError::NotOurs { file: file.to_owned(), cluster: cluster.clone(), known });
    }
    Ok((topology, warnings))
}

/// Rejects a change of the topology's name at run time, because certificates and gossip depend on it.
fn keeps_name(file: &str, new: &Topology, in_force: &Topology) -> Result<(), TopologyError> {
    if new.name == in_force.name {
        return Ok(());
    }
    let (name, in_force) = (new.name.clone(), in_force.name.clone());
    Err(TopologyError::Renamed { file: file.to_owned(), name, in_force })
}

/// The file's text.
pub fn read(file: &Path) -> Result<String, TopologyError> {
    let bytes = std::fs::read(file).map_err(|source| TopologyError::Unreadable { file: file.to_owned(), source })?;
    Ok(document::decode(&file.display().to_string(), &bytes)?.into_owned())
}

fn status(file: &str, error: Option<String>, warnings: &[Warning]) -> TopologyStatus {
    TopologyStatus { file: file.to_owned(), error, warnings: warnings.iter().map(ToString::to_string).collect() }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOPOLOGY: &str = "
apiVersion: portolan.dev/v1alpha1
kind: Topology
metadata: {name: production}
spec:
  regions:
    - {name: us, zones: [us-1], clusters: [{name: a, controlPlane: {address: a.test, voter: true}}]}
";

    #[tokio::test(start_paused = true)]
    async fn a_running_control_plane_keeps_the_name_of_its_federation() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("topology.yaml");
        std::fs::write(&file, TOPOLOGY).unwrap();
        let watched = TopologyFile::start(file.clone(), "a".parse().unwrap()).unwrap();
        let mut status = watched.status();
        std::fs::write(&file, TOPOLOGY.replace("production", "staging")).unwrap();
        let refused = status.wait_for(|status| status.error.is_some()).await.unwrap().error.clone().unwrap();
        assert!(refused.contains("is `staging`; expected `production`"), "{refused}");
        assert_eq!(watched.topology().borrow().name, "production");
        std::fs::write(&file, TOPOLOGY.replace("us-1", "us-2")).unwrap();
        status.wait_for(|status| status.error.is_none()).await.unwrap();
        let mut topology = watched.topology();
        topology.wait_for(|topology| topology.regions[0].zones[0].as_str() == "us-2").await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_utf16_file_is_read_and_a_change_of_the_policy_writers_is_applied() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("topology.yaml");
        let windows = format!("\u{feff}{}", TOPOLOGY.replace('\n', "\r\n"));
        std::fs::write(&file, windows.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>()).unwrap();
        let watched = TopologyFile::start(file.clone(), "a".parse().unwrap()).unwrap();
        assert_eq!(**watched.topology().borrow(), Topology::parse("t", TOPOLOGY).unwrap().0);
        std::fs::write(&file, TOPOLOGY.replace("voter:", "writer: true, voter:")).unwrap();
        watched.extension().wait_for(|extension| !extension.may_write_policy(&"b".parse().unwrap())).await.unwrap();
    }
}
