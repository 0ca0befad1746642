//! The xDS bootstrap for one locality: the local control plane first, then fallbacks, all over mTLS.

use anyhow::Context;
use portolan_topology::names::Locality;
use serde_json::{Value, json};

use super::portolan::RunPaths;
use super::site::{ControlPlaneSite, Site, place};

/// Writes a bootstrap file for every locality that has a client or a backend.
pub(crate) fn write_all(site: &Site, paths: &RunPaths) -> anyhow::Result<()> {
    let mut localities: Vec<_> = site.clients.iter().map(|client| &client.locality).collect();
    localities.extend(site.backends.iter().map(|backend| &backend.locality));
    for locality in localities {
        let file = paths.bootstrap(&place(locality));
        let text = serde_json::to_vec_pretty(&bootstrap(site, locality, paths))?;
        std::fs::write(file, text).context("cannot write an xDS bootstrap file")?;
    }
    Ok(())
}

/// The bootstrap in gRPC's format.
#[must_use]
fn bootstrap(site: &Site, client: &Locality, paths: &RunPaths) -> Value {
    let certs = paths.certs();
    let credentials = json!([{
        "type": "tls",
        "config": {
            "ca_certificate_file": certs.join("ca.pem"),
            "certificate_file": certs.join("client.pem"),
            "private_key_file": certs.join("client-key.pem"),
        },
    }]);
    let servers: Vec<Value> = servers(site, client)
        .map(|plane| {
            json!({
                "server_uri": plane.xds.to_string(),
                "channel_creds": credentials,
                "server_features": ["xds_v3"],
            })
        })
        .collect();
    json!({
        "xds_servers": servers,
        "node": {
            "id": format!("chaos-{}", place(client)),
            "cluster": client.cluster,
            "locality": {
                "region": client.region,
                "zone": client.zone.as_ref().map_or("", |zone| zone.as_str()),
                "sub_zone": client.cluster,
            },
        },
    })
}

/// The client's own control plane, then another in its region, then one outside it in case the whole region fails.
fn servers<'a>(site: &'a Site, client: &'a Locality) -> impl Iterator<Item = &'a ControlPlaneSite> {
    let own = site.control_planes.iter().filter(|plane| plane.cluster == client.cluster);
    let elsewhere = site.control_planes.iter().filter(|plane| plane.locality.region != client.region);
    let near = site
        .control_planes
        .iter()
        .filter(|plane| plane.locality.region == client.region && plane.cluster != client.cluster);
    own.chain(near.take(1)).chain(elsewhere.take(1))
}
