#![doc = include_str!("../README.md")]

#[cfg(feature = "channel")]
pub mod ads;
#[cfg(feature = "channel")]
pub mod balancer;
#[cfg(feature = "channel")]
pub mod channel;
#[cfg(feature = "channel")]
pub mod connection;
#[cfg(feature = "channel")]
pub mod http;
#[cfg(feature = "channel")]
pub mod load;
#[cfg(feature = "channel")]
pub mod orca;
#[cfg(feature = "channel")]
mod routing;
#[cfg(feature = "channel")]
mod upstream;
pub mod xds;

#[cfg(feature = "channel")]
pub use channel::Channel;

/// Compiles the Rust examples in the manual as doctests.
#[cfg(doctest)]
mod pages {
    #[doc = include_str!("../../docs/quickstart.md")]
    struct Quickstart;
    #[doc = include_str!("../../docs/rust-client.md")]
    struct RustClient;
}
