//! `docs/reference/admin-api.md` and `metrics.md` match the code.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use regex::Regex;

use super::fixture::{Fixture, interface, keys, repository};
use crate::common::call;

fn page(name: &str) -> String {
    std::fs::read_to_string(repository("docs/reference").join(name)).unwrap()
}

/// The Rust source under `folder`, without inline tests.
fn source(folder: &Path) -> String {
    let of_entry = |entry: std::io::Result<std::fs::DirEntry>| match entry.unwrap().path() {
        path if path.is_dir() => source(&path),
        path => std::fs::read_to_string(path).unwrap().split("#[cfg(test)]\nmod tests {").next().unwrap().to_owned(),
    };
    std::fs::read_dir(folder).unwrap().map(of_entry).collect()
}

/// The first group of every match.
fn matches(pattern: &str, text: &str) -> BTreeSet<String> {
    Regex::new(pattern).unwrap().captures_iter(text).map(|found| found[1].to_owned()).collect()
}

/// The JSON names of the fields of the structs in `source` that derive a serde trait.
fn serde_fields(source: &str) -> BTreeSet<String> {
    let bodies = matches(r"(?ms)^#\[derive\([^)]*erialize[^)]*\)\]\n[^{;]*\{\n(.*?)^\}", source);
    let bodies = Vec::from_iter(bodies).concat();
    let bodies = Regex::new(r"#\[serde\((flatten|rename =).*\n.*").unwrap().replace_all(&bodies, "");
    let underscore = Regex::new("_(.)").unwrap();
    let camel = |name: &String| {
        underscore.replace_all(name, |found: &regex::Captures<'_>| found[1].to_uppercase()).into_owned()
    };
    matches(r"(?m)^ +(?:pub\S* )?(\w+): ", &bodies).iter().map(camel).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_admin_api_page_has_every_route_and_method() {
    let fixture = Fixture::unpack("0.1.0");
    let running = fixture.start("voter").await;
    let mut served = BTreeSet::new();
    for path in matches(r#"\.route\(\s*"([^"]+)""#, &source(&repository("controlplane/server/src/admin"))) {
        let path = path.replace('*', "");
        let response = call(&running, "OPTIONS", &path.replace(['{', '}'], ""), "").await;
        let methods = response.headers()["allow"].to_str().unwrap().split(',').filter(|method| *method != "HEAD");
        served.extend(methods.map(|method| format!("{method} {path}")));
    }
    assert_eq!(matches(r"`([A-Z]+ /[^`]*)`", &page("admin-api.md")), served);
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_admin_api_page_has_every_field_and_no_other() {
    let fixture = Fixture::unpack("0.1.0");
    let (running, _client) = fixture.as_recorded().await;
    let mut fields = serde_fields(
        &["server/src/admin", "core/src/policy"].map(|it| source(&repository("controlplane").join(it))).concat(),
    );
    // The fields of policy objects have a page of their own, and the keys of maps are data.
    let elsewhere = Regex::new(r"/(spec|metadata)/|/(east-a|west-a|a\.shop|shop/edge|EDS)$").unwrap();
    for route in interface("0.1.0").routes {
        let response = call(&running, &route.method, &route.path, &route.body).await;
        let paths = keys(&serde_json::from_str(response.body()).unwrap_or_default(), "");
        let paths = paths.iter().filter(|path| !elsewhere.is_match(path));
        fields.extend(paths.map(|path| path.rsplit('/').next().unwrap().to_owned()));
    }
    running.stop().await;

    let page = page("admin-api.md");
    let names = |text: &str| matches(r"(\w+)", &Vec::from_iter(matches(r"`([^`\n]+)`", text)).join(" "));
    let undocumented = &fields - &names(&page);
    assert!(undocumented.is_empty(), "undocumented fields: {undocumented:?}");
    for package in
        ["controlplane/core", "controlplane/kube", "controlplane/server", "controlplane/xds", "federation", "topology"]
    {
        fields.extend(serde_fields(&source(&repository(package).join("src"))));
    }
    let tables = Vec::from_iter(matches(r"(?m)^\| (?:Field|Parameter) \|.*\n((?:\|.*\n)+)", &page)).concat();
    let listed = names(&Vec::from_iter(matches(r"(?m)^\| ([^|]+) \|", &tables)).join(" "));
    // Upper-case words stand for the keys of maps.
    let unknown: Vec<_> = listed.difference(&fields).filter(|name| name.to_uppercase() != **name).collect();
    assert!(unknown.is_empty(), "documented fields that do not exist: {unknown:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_metrics_page_has_every_metric_with_its_type_labels_and_help() {
    let fixture = Fixture::unpack("0.1.0");
    let (running, _client) = fixture.as_recorded().await;
    let metrics = call(&running, "GET", "/metrics", "").await.into_body();
    running.stop().await;

    let page = page("metrics.md");
    let row = Regex::new(r"(?m)^\| `(portolan_\w+)` \| (gauge|counter|histogram) \|(.*?)\| (.*)\. \|$").unwrap();
    let rows = row
        .captures_iter(&page)
        .map(|row| row.extract::<4>().1)
        .map(|[name, kind, labels, help]| (name, (kind, labels, help)));
    let mut rows: BTreeMap<_, _> = rows.collect();
    for family in Regex::new(r"# HELP (\w+) (.*)\n# TYPE \w+ (\w+)\n([^#]*)").unwrap().captures_iter(&metrics) {
        let [name, help, kind, series] = family.extract::<4>().1;
        let name = if kind == "counter" { format!("{name}_total") } else { name.to_owned() };
        let documented = rows.remove(name.as_str()).unwrap_or_else(|| panic!("{name} is undocumented"));
        assert_eq!((documented.0, documented.2), (kind, help), "{name}");
        if !series.is_empty() {
            assert_eq!(matches(r"`(\w+)`", documented.1), matches(r#"(\w+)=""#, series), "the labels of {name}");
        }
        for value in matches(r#"(?:event|result|reason|port|state|tier|kind)="(\w+)""#, series) {
            assert!(page.contains(&format!("`{value}`")), "the label value {value} of {name} is undocumented");
        }
    }
    assert!(rows.is_empty(), "documented metrics that do not exist: {:?}", rows.keys());
}
