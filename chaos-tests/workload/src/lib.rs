//! The gRPC service that scenarios call, and its client. An internal crate of `portolan-chaos`, without a stable interface.
//!
//! Every call of a scenario passes through this crate, so it is optimized, and the much larger runner is not. An `async fn`
//! is compiled in the crate that awaits it, so sending a call and serving one are behind boxed futures.

pub mod backend;
pub mod caller;
pub mod echo;
pub mod method;
