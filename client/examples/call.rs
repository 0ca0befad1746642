//! A gRPC client that sends 20 health checks over a balanced channel and prints which endpoints served them.
//!
//! Run `GRPC_XDS_BOOTSTRAP=bootstrap.json cargo run --example call -- xds:///echo.demo`. Without a control plane, run
//! `cargo run --example call -- 127.0.0.1:50051 127.0.0.1:50052`.
#![expect(clippy::print_stdout, reason = "an example program prints")]

use std::collections::BTreeMap;
use std::error::Error;
use std::net::SocketAddr;
use std::time::Duration;

use portolan_client::Channel;
use portolan_client::channel::Picked;
use tonic::Request;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

const CALLS: u32 = 20;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let channel = match arguments.as_slice() {
        [] => return Err("usage: call TARGET, such as xds:///echo.demo, or call ADDRESS…".into()),
        [target] if target.starts_with("xds:") => Channel::connect(target).await?,
        addresses => {
            let addresses: Vec<SocketAddr> = addresses.iter().map(|text| text.parse()).collect::<Result<_, _>>()?;
            Channel::to("echo.demo", addresses)
        }
    };
    let mut health = HealthClient::new(channel);
    let mut answered: BTreeMap<String, u32> = BTreeMap::new();
    for _ in 0..CALLS {
        let mut request = Request::new(HealthCheckRequest::default());
        request.set_timeout(Duration::from_secs(10));
        let response = health.check(request).await?;
        if let Some(picked) = response.extensions().get::<Picked>() {
            *answered.entry(format!("{} in {}", picked.address, picked.locality.zone)).or_default() += 1;
        }
    }
    for (endpoint, calls) in answered {
        println!("{calls:>3} of {CALLS} calls to {endpoint}");
    }
    Ok(())
}
