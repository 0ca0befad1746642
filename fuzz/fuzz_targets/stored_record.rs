//! The records of a data directory.

#![no_main]

use portolan_federation::fuzz::{stored_record, stored_record_samples};

libfuzzer_sys::fuzz_target!(init: portolan_fuzz::seed("stored_record", &stored_record_samples()), |bytes: &[u8]| stored_record(bytes));
