//! Every command, flag, route, JSON key, metric and chart value of each release still exists.

use std::process::Command;

use portolan_controlplane::admin::model::{Extended, Extension, Status};
use regex::Regex;
use serde_json::Value;

use super::fixture::{Fixture, RELEASES, interface, keys, recorded, repository};
use crate::common::{PROGRAM, call};

#[test]
fn commands_keep_their_flags_variables_defaults_and_values() {
    let next_flag = Regex::new(r"\n {2,6}(--?[a-zA-Z])").unwrap();
    for command in RELEASES.into_iter().flat_map(|release| interface(release).commands) {
        let mut portolan = Command::new(PROGRAM);
        let output = portolan.args(&command.path).arg("--help").env_clear().output().unwrap();
        assert!(output.status.success(), "{:?} is gone", command.path);
        let help = String::from_utf8(output.stdout).unwrap();
        let usage = help.lines().find_map(|line| line.strip_prefix("Usage: ")).unwrap();
        assert_eq!(usage.replace(" [OPTIONS]", ""), command.usage.replace(" [OPTIONS]", ""), "required arguments");
        let marked = next_flag.replace_all(&help, "\0$1");
        let blocks: Vec<_> =
            marked.split('\0').map(|block| Vec::from_iter(block.split_whitespace()).join(" ") + " ").collect();
        for (flag, properties) in command.flags {
            let block = blocks.iter().find(|block| block.starts_with(&format!("{flag} ")));
            let block = block.unwrap_or_else(|| panic!("{:?} lost {flag}", command.path));
            let values = block.split_once("ossible values:").map_or("", |(_, values)| values);
            for property in properties {
                let kept =
                    if property.starts_with('[') { block.contains(&property) } else { values.contains(&property) };
                assert!(kept, "{:?} {flag} lost {property}: {block}", command.path);
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn routes_keep_their_status_codes_and_keys() {
    for release in RELEASES {
        let fixture = Fixture::unpack(release);
        let (running, _client) = fixture.as_recorded().await;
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
    let status: Extended<Status> = serde_json::from_value(Fixture::unpack("0.1.1").json("status.json")).unwrap();
    assert_eq!((status.base.policy.revision, status.extension.paths.len()), (1_025, 1));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metrics_keep_their_names_types_and_labels() {
    // A label without a value matches any value.
    let any_value = Regex::new(r"=(,|\\\})").unwrap();
    for release in RELEASES {
        let fixture = Fixture::unpack(release);
        let (running, _client) = fixture.as_recorded().await;
        let metrics = call(&running, "GET", "/metrics", "").await.into_body();
        for series in interface(release).metrics {
            let pattern = format!("(?m)^{}( |$)", any_value.replace_all(&regex::escape(&series), r#"="[^"]*"$1"#));
            assert!(Regex::new(&pattern).unwrap().is_match(&metrics), "{series} is gone:\n{metrics}");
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
        check(&released, &serde_saphyr::from_str(&read("values.yaml")).unwrap(), &schema, release);
    }
}
