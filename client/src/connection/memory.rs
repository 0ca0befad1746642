//! In-memory connections, so that tests can pause the clock.

use std::future::ready;
use std::io;
use std::net::SocketAddr;
use std::sync::Mutex;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::io::{DuplexStream, duplex};

use super::dial::{Dial, Transport};

/// Holds the server ends of all connections, in dial order.
#[derive(Debug, Default)]
pub(crate) struct Memory(pub(crate) Mutex<Vec<DuplexStream>>);

impl Dial for Memory {
    fn dial(&self, _: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Transport>>> {
        let (near, far) = duplex(1 << 16);
        self.0.lock().unwrap().push(far);
        Box::pin(ready(Ok(Box::new(near) as Box<dyn Transport>)))
    }
}

impl Transport for DuplexStream {
    fn hung_up(&self) -> bool {
        false
    }

    fn limit_silence(&self, _: Duration) -> io::Result<()> {
        Ok(())
    }
}
