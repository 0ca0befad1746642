//! Combines the builds of this cluster's replicas.

use std::collections::BTreeMap;

use portolan_topology::names::NodeName;

use crate::fleet::Build;

#[derive(Default)]
pub(crate) struct Builds {
    /// What each other replica last reported. Kept while it is down, because it may come back unchanged.
    reported: BTreeMap<NodeName, Build>,
    combined: Build,
}

impl Builds {
    pub(crate) fn report(&mut self, replica: NodeName, build: Build) {
        self.reported.insert(replica, build);
    }

    /// Combines this process's build with those of `others`, and returns whether the result changed.
    pub(crate) fn combine(&mut self, others: impl Iterator<Item = NodeName>) -> bool {
        let build = others.fold(Build::own(), |build, replica| build.with(self.reported.get(&replica)));
        std::mem::replace(&mut self.combined, build) != self.combined
    }

    pub(crate) fn combined(&self) -> &Build {
        &self.combined
    }
}
