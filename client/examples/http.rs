//! An HTTP client that sends 20 GET requests over a balanced hyper client and prints which endpoints served them.
//!
//! Run `GRPC_XDS_BOOTSTRAP=bootstrap.json cargo run --example http -- xds:///web.demo /`. Without a control plane, run
//! `cargo run --example http -- 127.0.0.1:8080 127.0.0.1:8081 /`.
#![expect(clippy::print_stdout, reason = "an example program prints")]

use std::collections::BTreeMap;
use std::error::Error;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Empty};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use portolan_client::channel::Picked;
use portolan_client::http::BalanceLayer;
use tower::{Layer, ServiceExt};

const REQUESTS: u32 = 20;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let (layer, path) = match arguments.as_slice() {
        [] | [_] => return Err("usage: http TARGET PATH, such as xds:///web.demo /, or http ADDRESS… PATH".into()),
        [target, path] if target.starts_with("xds:") => (BalanceLayer::connect(target).await?, path),
        [addresses @ .., path] => {
            let addresses: Vec<SocketAddr> = addresses.iter().map(|text| text.parse()).collect::<Result<_, _>>()?;
            (BalanceLayer::to("web.demo", addresses), path)
        }
    };
    let client = layer.layer(Client::builder(TokioExecutor::new()).build_http());
    let mut answered: BTreeMap<String, u32> = BTreeMap::new();
    for _ in 0..REQUESTS {
        let request = http::Request::get(path).body(Empty::<Bytes>::new())?;
        let response = tokio::time::timeout(Duration::from_secs(10), client.clone().oneshot(request)).await??;
        if let Some(picked) = response.extensions().get::<Picked>() {
            let line = format!("{} from {} in {}", response.status(), picked.address, picked.locality.zone);
            *answered.entry(line).or_default() += 1;
        }
        response.into_body().collect().await?;
    }
    for (answer, requests) in answered {
        println!("{requests:>3} of {REQUESTS}: {answer}");
    }
    Ok(())
}
