//! Multi-Cluster Services (KEP-1645): which of the cluster's services the others are told of, and the objects from which
//! any consumer in this cluster sees theirs.
//!
//! [`exports`] reads ServiceExports and tells the federation; every node does. On the node that holds the Lease,
//! [`writer`] says what becomes of them and, where that is wanted, has [`imports`] make what [`plan`] says: ServiceImports,
//! Services that give them an address, EndpointSlices.
//! A cluster that is silent keeps its slices: they go when it is known to be dead, has left the topology, or no longer
//! exports. An import, and with it its address, outlives the death of its clusters.

pub(crate) mod exports;
mod imports;
mod objects;
mod observed;
mod plan;
#[cfg(test)]
mod plan_tests;
mod refusals;
mod slices;
pub(crate) mod writer;

use kube::api::{ApiResource, GroupVersionKind};

/// The group of the API's own kinds.
const GROUP: &str = "multicluster.x-k8s.io";
/// The cluster that a slice's endpoints are in.
const SOURCE_CLUSTER: &str = "multicluster.kubernetes.io/source-cluster";
/// The imported service that a slice or a Service is of.
const SERVICE_NAME: &str = "multicluster.kubernetes.io/service-name";
/// The Service whose address leads to a slice's endpoints.
const PROXIED_SERVICE: &str = "kubernetes.io/service-name";
/// Who writes an EndpointSlice.
const SLICE_MANAGED_BY: &str = "endpointslice.kubernetes.io/managed-by";
/// Who writes a ServiceImport, or the Service that is derived from one.
const MANAGED_BY: &str = "app.kubernetes.io/managed-by";
/// We do.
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
