//! Test backends: serves the gRPC health service on each given address until Ctrl-C or SIGTERM.
#![expect(clippy::print_stdout, clippy::disallowed_methods, reason = "an example program prints and opens sockets")]

use std::error::Error;
use std::net::SocketAddr;

use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let addresses: Vec<SocketAddr> = std::env::args().skip(1).map(|text| text.parse()).collect::<Result<_, _>>()?;
    if addresses.is_empty() {
        return Err("usage: backend ADDRESS…, such as 127.0.0.1:50051".into());
    }
    let mut servers = tokio::task::JoinSet::new();
    for address in addresses {
        let incoming = TcpIncoming::from(TcpListener::bind(address).await?);
        let (_, health) = tonic_health::server::health_reporter();
        // Kubernetes stops a Pod with SIGTERM. Calls in flight still complete.
        let mut terminate = signal(SignalKind::terminate())?;
        let shutdown = async move {
            terminate.recv().await;
        };
        servers.spawn(Server::builder().add_service(health).serve_with_incoming_shutdown(incoming, shutdown));
        println!("listening on {address}");
    }
    while let Some(ended) = servers.join_next().await {
        ended??;
    }
    Ok(())
}
