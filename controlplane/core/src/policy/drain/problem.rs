//! The message about the services that a drain would leave without endpoints.

use std::collections::BTreeMap;
use std::fmt;

use portolan_topology::names::{ClusterName, ServiceId};

use super::reach::Stranded;
use crate::policy::Refusal;

/// The stranded services. Each has a clause for every part that is affected, or none if it is affected as a whole.
#[derive(Debug)]
pub(in crate::policy) struct Problem(BTreeMap<ServiceId, Vec<String>>);

impl Problem {
    /// `beside_local_drains` are stranded only for the clients of a cluster that has a local drain. `None` if nothing is stranded.
    pub(in crate::policy) fn new(
        stranded: &[Stranded],
        beside_local_drains: BTreeMap<ServiceId, ClusterName>,
    ) -> Option<Self> {
        let mut services: BTreeMap<ServiceId, Vec<String>> = BTreeMap::new();
        for it in stranded {
            let clients = it.clients().map(|clients| format!(" {clients}")).unwrap_or_default();
            let clause = (!it.is_total()).then(|| format!("{} has none{clients}", it.subject()));
            let obstacles = it.obstacles.iter().map(|why| format!("{} cannot change networks: {why}", it.subject()));
            services.entry(it.service.clone()).or_default().extend(clause.into_iter().chain(obstacles));
        }
        for (service, cluster) in beside_local_drains {
            let clause = format!("{service} has none for clients in {cluster}, which has a local drain");
            services.entry(service).or_insert_with(|| vec![clause]);
        }
        (!services.is_empty()).then_some(Self(services))
    }

    /// The rejection of a drain that is not forced.
    pub(in crate::policy) fn refusal(&self) -> Refusal {
        let error = format!("{self}; use --force or `force: true` to drain anyway");
        Refusal::conflict("LeavesNothing", error).with("services", self.services())
    }

    fn services(&self) -> Vec<String> {
        self.0.keys().map(ToString::to_string).collect()
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let services = match self.services().as_slice() {
            [others @ .., last] if !others.is_empty() => format!("{} and {last}", others.join(", ")),
            one => one.concat(),
        };
        write!(
            f,
            "the drain leaves {services} without other ready endpoints, so the drained endpoints would keep serving"
        )?;
        self.0.values().flatten().try_for_each(|clause| write!(f, "; {clause}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_message_names_the_services_and_then_the_parts_that_are_affected() {
        let whole = |name: &str| Stranded {
            service: name.parse().unwrap(),
            port: None,
            networks: Vec::new(),
            clusters: Vec::new(),
            obstacles: Default::default(),
        };
        let stranded = [
            whole("a.shop"),
            Stranded { clusters: vec!["east-a".parse().unwrap()], ..whole("b.shop") },
            Stranded { port: Some("admin".to_owned()), ..whole("c.shop") },
        ];
        let local = ["a.shop", "d.shop"].map(|name| (name.parse().unwrap(), "west-a".parse().unwrap()));
        assert_eq!(
            Problem::new(&stranded, local.into()).unwrap().to_string(),
            "the drain leaves a.shop, b.shop, c.shop and d.shop without other ready endpoints, so the drained endpoints \
             would keep serving; b.shop has none for clients in east-a, because of `stayWithin`; port admin of c.shop has \
             none; d.shop has none for clients in west-a, which has a local drain"
        );
        assert_eq!(
            Problem::new(&stranded[..1], BTreeMap::new()).unwrap().refusal().to_string(),
            "the drain leaves a.shop without other ready endpoints, so the drained endpoints would keep serving; use \
             --force or `force: true` to drain anyway"
        );
    }
}
