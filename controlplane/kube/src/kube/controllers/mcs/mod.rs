//! Multi-Cluster Services (KEP-1645): selects the services to publish to other clusters, and writes the objects through
//! which any consumer in this cluster reaches theirs.
//!
//! On every replica, [`exports`] reads ServiceExports for the federation. On the Lease holder, [`writer`] writes their
//! conditions. If imports are enabled, [`imports`] also applies the [`plan`]: ServiceImports, the Services that give
//! them an address, and EndpointSlices. A silent cluster keeps its slices until it is known to have failed, leaves the
//! topology, or stops exporting. An import and its address survive the failure of its clusters.

pub mod exports;
mod families;
mod imports;
mod objects;
mod observed;
mod plan;
#[cfg(test)]
mod plan_tests;
pub(crate) mod properties;
mod refusals;
mod slices;
pub(crate) mod writer;

use kube::api::{ApiResource, GroupVersionKind};

/// The API group of ServiceExport and ServiceImport.
const GROUP: &str = "multicluster.x-k8s.io";
/// The cluster that a slice's endpoints are in.
const SOURCE_CLUSTER: &str = "multicluster.kubernetes.io/source-cluster";
/// The imported service that a slice or a derived Service belongs to.
const SERVICE_NAME: &str = "multicluster.kubernetes.io/service-name";
/// The Service whose address is proxied to a slice's endpoints.
const PROXIED_SERVICE: &str = "kubernetes.io/service-name";
/// The label that names the manager of an EndpointSlice.
const SLICE_MANAGED_BY: &str = "endpointslice.kubernetes.io/managed-by";
/// The label that names the manager of a ServiceImport or its derived Service.
const MANAGED_BY: &str = "app.kubernetes.io/managed-by";
/// Portolan's value for the managed-by labels.
const US: &str = "portolan.dev";

fn resource(kind: &str, plural: &str) -> ApiResource {
    ApiResource::from_gvk_with_plural(&GroupVersionKind::gvk(GROUP, "v1alpha1", kind), plural)
}

fn service_export() -> ApiResource {
    resource("ServiceExport", "serviceexports")
}

fn service_import() -> ApiResource {
    resource("ServiceImport", "serviceimports")
}
