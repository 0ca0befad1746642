//! Replaces the schema formats of Rust's unsigned integers. The API server does not know them, and would return a
//! warning for each such field whenever an object is applied.

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{JSONSchemaProps, JSONSchemaPropsOrArray};

/// Rewrites every unsigned integer in `schema` as an `int64` with bounds.
pub(super) fn known(schema: &mut JSONSchemaProps) {
    let most = match schema.format.as_deref() {
        Some("uint32") => Some(f64::from(u32::MAX)),
        // The range of `int64` already ends below `u64::MAX`.
        Some("uint64") => None,
        _ => return inside(schema),
    };
    schema.format = Some("int64".to_owned());
    schema.minimum = schema.minimum.or(Some(0.0));
    schema.maximum = schema.maximum.or(most);
}

fn inside(schema: &mut JSONSchemaProps) {
    schema.properties.iter_mut().flat_map(|fields| fields.values_mut()).for_each(known);
    match &mut schema.items {
        Some(JSONSchemaPropsOrArray::Schema(item)) => known(item),
        Some(JSONSchemaPropsOrArray::Schemas(items)) => items.iter_mut().for_each(known),
        None => {}
    }
}
