//! A plan that services with equal localities and shares keep once. Pure.

use std::ops::{Deref, DerefMut};
use std::sync::{Arc, LazyLock};

use portolan_topology::names::ServiceId;
use portolan_topology::plan::Plan;
use portolan_topology::pool::Pool;

/// The estimator's released interface borrows a whole [`Plan`], so the shared one needs some name.
pub(super) static ANY: LazyLock<ServiceId> =
    LazyLock::new(|| ServiceId::new("any", "any").expect("these are DNS labels"));

/// It dereferences to a plan that does not name the service. Use [`SharedPlan::to_plan`] to show or keep one.
#[derive(Debug, Clone, PartialEq)]
pub struct SharedPlan {
    /// Hides the field of the shared plan.
    pub service: ServiceId,
    unnamed: Arc<Plan>,
}

impl SharedPlan {
    /// A copy that names the service.
    #[must_use]
    pub fn to_plan(&self) -> Plan {
        Plan { service: self.service.clone(), ..Plan::clone(self) }
    }

    pub(super) fn share(&mut self, hash: u64, pool: &mut Pool<Plan>) {
        pool.share(hash, &mut self.unnamed);
    }
}

impl From<Plan> for SharedPlan {
    fn from(mut plan: Plan) -> Self {
        Self { service: std::mem::replace(&mut plan.service, ANY.clone()), unnamed: Arc::new(plan) }
    }
}

impl Deref for SharedPlan {
    type Target = Plan;

    fn deref(&self) -> &Plan {
        &self.unnamed
    }
}

/// Copies the plan if it is shared.
impl DerefMut for SharedPlan {
    fn deref_mut(&mut self) -> &mut Plan {
        Arc::make_mut(&mut self.unnamed)
    }
}
