//! A scenario's service has one port, so each port with a policy of its own is tested as another service.

use std::collections::BTreeMap;

use portolan_topology::names::{NameError, ServiceId};
use portolan_topology::policy::TargetRef;
use portolan_topology::policy::model::PolicyObject;

/// The name of that one port.
const PORT: &str = "grpc";

/// The service that stands in for each service's port.
type StandIns = BTreeMap<(ServiceId, String), ServiceId>;

/// Moves the policy of each port to its stand-in, which also gets the policies and drains of the port's service.
pub(super) fn separate(objects: &mut [PolicyObject]) -> Result<StandIns, NameError> {
    let mut stand_ins = StandIns::new();
    for object in objects.iter_mut() {
        let PolicyObject::TrafficPolicy(policy) = object else { continue };
        for target in &mut policy.spec.target_refs {
            let TargetRef::Service { name, section_name: Some(port) } = target else { continue };
            let id = |name: &str| ServiceId::new(name, &policy.namespace);
            // The two names may be too long for one.
            let new = id(&format!("{name}--{port}")).or_else(|_| id(&format!("port--{}", stand_ins.len())))?;
            let stand_in = stand_ins.entry((id(name)?, port.clone())).or_insert(new);
            (*name, *port) = (stand_in.name().to_owned(), PORT.to_owned());
        }
    }
    for ((service, _), stand_in) in &stand_ins {
        objects.iter_mut().for_each(|object| extend(object, service, stand_in));
    }
    Ok(stand_ins)
}

/// Makes `object` apply to `stand_in` if it names `service`.
fn extend(object: &mut PolicyObject, service: &ServiceId, stand_in: &ServiceId) {
    let target = |it: &ServiceId| TargetRef::Service { name: it.name().to_owned(), section_name: None };
    match object {
        PolicyObject::TrafficPolicy(policy) => {
            if policy.namespace == service.namespace() && policy.spec.target_refs.contains(&target(service)) {
                policy.spec.target_refs.push(target(stand_in));
            }
        }
        PolicyObject::Drain(drain) => {
            if let Some(services) = drain.spec.services.as_mut().filter(|all| all.contains(service)) {
                services.push(stand_in.clone());
            }
        }
    }
}
