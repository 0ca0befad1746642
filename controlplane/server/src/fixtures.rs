//! Path statuses for tests.

use portolan_core::fixtures::place;
use serde_json::json;

use crate::feedback::paths::PathShown;

/// A path of `checkout.shop` between two zones of `use1-a`.
pub fn degraded(port: u16, source: &str, destination: &str) -> PathShown {
    serde_json::from_value(json!({
        "service": "checkout.shop", "port": port, "scope": "federation", "source": place(source),
        "destination": place(destination), "state": "degraded", "forMs": 12_400, "shareBefore": 0.7, "share": 0.005,
        "evidence": {"kind": "errors", "ratio": 0.31, "reference": 0.001}, "enforced": true,
    }))
    .unwrap()
}
