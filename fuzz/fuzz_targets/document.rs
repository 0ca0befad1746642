//! Topology and policy documents.

#![no_main]

use portolan_federation::fuzz::{document, document_samples};

libfuzzer_sys::fuzz_target!(init: portolan_fuzz::seed("document", &document_samples()), |bytes: &[u8]| document(bytes));
