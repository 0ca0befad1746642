//! Static checks of the Dockerfile: it builds existing cargo targets with the workspace's compiler, copies the built
//! binaries, and runs them on the Debian release whose C library they were linked against.

use std::process::Command;

use serde_json::Value;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
/// The Debian release's codename and numbered name.
const RELEASE: (&str, &str) = ("trixie", "debian13");

/// The words after each `flag`.
fn after<'a>(words: &[&'a str], flag: &str) -> Vec<&'a str> {
    words.windows(2).filter(|pair| pair[0] == flag).map(|pair| pair[1]).collect()
}

#[test]
fn the_image_is_made_of_what_this_workspace_builds() {
    let text = std::fs::read_to_string(format!("{ROOT}/Dockerfile")).unwrap();
    let text = text.lines().filter(|line| !line.starts_with('#')).collect::<Vec<_>>().join("\n").replace("\\\n", " ");
    let lines: Vec<Vec<&str>> = text.lines().map(|line| line.split_whitespace().collect()).collect();
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["metadata", "--no-deps", "--offline", "--format-version=1"]).current_dir(ROOT);
    let metadata: Value = serde_json::from_slice(&cargo.output().unwrap().stdout).unwrap();
    let packages = metadata["packages"].as_array().unwrap();

    let compiler = packages[0]["rust_version"].as_str().unwrap();
    let bases: Vec<&str> = lines.iter().filter(|line| line.first() == Some(&"FROM")).map(|line| line[1]).collect();
    assert_eq!(bases[0], format!("rust:{compiler}-slim-{}", RELEASE.0));
    assert!(bases.len() > 1 && bases[1..].iter().all(|base| base.contains(RELEASE.1)), "{bases:?}");

    let run = lines.iter().find(|line| line.contains(&"cargo")).unwrap();
    let mut built = Vec::new();
    for (kind, folder) in [("bin", ""), ("example", "examples/")] {
        for name in after(run, &format!("--{kind}")) {
            let is_it = |target: &Value| target["name"] == name && target["kind"] == serde_json::json!([kind]);
            let there = packages.iter().any(|package| package["targets"].as_array().unwrap().iter().any(is_it));
            assert!(there, "the workspace has no {kind} `{name}`");
            assert!(run.contains(&format!("target/release/{folder}{name}").as_str()), "`{name}` is not kept");
            built.push(format!("/out/{name}"));
        }
    }
    let copied = lines.iter().filter(|line| line.contains(&"--from=build")).flat_map(|line| &line[2..line.len() - 1]);
    let mut copied: Vec<String> = copied.map(|path| (*path).to_owned()).collect();
    copied.sort();
    built.sort();
    assert_eq!(copied, built);
}
