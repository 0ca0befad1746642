//! Gateway API data types: the objects that sources read, and the plans that [`crate::resources`] encodes.

pub(crate) mod extension;
pub mod hostname;
pub mod objects;
pub mod plan;
