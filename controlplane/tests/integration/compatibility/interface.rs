//! Every command, flag, route, JSON key, metric and chart value of each release still exists.

use portolan_controlplane::admin::model::{Extended, Extension, Status};
use regex::Regex;
use serde_json::Value;

use super::fixture::{Fixture, RELEASES, interface, keep_calling, keys, recorded, repository};
use crate::common::wait::poll;
use crate::common::{LIMIT, PROGRAM, call};

#[test]
fn commands_keep_their_flags_variables_defaults_and_values() {
    for release in RELEASES {
        super::commands::assert_kept(PROGRAM, interface(release).commands);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn routes_keep_their_status_codes_and_keys() {
    for release in RELEASES {
        let fixture = Fixture::unpack(release);
        let (running, _client) = fixture.as_recorded().await;
        let _calls = keep_calling(&running).await;
        for route in interface(release).routes {
            let response = call(&running, &route.method, &route.path, &route.body).await;
            assert_eq!(response.status(), route.status, "{} {}: {}", route.method, route.path, response.body());
            let found = keys(&serde_json::from_str(response.body()).unwrap_or_default(), "");
            let lost: Vec<_> = route.keys.difference(&found).collect();
            assert!(lost.is_empty(), "{} {} lost {lost:?}", route.method, route.path);
        }
        running.stop().await;
    }
}

#[test]
fn the_status_of_a_released_server_is_readable() {
    let status: Extended<Status> = serde_json::from_value(Fixture::unpack("0.1.0").json("status.json")).unwrap();
    assert_eq!((status.base.policy.revision, status.extension), (1_024, Extension::default()));
    for release in &RELEASES[1..] {
        let status: Extended<Status> = serde_json::from_value(Fixture::unpack(release).json("status.json")).unwrap();
        assert_eq!((status.base.policy.revision, status.extension.paths.len()), (1_025, 1));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metrics_keep_their_names_types_and_labels() {
    // A label without a value matches any value.
    let any_value = Regex::new(r"=(,|\\\})").unwrap();
    for release in RELEASES {
        let fixture = Fixture::unpack(release);
        let (running, _client) = fixture.as_recorded().await;
        let _calls = keep_calling(&running).await;
        let pattern = |series: &str| {
            let labeled = any_value.replace_all(&regex::escape(series), r#"="[^"]*"$1"#).into_owned();
            Regex::new(&format!("(?m)^{labeled}( |$)")).unwrap()
        };
        let series = Vec::from_iter(interface(release).metrics.iter().map(|series| pattern(series)));
        let gone = |metrics: &String| Vec::from_iter(series.iter().filter(|series| !series.is_match(metrics)));
        // The signal for autoscalers is computed after the first scrape.
        let scrape = async || call(&running, "GET", "/metrics", "").await.into_body();
        if let Err(metrics) = poll(LIMIT, scrape, |metrics| gone(metrics).is_empty()).await {
            let metrics = metrics.unwrap_or_default();
            panic!("{:?} are gone:\n{metrics}", gone(&metrics));
        }
        running.stop().await;
    }
}

#[test]
fn chart_values_keep_their_defaults_and_are_in_the_schema() {
    fn check(released: &Value, values: &Value, schema: &Value, path: &str) {
        let Some(fields) = released.as_object() else { return assert_eq!(values, released, "{path}") };
        for (name, released) in fields {
            let (path, property) = (format!("{path}.{name}"), &schema["properties"][name]);
            assert!(!property.is_null() || schema["additionalProperties"] != false, "the schema rejects {path}");
            check(released, values.get(name).unwrap_or_else(|| panic!("{path} is gone")), property, &path);
        }
    }
    let read = |file: &str| std::fs::read_to_string(repository("deploy/helm/portolan").join(file)).unwrap();
    let schema = serde_json::from_str(&read("values.schema.json")).unwrap();
    for release in RELEASES {
        let mut released: Value = serde_saphyr::from_slice(&recorded(release, "chart-values.yaml")).unwrap();
        // Since 0.1.1, an install gets two replicas. `cargo kube` checks that an upgrade keeps the number that runs.
        released["replicas"] = Value::Null;
        // Since 0.1.3, the default acts only on outages.
        if let Some(mode) = released.get_mut("pathHealth") {
            *mode = "Outages".into();
        }
        check(&released, &serde_saphyr::from_str(&read("values.yaml")).unwrap(), &schema, release);
    }
}
