//! Proxyless routes. Each client's service gets a GRPCRoute that matches a header and splits the other calls by weight.
//! Each backend of the route is a separate service on a subset of the pods.

use portolan_topology::names::ServiceId;

use super::federation::{Federation, PORT};
use super::subject::{Kind, NAMESPACE, Subject};
use super::tally::Counts;
use crate::clients::program::Language;

/// The services for calls with the header, for 80% of the other calls, and for the remaining 20%.
pub(super) const BACKENDS: [&str; 3] = ["blue", "steady", "fresh"];
const FILE: &str = "routes.yaml";

/// The name prefixes of those services' backends.
pub(super) const BLUE: &str = "echo-use1-us-east-1b-1";
pub(super) const STEADY: &str = "echo-use1-us-east-1a";
pub(super) const FRESH: &str = "echo-use1-us-east-1b-0";

/// The name by which routes refer to a Service if the client has static clusters.
pub(super) fn cluster(service: &str) -> String {
    format!("{service}.{NAMESPACE}.svc.cluster.local:{PORT}")
}

/// The error that a call can get during a route change, whatever the control plane does, because the client activates
/// routes before their clusters. grpc-go has all the resources by then, but applies the routes before it passes the
/// clusters to its balancer. Envoy has this race only with on-demand clusters. See `docs/routes.md`.
fn own_race(subject: &Subject) -> Option<&'static str> {
    match subject.kind {
        Kind::Caller(Language::Go) => Some("unknown cluster selected for RPC"),
        Kind::Envoy { delta: true } => Some("no healthy upstream"),
        _ => None,
    }
}

/// How many calls may fail with that error.
const IN_THE_MOMENT: u64 = 5;

/// Whether the only failures are at most [`IN_THE_MOMENT`] from the client's known race.
pub(super) fn clean(subject: &Subject, counts: &Counts) -> bool {
    let excused = |error: &str| own_race(subject).is_some_and(|race| error.contains(race));
    counts.failed.keys().all(|error| excused(error)) && counts.failures() <= IN_THE_MOMENT
}

/// Gives each of `services` its route.
pub(super) fn publish(federation: &mut Federation, services: &[ServiceId]) -> anyhow::Result<()> {
    for (service, backends) in BACKENDS.into_iter().zip([BLUE, STEADY, FRESH]) {
        federation.offer_part(service, backends)?;
    }
    let [blue, steady, fresh] = BACKENDS;
    let rules = format!(
        "  - matches: [{{method: {{service: portolan.chaos.v1.Echo, method: Call}}, headers: [{{name: lane, value: blue}}]}}]
    backendRefs: [{{name: {blue}, port: {PORT}}}]
{}",
        split(steady, fresh)
    );
    write(federation, services, |_| rules.clone())
}

/// Gives each of `services` a route that keeps 80% of its calls. The rest go to [`FRESH`], which only the clients'
/// cluster has.
pub(super) fn publish_canary(federation: &mut Federation, services: &[ServiceId]) -> anyhow::Result<()> {
    let [.., fresh] = BACKENDS;
    federation.offer_part(fresh, FRESH)?;
    write(federation, services, |name| split(name, fresh))
}

fn split(most: &str, rest: &str) -> String {
    format!("  - backendRefs: [{{name: {most}, port: {PORT}, weight: 80}}, {{name: {rest}, port: {PORT}, weight: 20}}]")
}

/// `rules` gives the rules for a service's name.
fn write(federation: &mut Federation, services: &[ServiceId], rules: impl Fn(&str) -> String) -> anyhow::Result<()> {
    let routes = services.iter().map(|service| {
        let name = service.name();
        let rules = rules(name);
        format!(
            "---
apiVersion: gateway.networking.k8s.io/v1
kind: GRPCRoute
metadata: {{name: {name}, namespace: {NAMESPACE}}}
spec:
  parentRefs: [{{group: '', kind: Service, name: {name}}}]
  rules:
{rules}
"
        )
    });
    federation.publish(FILE, routes.collect())
}

/// Deletes the routes. Their backends remain, for calls in flight.
pub(super) fn remove(federation: &mut Federation) -> anyhow::Result<()> {
    federation.unpublish(FILE)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::suites::interop::subject;

    #[test]
    fn only_a_client_s_own_race_is_excused_and_only_a_few_times() {
        let clean = |title: &str, counts: &Counts| {
            let subject = subject::ALL.iter().find(|subject| subject.title().starts_with(title)).unwrap();
            super::clean(subject, counts)
        };
        let race = || Counts::one_failed("Unavailable: unknown cluster selected for RPC: \"x\"".to_owned());
        assert!(clean("grpc-go", &race()) && clean("grpcio", &Counts::default()));
        assert!(!clean("grpcio", &race()) && !clean("envoy 1.40.2 (delta)", &race()));
        let unhealthy = Counts::one_failed("Unavailable: no healthy upstream".to_owned());
        assert!(clean("envoy 1.40.2 (delta)", &unhealthy) && !clean("envoy 1.40.2 (state", &unhealthy));
        assert!(!clean("grpc-go", &Counts::one_failed("Unavailable: gone".to_owned())));
        let many = Counts { failed: race().failed.into_keys().map(|error| (error, 6)).collect(), ..Counts::default() };
        assert!(!clean("grpc-go", &many));
    }
}
