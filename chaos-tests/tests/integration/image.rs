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
    let stages = lines.iter().filter(|line| line.first() == Some(&"FROM"));
    let bases: Vec<&str> = stages.map(|line| line[1]).filter(|base| base.contains(':')).collect();
    assert_eq!(bases[0], format!("rust:{compiler}-slim-{}", RELEASE.0));
    assert!(bases.len() > 1 && bases[1..].iter().all(|base| base.contains(RELEASE.1)), "{bases:?}");

    let (mut stage, mut built, mut copied) = ("", Vec::new(), Vec::new());
    for line in &lines {
        match line[..] {
            ["FROM", .., name] => stage = name,
            ["COPY", from, ref paths @ .., _] if from.starts_with("--from=") => {
                copied.extend(paths.iter().map(|path| format!("{from} {path}")));
            }
            ["RUN", ..] => {
                let [name] = after(line, "--package")[..] else { panic!("{stage} does not build one package") };
                let package = packages.iter().find(|package| package["name"] == name).unwrap();
                let (bins, examples) = (after(line, "--bin"), after(line, "--example"));
                assert!(bins.is_empty() || examples.is_empty(), "{bins:?} would get the examples' features");
                for (kind, folder, names) in [("bin", "", bins), ("example", "examples/", examples)] {
                    for name in names {
                        let is_it =
                            |target: &Value| target["name"] == name && target["kind"] == serde_json::json!([kind]);
                        assert!(
                            package["targets"].as_array().unwrap().iter().any(is_it),
                            "there is no {kind} `{name}`"
                        );
                        assert!(
                            line.contains(&format!("target/release/{folder}{name}").as_str()),
                            "`{name}` is not kept"
                        );
                        built.push(format!("--from={stage} /out/{name}"));
                    }
                }
            }
            _ => {}
        }
    }
    assert_eq!(built.len(), 3);
    copied.sort();
    built.sort();
    assert_eq!(copied, built);
}
