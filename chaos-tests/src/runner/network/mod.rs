//! The network of a scenario with network faults: a network namespace for each pod, replica and client.
//!
//! Each namespace has one address and a veth link to the runner's namespace, where the [`switch`] forwards between them.
//! The runner's own requests do not pass the switch, so it can observe partitioned hosts.

mod links;
mod packet;
pub(crate) mod probe;
mod switch;

use std::collections::{BTreeSet, HashMap};
use std::fmt::Write as _;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use futures::future::try_join_all;
use parking_lot::{Mutex, MutexGuard};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Command;
use tokio_util::sync::DropGuard;

pub(crate) use links::{Links, Pairs, Rule};

use super::portolan::RunPaths;
use super::process::{Launch, Process};
use crate::backend::LISTENING;
use crate::logs::tail;
use crate::wording::spoken;

/// The prefix of the runner's veth devices.
const DEVICE: &str = "chaos";
/// Without segmentation offload, the switch sees packets that fit the next link.
const LINK: &str = "mtu 9000 gso_max_segs 1";
const READY_WITHIN: Duration = Duration::from_secs(60);
/// How many of a fault's links are probed.
const PROBED_LINKS: usize = 6;
/// How long to wait for probes, in each attempt.
const PATIENCE: [Duration; 4] =
    [Duration::from_millis(150), Duration::from_millis(500), Duration::from_secs(1), Duration::from_secs(2)];

/// The addresses 10.N.0.0/16 of one run.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Subnet(pub u8);

impl Subnet {
    /// A new subnet for each run in this process, because the kernel removes the previous run's devices asynchronously.
    pub(crate) fn next() -> Self {
        static NEXT: AtomicU8 = AtomicU8::new(1);
        Self(NEXT.fetch_add(1, Ordering::Relaxed))
    }

    /// The runner's address, which is every host's gateway.
    pub(crate) fn runner(self) -> Ipv4Addr {
        Ipv4Addr::new(10, self.0, 255, 254)
    }

    /// The address at which a client reaches the replicas of its control plane.
    pub(crate) fn service(self) -> Ipv4Addr {
        Ipv4Addr::new(10, self.0, 255, 253)
    }
}

/// The hosts and the switch. Dropping this value removes them.
#[derive(Debug)]
pub(crate) struct Network {
    pub subnet: Subnet,
    /// The process that holds each host's namespace and relays its probes.
    hosts: HashMap<IpAddr, Process>,
    links: Arc<Mutex<Links>>,
    _switch: DropGuard,
}

impl Network {
    /// Creates a host for each address. `program` is this executable.
    pub(crate) async fn create(
        subnet: Subnet,
        addresses: &[Ipv4Addr],
        program: &Path,
        paths: &RunPaths,
        seed: u64,
    ) -> anyhow::Result<Self> {
        prepare_own_namespace()?;
        let (runner, log) = (subnet.runner(), paths.log("network"));
        let created = addresses.iter().map(|address| {
            let script = format!(
                "echo created && read -r _ && ip link set lo up && ip address add {address} peer {runner} dev eth0 && \
                 ip link set eth0 up && ip route add default via {runner} && exec \"$0\" relay {address}"
            );
            let arguments = ["--net", "sh", "-c", &script, &program.display().to_string()].map(str::to_owned).to_vec();
            let launch = Launch::new(format!("host {address}"), "unshare".into(), arguments, log.clone());
            async move {
                let (process, output) = launch.start_reading()?;
                let mut lines = BufReader::new(output).lines();
                let created = lines.next_line().await?;
                anyhow::Ok((process, created.map(|_| lines).context("`unshare --net` failed")?))
            }
        });
        let build = async {
            let mut hosts = try_join_all(created).await?;
            let mut commands = String::new();
            for (index, (address, (process, _))) in addresses.iter().zip(&hosts).enumerate() {
                let (device, pid) = (format!("{DEVICE}{}-{index}", subnet.0), process.id().context("a host exited")?);
                writeln!(commands, "link add {device} {LINK} type veth peer name eth0 {LINK} netns {pid}")?;
                writeln!(commands, "address add {runner} peer {address} dev {device}\nlink set {device} up")?;
            }
            let batch = paths.0.join("links");
            std::fs::write(&batch, commands)?;
            let output = Command::new("ip").arg("-batch").arg(&batch).output().await.context("cannot run `ip`")?;
            ensure!(output.status.success(), "`ip` failed: {}", String::from_utf8_lossy(&output.stderr).trim());
            let configured = hosts.iter_mut().map(|(process, lines)| async {
                process.send("").await?;
                ensure!(lines.next_line().await?.as_deref() == Some(LISTENING), "a host did not start");
                Ok(())
            });
            try_join_all(configured).await?;
            Ok(hosts.into_iter().map(|(process, _)| process))
        };
        let built = tokio::time::timeout(READY_WITHIN, build).await.unwrap_or_else(|elapsed| Err(elapsed.into()));
        let processes = built.map_err(|error| anyhow::anyhow!("{error:#}; the hosts' log:\n{}", tail(&log)))?;
        let mut links = Links::new(subnet.service());
        links.hosts.extend(addresses);
        let links = Arc::new(Mutex::new(links));
        let switch = switch::start(Arc::clone(&links), seed).context("cannot open packet sockets")?;
        let hosts = addresses.iter().map(|address| IpAddr::from(*address)).zip(processes).collect();
        Ok(Self { subnet, hosts, links, _switch: switch })
    }

