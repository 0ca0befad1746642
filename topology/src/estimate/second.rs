//! The reports of one path in one second. Every path keeps a window of them, so they are stored in single precision.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::counts::Counts;

/// One report of each caller.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(from = "Recorded", into = "Recorded")]
pub(super) struct Second {
    began_seconds: u64,
    began_nanos: u32,
    calls: [f32; 5],
}

/// The form in recordings.
#[derive(Serialize, Deserialize)]
struct Recorded {
    began: Duration,
    calls: Counts,
}

impl Second {
    pub(super) fn new(began: Duration, Counts { issued, finished, failed, open, held }: Counts) -> Self {
        let calls = [issued, finished, failed, open, held].map(|count| (count as f32).min(f32::MAX));
        Self { began_seconds: began.as_secs(), began_nanos: began.subsec_nanos(), calls }
    }

    pub(super) fn began(&self) -> Duration {
        Duration::new(self.began_seconds, self.began_nanos)
    }

    pub(super) fn calls(&self) -> Counts {
        let [issued, finished, failed, open, held] = self.calls;
        Counts {
            issued: issued.into(),
            finished: finished.into(),
            failed: failed.into(),
            open: open.into(),
            held: held.into(),
        }
    }
}

impl From<Recorded> for Second {
    fn from(Recorded { began, calls }: Recorded) -> Self {
        Self::new(began, calls)
    }
}

impl From<Second> for Recorded {
    fn from(second: Second) -> Self {
        Self { began: second.began(), calls: second.calls() }
    }
}
