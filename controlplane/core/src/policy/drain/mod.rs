//! Drains: starting and ending them by scope, their progress, and the services that they would leave without endpoints.

pub mod arrivals;
pub mod current;
pub mod drill;
#[allow(clippy::unwrap_used, reason = "test fixtures, where a panic fails the test")]
pub mod fixtures;
pub mod local;
pub(super) mod problem;
pub(super) mod progress;
pub(super) mod reach;

use std::collections::BTreeSet;

use portolan_federation::policy::model::PolicyChange;
use portolan_topology::policy::model::PolicyObject;
use portolan_topology::policy::model::parse;
use portolan_topology::policy::{Drain, Scope};
use portolan_topology::topology::API_VERSION;
use serde_json::{Value, json};
use xxhash_rust::xxh3::xxh3_64;

use super::refusal::without_positions;
use super::{PolicyService, Refusal, WriteOptions, Writer, Written};

impl PolicyService {
    /// Writes the Drain whose `spec` is `body`, in JSON.
    pub async fn drain(&self, body: &[u8], options: &WriteOptions, writer: Writer) -> Result<Written, Refusal> {
        let given = spec_of(body)?;
        let drain = self.parse_drain(&given)?;
        let command = local::command(&drain.spec, &given, self.now());
        let written = self.write(PolicyChange::Apply(vec![PolicyObject::Drain(drain)]), options, writer).await;
        written.map_err(|refusal| match refusal.reason() {
            // The command comes last, so that the command line can add the flags that select this control plane.
            "ReadOnly" | "LeaderFailed" | "MayBeWritten" | "NotWriter" | "LostRestrictions" => refusal
                .followed_by(&format!(
                    "A local drain needs no quorum, and applies to cluster {}'s clients:",
                    self.cluster
                ))
                .followed_by(&format!("  {command}"))
                .with("localCommand", command),
            _ => refusal,
        })
    }

    /// The Drain with this `spec`, named after its scope and services.
    fn parse_drain(&self, spec: &Value) -> Result<Drain, Refusal> {
        // An invalid scope is reported by the parser, together with the other errors.
        let metadata = json!({"name": name(spec).unwrap_or_else(|| "drain".to_owned())});
        let document = json!({"apiVersion": API_VERSION, "kind": "Drain", "metadata": metadata, "spec": spec});
        let topology = self.topology.borrow().clone();
        let mut objects = parse("drain", &document.to_string(), Some(&topology))
            .map_err(|diagnostics| without_positions(&diagnostics))?;
        match objects.pop() {
            Some(PolicyObject::Drain(drain)) => Ok(drain),
            _ => Err(Refusal::invalid("the body is not a Drain spec")),
        }
    }

    /// Deletes every Drain of `scope`.
    pub async fn undrain(&self, scope: &str, options: &WriteOptions, writer: Writer) -> Result<Written, Refusal> {
        let scope: Scope = scope.parse().map_err(Refusal::invalid)?;
        let set = self.raft().applied().borrow().clone();
        let drains = || {
            set.objects.iter().filter_map(|(key, stored)| match &stored.object {
                PolicyObject::Drain(drain) => Some((key, drain)),
                PolicyObject::TrafficPolicy(_) => None,
            })
        };
        let keys: Vec<String> =
            drains().filter(|(_, drain)| drain.spec.scope == scope).map(|(key, _)| key.clone()).collect();
        if keys.is_empty() {
            return Err(not_drained(&scope, drains().map(|(_, drain)| drain)));
        }
        self.write(PolicyChange::Delete(keys), options, writer).await
    }
}

fn spec_of(body: &[u8]) -> Result<Value, Refusal> {
    serde_json::from_slice(body)
        .map_err(|error| Refusal::invalid(format!("the body is not a Drain spec in JSON: {error}")))
}

/// Derives a Drain's name from its scope and services. A drain of the same scope and services replaces the existing
/// one. A drain of other services is a separate object, so it does not undo the first.
fn name(spec: &Value) -> Option<String> {
    let mut scope = spec["scope"].as_object()?.iter();
    let (kind, name) = scope.find_map(|(kind, name)| Some((kind, name.as_str()?)))?;
    let name = match format!("{kind}={name}").parse() {
        Ok(Scope::Zone(zone)) if !zone.is_dns_label() => {
            // The label ends with a hash of the whole zone name. Its start is cut to leave room for the rest.
            let label = zone.to_dns_label();
            format!("zone-{}", &label.as_str()[label.as_str().len().saturating_sub(49)..])
        }
        _ => format!("{kind}-{name}"),
    };
    let services: BTreeSet<_> = spec["services"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
    if services.is_empty() {
        return Some(name);
    }
    // The service names are hashed, because they may exceed the length limit of an object name.
    let hash = xxh3_64(Vec::from_iter(services).join(" ").as_bytes()) >> 32;
    Some(format!("{name}-{hash:08x}"))
}

fn not_drained<'a>(scope: &Scope, drains: impl Iterator<Item = &'a Drain>) -> Refusal {
    let scopes: BTreeSet<String> = drains.map(|drain| drain.spec.scope.to_string()).collect();
    let scopes = Vec::from_iter(scopes).join(", ");
    let there = if scopes.is_empty() { "there are no drains".to_owned() } else { format!("drained: {scopes}") };
    Refusal::not_found(format!("{scope} is not drained; {there}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_drain_is_named_by_its_scope_and_services() {
        let named = |spec: Value| name(&spec).unwrap();
        let of = |services: &[&str]| named(json!({"scope": {"zone": "a"}, "services": services}));
        assert_eq!(named(json!({"scope": {"zone": "a"}})), "zone-a");
        assert_eq!(of(&["cart.shop", "checkout.shop"]), of(&["checkout.shop", "cart.shop"]));
        let names = [of(&["cart.shop"]), of(&["checkout.shop"]), of(&["cart.shop", "checkout.shop"]), of(&[])];
        assert_eq!(BTreeSet::from(names).len(), 4);
    }

    #[test]
    fn a_drain_of_any_zone_has_a_name_of_its_own_that_is_a_dns_label() {
        let long = "Z".repeat(63);
        let names = ["AD_1", "ad.1", "east:1", "west:1", &long]
            .map(|zone| name(&json!({"scope": {"zone": zone}, "services": ["cart.shop"]})).unwrap());
        assert!(names.iter().all(|name| name.parse::<portolan_topology::names::ClusterName>().is_ok()), "{names:?}");
        assert_eq!(BTreeSet::from(names).len(), 5);
    }
}