    /// Changes `launch` to run on the host with this address, if the run has a network.
    pub(crate) fn on_host(network: Option<&Self>, address: IpAddr, mut launch: Launch) -> anyhow::Result<Launch> {
        let Some(network) = network else { return Ok(launch) };
        let pid = network.hosts.get(&address).and_then(Process::id).with_context(|| format!("no host {address}"))?;
        let program = std::mem::replace(&mut launch.program, "nsenter".into());
        launch.arguments.splice(..0, [format!("--net=/proc/{pid}/ns/net"), program.display().to_string()]);
        Ok(launch)
    }

    pub(crate) fn links(&self) -> MutexGuard<'_, Links> {
        self.links.lock()
    }

    /// Probes a sample of the rule's links in both directions, and fails unless they behave as the active rules require.
    pub(crate) async fn verify(&self, rule: &Rule) -> anyhow::Result<()> {
        let sample = rule.pairs.iter().step_by(rule.pairs.len().div_ceil(PROBED_LINKS).max(1));
        // A host's probes to itself show that its relay works.
        let probed: BTreeSet<_> = sample.flat_map(|&(a, b)| [(a, b), (b, a), (a, a), (b, b)]).collect();
        let mut open: Vec<_> = probed.into_iter().collect();
        let slack = Some(rule.impairment.delay).filter(|delay| !delay.is_zero());
        let mut mismatch = String::new();
        for patience in PATIENCE {
            let expected: Vec<_> = open.iter().map(|(from, to)| self.links().impairment(*from, *to)).collect();
            let lossy = expected.iter().any(|link| link.loss > 0.0 && link.loss < 1.0);
            let longest = expected.iter().map(|link| link.delay).max().unwrap_or_default();
            // The fastest of many probes is the least affected by scheduling.
            let rounds = if lossy || slack.is_some() { 200 } else { 5 };
            let measured = probe::measure(self.subnet.runner(), &open, rounds, longest + patience).await?;
            let results = std::mem::take(&mut open).into_iter().zip(expected).zip(measured);
            for (((from, to), expected), seen) in results {
                if !seen.matches(expected, slack.filter(|_| from != to)) {
                    open.push((from, to));
                    mismatch = format!(
                        "{} of {} probes from {from} to {to} arrived, the fastest after {}; expected {:.0}% loss and a \
                         delay of {}",
                        seen.arrived,
                        seen.sent,
                        spoken(seen.fastest.unwrap_or_default()),
                        expected.loss * 100.0,
                        spoken(expected.delay),
                    );
                }
            }
            if open.is_empty() {
                return Ok(());
            }
        }
        bail!(mismatch)
    }
}

/// Refuses a namespace that has routes of its own, and turns off the forwarding that a new one inherits from the machine.
fn prepare_own_namespace() -> anyhow::Result<()> {
    const FORWARD: &str = "/proc/sys/net/ipv4/ip_forward";
    let routes = std::fs::read_to_string("/proc/net/route").context("cannot read /proc/net/route")?;
    let ours = routes.lines().skip(1).all(|route| route.starts_with(DEVICE));
    ensure!(ours, "the runner is not in a network namespace of its own");
    if std::fs::read_to_string(FORWARD)?.trim() != "0" {
        std::fs::write(FORWARD, "0").context("cannot turn off IP forwarding in the runner's network namespace")?;
    }
    Ok(())
}

/// The runner's addresses are all IPv4.
pub(crate) fn ipv4(address: IpAddr) -> Ipv4Addr {
    match address {
        IpAddr::V4(address) => address,
        IpAddr::V6(_) => Ipv4Addr::UNSPECIFIED,
    }
}
