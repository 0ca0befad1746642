//! The clients that the suite runs, and how each is started.

use portolan_topology::names::{NameError, ServiceId};

use super::security::Security;
use crate::clients::install::packaged;
use crate::clients::program::Language;
pub(super) use crate::clients::program::TRUST_STORE_PASSWORD;
use crate::clients::recipe::{self, Recipe};

/// The namespace of the suite's services: each client has one of its own, on the same pods.
pub(super) const NAMESPACE: &str = "interop";

/// The kind of a subject.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// One of the suite's client programs, built on a gRPC library.
    Caller(Language),
    /// One of the suite's xDS server programs, built on a gRPC library.
    Server(Language),
    /// Envoy as a sidecar of a client without xDS support.
    Envoy {
        /// Whether Envoy uses delta xDS rather than state-of-the-world.
        delta: bool,
    },
}

/// A feature that some clients lack.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Lack {
    /// Authorities, and therefore `xdstp` names.
    Authorities,
    /// Backend metrics (ORCA) in load reports.
    ServerMetrics,
    /// Clusters from CDS. A policy's load balancer, limits and outlier detection do not apply to a static cluster.
    ServedCluster,
    /// `least_request`. The client uses round robin instead.
    TwoChoices,
    /// Load reports, and therefore path health and demand.
    LoadReports,
    /// Routes that split calls by weight.
    Splits,
    /// Leaving dead endpoints without a control plane.
    OwnFailover,
    /// Outlier detection and `maxRequests`.
    Limits,
}

/// A client, or an xDS server.
#[derive(Debug)]
pub(super) struct Subject {
    /// Its name in the results.
    pub client: &'static str,
    /// The version that its recipe installs.
    pub version: &'static str,
    /// The kind of subject.
    pub kind: Kind,
    /// How to install it.
    pub recipe: &'static Recipe,
    /// The security modes that it supports, strongest first. `docs/clients.md` has the same table.
    pub security: &'static [Security],
    /// The features that it lacks, as documented in `docs/clients.md`.
    pub lacks: &'static [Lack],
}

use Security::{Mtls, Plain, Tls};

/// All subjects.
pub(super) static ALL: &[Subject] = &[
    Subject {
        client: "grpcio",
        version: "1.86.1",
        kind: Kind::Caller(Language::Python),
        recipe: &recipe::GRPCIO,
        security: &[Mtls, Tls, Plain],
        lacks: &[Lack::TwoChoices],
    },
    Subject {
        client: "grpcio",
        version: "1.54.3",
        kind: Kind::Caller(Language::Python),
        recipe: &recipe::GRPCIO_OLD,
        security: &[Plain],
        lacks: &[Lack::Authorities, Lack::TwoChoices],
    },
    Subject {
        client: "grpc-js",
        version: "1.14.7",
        kind: Kind::Caller(Language::Node),
        recipe: &recipe::GRPC_JS,
        security: &[Plain],
        lacks: &[Lack::ServerMetrics, Lack::TwoChoices],
    },
    Subject {
        client: "grpc-go",
        version: "1.86.0",
        kind: Kind::Caller(Language::Go),
        recipe: &recipe::GRPC_GO,
        security: &[Mtls, Tls, Plain],
        lacks: &[],
    },
    Subject {
        client: "grpc-java",
        version: "1.86.0",
        kind: Kind::Caller(Language::Java),
        recipe: &recipe::GRPC_JAVA,
        security: &[Tls, Plain],
        lacks: &[],
    },
    Subject {
        client: "envoy",
        version: "1.40.2",
        kind: Kind::Envoy { delta: false },
        recipe: &recipe::ENVOY,
        security: &[Mtls, Tls, Plain],
        lacks: &[Lack::ServedCluster],
    },
    Subject {
        client: "envoy",
        version: "1.40.2",
        kind: Kind::Envoy { delta: true },
        recipe: &recipe::ENVOY,
        security: &[Mtls, Tls, Plain],
        lacks: &[],
    },
    Subject {
        client: "armeria",
        version: "1.35.0",
        kind: Kind::Caller(Language::Java),
        recipe: &recipe::ARMERIA,
        security: &[Tls, Plain],
        lacks: &[
            Lack::Authorities,
            Lack::ServerMetrics,
            Lack::TwoChoices,
            Lack::LoadReports,
            Lack::Splits,
            Lack::OwnFailover,
            Lack::Limits,
        ],
    },
    Subject {
        client: "grpc-go-server",
        version: "1.86.0",
        kind: Kind::Server(Language::Go),
        recipe: &recipe::GRPC_GO,
        security: &[Mtls, Tls, Plain],
        lacks: &[],
    },
    Subject {
        client: "grpc-java-server",
        version: "1.86.0",
        kind: Kind::Server(Language::Java),
        recipe: &recipe::GRPC_JAVA,
        security: &[Tls, Plain],
        lacks: &[],
    },
];

