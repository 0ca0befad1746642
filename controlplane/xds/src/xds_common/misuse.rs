//! The statuses for protocol violations, shared by all stream types. Each refusal is counted.

use std::time::Duration;

use tonic::Status;

use super::counters::{Counters, count};

/// A stream is refused if its first request does not arrive within this time.
pub(crate) const ANONYMOUS: Duration = Duration::from_secs(60);

impl Counters {
    /// Refuses a stream, with this status.
    pub(crate) fn refuse(&self, status: Status) -> Status {
        count(&self.refused_streams);
        status
    }

    /// Refuses a stream whose client has sent nothing for [`ANONYMOUS`].
    pub(crate) fn refuse_silent(&self) -> Status {
        let limit = ANONYMOUS.as_secs();
        self.refuse(Status::deadline_exceeded(format!(
            "no request received within {limit} s: the first message must identify the node"
        )))
    }

    /// Refuses a stream that began without a node.
    pub(crate) fn refuse_nameless(&self) -> Status {
        self.refuse(Status::invalid_argument("the first message of a stream must carry a node"))
    }
}
