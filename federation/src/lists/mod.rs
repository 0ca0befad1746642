//! Endpoint lists of other clusters, fetched with delta EDS between control planes, and only for services that a local client
//! requests.
//!
//! [`resource`], [`patch`] and [`held`] are pure. [`serve`] is the server, [`subscribe`] the client, and [`cache`] holds the received lists.

pub(crate) mod cache;
mod held;
mod patch;
pub(crate) mod resource;
pub(crate) mod serve;
pub(crate) mod subscribe;
