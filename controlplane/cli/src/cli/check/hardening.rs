//! Recommends the stricter modes that are off by default. Pure.

use k8s_openapi::api::core::v1::Pod;
use serde_json::Value;

use super::cluster::setting;
use super::finding::Finding;

fn advice(seen: &str, fix: &str) -> Finding {
    Finding::advice("security", seen, format!("{fix}; see docs/security.md"))
}

/// Recommendations based on a control plane's `/api/v1/security` response.
pub(super) fn of_control_plane(security: &Value) -> Vec<Finding> {
    let lacks = |key: &str| security[key] == false;
    let all = [
        (
            lacks("separateClientCa"),
            "one CA signs both clients and control planes",
            "give clients their own with --xds-client-ca (chart: tls.clientCa)",
        ),
        (
            lacks("adminLoopback") && (lacks("adminTokens") || lacks("adminTls")),
            "the admin port is on the network without tokens or without TLS",
            "add --admin-tokens and --admin-tls",
        ),
        (
            lacks("writersLimited"),
            "every cluster may write policy",
            "set controlPlane.writer: true on those that should",
        ),
    ];
    all.into_iter().filter(|(applies, ..)| *applies).map(|(_, seen, fix)| advice(seen, fix)).collect()
}

/// Recommendations based on the flags and environment variables of the control plane's Pods.
pub(super) fn of_pods(pods: &[Pod]) -> Vec<Finding> {
    let all = [
        (
            "--xds-client-status",
            "namespace",
            "xds.clientStatus",
            "every client can list all other clients through CSDS",
        ),
        (
            "--xds-load-reports",
            "bounded",
            "xds.loadReports",
            "one client's load reports can move any service's traffic",
        ),
    ];
    let lacking = all.into_iter().filter(|(flag, strict, ..)| setting(pods, flag) != Some(*strict));
    lacking.map(|(_, strict, value, seen)| advice(seen, &format!("helm upgrade with {value}={strict}"))).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_modes_that_are_off_are_recommended() {
        let security = |on: bool| json!({"separateClientCa": on, "adminLoopback": false, "adminTokens": true, "adminTls": on, "writersLimited": on});
        assert_eq!((of_control_plane(&security(false)).len(), of_control_plane(&security(true)).len()), (3, 0));
        let pods = |container| [serde_json::from_value(json!({"spec": {"containers": [container]}})).unwrap()];
        assert_eq!(of_pods(&pods(json!({"name": "p", "args": ["--xds-client-status=all"]}))).len(), 2);
        let env = json!([{"name": "PORTOLAN_XDS_LOAD_REPORTS", "value": "bounded"}]);
        assert_eq!(of_pods(&pods(json!({"name": "p", "args": ["--xds-client-status=namespace"], "env": env}))), []);
    }
}
