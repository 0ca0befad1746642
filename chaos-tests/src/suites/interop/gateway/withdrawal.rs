//! Deleting the gateways' Secret closes the HTTPS listener but not the HTTP listener. A new Secret reopens it.

use std::io::ErrorKind;
use std::time::Duration;

use anyhow::{Context, ensure};
use futures::future::join_all;

use super::connection::Pair;
use super::objects::SECRET_FILE;
use super::{Gateway, LOOK_EVERY, connect};
use crate::poll::Poller;
use crate::sockets;
use crate::suites::interop::cases::{WITHIN, in_time};
use crate::suites::interop::federation::Federation;
use crate::suites::interop::outcome::seconds;

/// Deletes the Secret that the gateways use, and then publishes a new one.
pub(super) async fn play(federation: &mut Federation, gateways: &mut [Gateway]) -> anyhow::Result<()> {
    federation.unpublish(SECRET_FILE)?;
    let closed = join_all(gateways.iter().map(until_closed)).await;
    let pair = Pair::new()?;
    federation.publish(SECRET_FILE, pair.manifest())?;
    let back = connect(gateways, &pair).await;
    for ((gateway, closed), back) in gateways.iter_mut().zip(closed).zip(back) {
        let (passed, detail) = match (closed, back) {
            (Ok(closed), Ok((_, back))) => {
                let detail = format!("closed after {}, reopened after {}", seconds(closed), seconds(back));
                (in_time(Some(closed.max(back))), detail)
            }
            (Err(error), _) => (false, format!("{error:#}")),
            (_, Err(error)) => (false, format!("the listener did not reopen: {error:#}")),
        };
        gateway.found("a listener closes when its Secret is deleted, and reopens with a new one", passed, detail);
    }
    Ok(())
}

/// Returns how long the HTTPS port took to refuse connections. Fails if the HTTP port stops responding too.
async fn until_closed(gateway: &Gateway) -> anyhow::Result<Duration> {
    let poller = Poller::new(WITHIN, LOOK_EVERY);
    let is_refusal = |error: std::io::Error| error.kind() == ErrorKind::ConnectionRefused;
    while !sockets::connect(gateway.listen, WITHIN).await.is_err_and(is_refusal) {
        ensure!(poller.again().await, "the HTTPS port still accepts connections");
    }
    let took = poller.elapsed();
    sockets::http_status(gateway.plain, "GET", "/").await.context("the HTTP listener stopped responding")?;
    Ok(took)
}
