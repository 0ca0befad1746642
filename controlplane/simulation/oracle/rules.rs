//! The manual's rules for where a call may go, applied to the policy that a replica lists. No planner code is used.

use serde_json::Value;

use crate::history::{Call, Locality, PORTS, split};
use crate::layout::Layout;
use crate::system::replica::Shown;
use crate::world::World;

pub fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// The policy of one client's calls.
pub struct Rules<'a> {
    call: &'a Call,
    client: Locality,
    layout: Layout,
    shown: &'a Shown,
    /// The `spec` of the port's, the Service's and the Namespace's policy, in that order.
    pub levels: [&'a Value; 3],
}

impl<'a> Rules<'a> {
    pub fn new(world: &World, call: &'a Call, shown: &'a Shown) -> Self {
        let (name, namespace) = split(&call.service);
        let spec = |kind: &str, name: &str, section: Option<&str>| {
            let matches = |item: &&Value| {
                let target = &item["spec"]["targetRefs"][0];
                item["metadata"]["namespace"] == namespace
                    && (target["kind"] == kind && target["name"] == name && target["sectionName"].as_str() == section)
            };
            shown.in_effect().find(matches).map_or(&Value::Null, |item| &item["spec"])
        };
        let port = Some(PORTS[call.port].0);
        let levels = [spec("Service", name, port), spec("Service", name, None), spec("Namespace", namespace, None)];
        let (client, layout) = (world.locality(call.cluster, call.zone), world.files[call.cluster].clone());
        Self { call, client, layout, shown, levels }
    }

    /// A top-level field, from the most specific policy that sets it.
    pub fn field(&self, name: &str) -> &'a Value {
        self.levels.iter().map(|spec| &spec[name]).find(|value| !value.is_null()).unwrap_or(&Value::Null)
    }

    /// The configured calls a second for each pod.
    pub fn capacity(&self) -> Option<f64> {
        self.field("capacity")["requestsPerSecond"].as_f64()
    }

    /// The fraction of its capacity that a pod has `age` seconds after it became ready.
    pub fn warm_fraction(&self, age: u64) -> f64 {
        let window = self.field("loadBalancer")["warmup"]["window"].as_str();
        let seconds = window.map(|it| it.trim_end_matches('s').parse::<f64>().unwrap());
        seconds.map_or(1.0, |window| (age as f64 / window).clamp(0.1, 1.0))
    }

    /// A route's backend does not inherit the dialed service's capacity, and has its namespace's.
    pub fn backend_capacity(&self) -> Option<f64> {
        self.levels[2]["capacity"]["requestsPerSecond"].as_f64()
    }

    pub fn is_restricted(&self) -> bool {
        !self.field("stayWithin").is_null() || !self.field("locality")["allowedRegions"].is_null()
    }

    /// Whether the dialed name and its restrictions let calls go to `to`.
    pub fn allows(&self, to: Locality) -> bool {
        let is_within = |spec: &&Value| match spec["stayWithin"].as_str() {
            Some("Cluster") => to.cluster == self.client.cluster,
            Some("Region") => to.region == self.client.region,
            Some(_) => self.layout.boundary(to.region) == self.layout.boundary(self.client.region),
            None => true,
        };
        (self.call.name.is_federated() || to.cluster == self.client.cluster)
            && self.levels.iter().all(is_within)
            && names_region(self.field("locality"), to)
    }

    /// The same for a route's backend, which also has its namespace's `allowedRegions`.
    pub fn allows_backend(&self, to: Locality) -> bool {
        self.allows(to) && names_region(&self.levels[2]["locality"], to)
    }

    /// Whether a Drain or a local drain of `cluster`, in any phase but the last, covers calls to `to`.
    pub fn is_drained(&self, cluster: usize, to: Locality) -> bool {
        let drains = list(&self.shown.policies["items"]).iter().filter(|item| item["status"]["phase"] != "Ended");
        drains.map(|item| &item["spec"]).chain(self.overrides(cluster)).any(|spec| covers(spec, &self.call.service, to))
    }

    pub fn is_suspended(&self, cluster: usize) -> bool {
        self.overrides(cluster).any(|it| it["kind"] == "suspension")
    }

    fn overrides(&self, cluster: usize) -> impl Iterator<Item = &'a Value> {
        let name = format!("c{cluster}");
        list(&self.shown.status["overrides"]).iter().filter(move |it| it["cluster"] == name)
    }
}

fn names_region(locality: &Value, to: Locality) -> bool {
    locality["allowedRegions"].as_array().is_none_or(|regions| regions.contains(&format!("r{}", to.region).into()))
}

/// Whether the `spec` of a drain applies to the calls of `service` to `to`.
pub fn covers(drain: &Value, service: &str, to: Locality) -> bool {
    let (scope, services) = (&drain["scope"], list(&drain["services"]));
    let is_inside = scope["region"] == format!("r{}", to.region)
        || scope["cluster"] == format!("c{}", to.cluster)
        || scope["zone"] == to.zone_name();
    is_inside && (services.is_empty() || services.iter().any(|it| it == service))
}
