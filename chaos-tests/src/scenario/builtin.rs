//! The built-in scenarios and their topologies.

/// A built-in scenario.
#[derive(Debug, Clone, Copy)]
pub struct Builtin {
    /// Its name.
    pub name: &'static str,
    /// Its file's text.
    pub text: &'static str,
}

/// The topology of the scenarios in [`ALL`].
// A symbolic link to `TOPOLOGY_FILE`: `cargo package` includes only files inside the crate.
pub const TOPOLOGY: &str = include_str!("three-regions.yaml");
/// Where that file is in the repository.
pub const TOPOLOGY_FILE: &str = "examples/three-regions/topology.yaml";

macro_rules! builtin {
    ($($name:literal),*) => {
        &[$(Builtin { name: $name, text: include_str!(concat!("../../scenarios/", $name, ".yaml")) }),*]
    };
}

/// The scenarios that [`parse`](super::parse) accepts, the simplest first. They need nothing but this program.
pub const ALL: &[Builtin] = builtin![
    "zone-loss",
    "zone-degraded",
    "region-loss",
    "region-loss-retries",
    "control-plane-loss",
    "leader-loss",
    "drain-region",
    "policy-shift",
    "scale-down"
];

/// Every scenario, in groups. Most name stock clients.
#[rustfmt::skip]
pub(crate) const GROUPS: &[(&str, &[Builtin])] = &[
    ("loss", builtin![
        "zone-loss", "zone-degraded", "region-loss", "region-loss-retries", "control-plane-loss", "leader-loss",
        "replica-silent", "peers-partitioned", "service-outage", "staggered-return"
    ]),
    ("path", builtin![
        "zone-unreachable", "zone-failing", "zone-heals", "late-clients", "region-failing", "region-isolated",
        "failover-unreachable", "failover-partitioned", "failover-silent", "failover-returns", "failover-failing",
        "silent-zone-returns", "gateway-silent", "zone-behind-gateway", "zone-frozen", "pod-failing", "pod-silent",
        "regions-fail-in-turn", "zone-stays-failing", "heals-amid-errors", "small-zone-heals", "standby-unreachable",
        "rescuer-cut-off"
    ]),
    ("partial", builtin![
        "zone-errors", "zone-slow", "zone-fails-writes", "zone-slow-with-streams", "zone-lossy", "second-fault",
        "quiet-services", "rescuer-stalls", "mild-fault-busy", "short-deadline"
    ]),
    ("no-move", builtin![
        "not-found-everywhere", "bad-release", "database-blips", "lookup-job", "failing-job", "tenant-quota"
    ]),
    ("capacity", builtin![
        "scale-down", "scale-up", "zone-warms-up", "uneven-zones", "zone-collapses", "small-failover", "pods-deleted",
        "orca-saturated", "capacity-partly-declared", "users-move", "shared-neighbor", "restart-while-spilling",
        "demand-step", "surge-with-retries", "three-regions-spill", "all-regions-busy", "what-if",
        "last-zone-collapses", "last-zone-overloaded", "last-zone-unready", "busy-after-outage", "surge-without-room"
    ]),
    ("drain", builtin![
        "drain-region", "drained-late-clients", "drain-under-route", "drain-cluster-local", "drain-open-stream"
    ]),
    ("route", builtin![
        "canary-release", "canary-zone-fails", "route-edit-rejected", "route-allowed-regions"
    ]),
    ("policy", builtin![
        "policy-shift", "policy-loosens-regions", "policy-reverted", "rollout-reverts", "rollout-in-order",
        "rollout-without-quorum", "boundary-holds"
    ]),
];

macro_rules! topologies {
    ($($path:literal),*) => {
        &[$(($path, concat!("chaos-tests/scenarios/", $path), include_str!(concat!("../../scenarios/", $path)))),*]
    };
}

/// The other topologies: the path in a scenario, the path in the repository, and the text.
pub(crate) const TOPOLOGIES: &[(&str, &str, &str)] = topologies![
    "topologies/two-zones.yaml",
    "topologies/three-zones.yaml",
    "topologies/four-regions.yaml",
    "topologies/five-regions.yaml",
    "topologies/six-clusters.yaml",
    "topologies/two-boundaries.yaml"
];

/// Every built-in scenario. [`Experiment::parse`](super::Experiment::parse) accepts them all.
pub fn all() -> impl Iterator<Item = &'static Builtin> + Clone {
    let others = GROUPS.iter().flat_map(|(_, group)| *group).filter(|it| ALL.iter().all(|known| known.name != it.name));
    ALL.iter().chain(others)
}

impl Builtin {
    /// The topology that it names: the file's path in the repository, and its text.
    #[must_use]
    pub fn topology(&self) -> (&'static str, &'static str) {
        let named = super::topology_path(self.name, self.text).ok().flatten();
        let own = TOPOLOGIES.iter().find(|(path, ..)| named.as_deref() == Some(path));
        own.map_or((TOPOLOGY_FILE, TOPOLOGY), |(_, file, text)| (file, text))
    }

    /// Where its file is in the repository.
    #[must_use]
    pub fn file(&self) -> String {
        format!("chaos-tests/scenarios/{}.yaml", self.name)
    }

    /// Its text for a copy, which has no topology file beside it. Each line keeps its number.
    pub(crate) fn shown(&self) -> String {
        let hint =
            "  # topology: FILE   # relative to this file; or pass --topology FILE, which also fits the rates to it";
        Vec::from_iter(self.text.lines().map(|line| if line.starts_with("  topology:") { hint } else { line }))
            .join("\n")
    }

    /// The scenario's description: the comment at the top of its file.
    #[must_use]
    pub fn about(&self) -> String {
        let comment = self.text.lines().map_while(|line| line.strip_prefix('#'));
        comment.map(str::trim).collect::<Vec<_>>().join(" ")
    }
}

/// A scenario by name.
#[must_use]
pub fn find(name: &str) -> Option<&'static Builtin> {
    all().find(|builtin| builtin.name == name)
}