impl Subject {
    /// The display name.
    pub(super) fn title(&self) -> String {
        let protocol = match self.kind {
            Kind::Envoy { delta: true } => " (delta)",
            Kind::Envoy { delta: false } => " (state of the world)",
            Kind::Caller(_) | Kind::Server(_) => "",
        };
        format!("{} {}{protocol}", self.client, self.version)
    }

    /// A name for its service, its node and its files.
    pub(super) fn slug(&self) -> String {
        let delta = if self.kind == (Kind::Envoy { delta: true }) { "-delta" } else { "" };
        format!("{}-{}{delta}", self.client, self.version.replace('.', "-"))
    }

    /// The service that a client calls, or that a server provides.
    pub(super) fn service(&self) -> Result<ServiceId, NameError> {
        ServiceId::new(self.slug(), NAMESPACE)
    }

    /// The security modes that it supports in this run. A package adds those that its library lacks.
    pub(super) fn supported_security(&self) -> &'static [Security] {
        if packaged(self.recipe).is_some() { &Security::ALL } else { self.security }
    }

    /// The strongest security mode that it supports.
    pub(super) fn best_security(&self) -> Security {
        self.security.iter().copied().min().unwrap_or(Plain)
    }

    pub(super) fn lacks(&self, what: Lack) -> bool {
        self.lacks.contains(&what)
    }

    pub(super) fn is_armeria(&self) -> bool {
        *self.recipe == recipe::ARMERIA
    }

    pub(super) fn is_server(&self) -> bool {
        matches!(self.kind, Kind::Server(_))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn every_subject_has_names_of_its_own() {
        let services: HashSet<_> = ALL.iter().map(|subject| subject.service().unwrap()).collect();
        assert_eq!(services.len(), ALL.len());
        let titles: HashSet<_> = ALL.iter().map(Subject::title).collect();
        assert_eq!(titles.len(), ALL.len());
        assert!(ALL.iter().all(|subject| subject.recipe.name.ends_with(subject.version)));
    }

    /// The suite checks each client against its `Subject`, so this test ties the documented table to observed behavior.
    #[test]
    fn the_documented_features_are_those_of_the_subjects() {
        let page = include_str!("../../../../docs/clients.md");
        let row = |name: &str| {
            let line = page.lines().find_map(|line| line.strip_prefix(&format!("| {name} |"))).expect(name);
            Vec::from_iter(line.split('|').map(str::trim))
        };
        for subject in ALL.iter().filter(|it| !it.lacks(Lack::ServedCluster)) {
            let title = format!("{} {}", subject.client.trim_end_matches("-server"), subject.version);
            let column = row("Feature").iter().position(|it| it.eq_ignore_ascii_case(&title)).expect(&title);
            for (feature, has) in [
                ("mTLS to the control plane", subject.security.contains(&Mtls)),
                ("TLS to the control plane", subject.security.contains(&Tls)),
                ("Load reports", !subject.lacks(Lack::LoadReports)),
                ("ORCA metrics in them", !subject.lacks(Lack::ServerMetrics)),
                ("Least request", !subject.lacks(Lack::TwoChoices)),
                ("Outlier detection, `maxRequests`", !subject.lacks(Lack::Limits)),
                ("Weighted routes", !subject.lacks(Lack::Splits)),
                ("Failover without a control plane", !subject.lacks(Lack::OwnFailover)),
                ("Authorities", !subject.lacks(Lack::Authorities) && !matches!(subject.kind, Kind::Envoy { .. })),
            ] {
                assert_eq!(row(feature)[column] == "yes", has, "{feature} of {title}");
            }
        }
    }
}
