//! Messages of other control planes.

#![no_main]

use portolan_federation::fuzz::{peer_message, peer_message_samples};

libfuzzer_sys::fuzz_target!(init: portolan_fuzz::seed("peer_message", &peer_message_samples()), |bytes: &[u8]| peer_message(bytes));
