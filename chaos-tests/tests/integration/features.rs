//! Cargo compiles a dependency again for each set of features. The usual commands must ask for the same ones.

use std::collections::BTreeSet;
use std::process::Command;

/// Each package that a build with `arguments` compiles, with its features.
fn compiled(arguments: &str) -> BTreeSet<String> {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["tree", "--offline", "--locked", "--prefix=none", "--format={p} {f}"]).args(arguments.split(' '));
    let output = cargo.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/..")).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8(output.stdout).unwrap();
    text.lines().map(|line| line.trim_end_matches("(*)").trim().to_owned()).filter(|line| !line.is_empty()).collect()
}

#[test]
fn development_builds_share_their_dependencies() {
    let tests = compiled("--workspace");
    let packages = ["federation", "core", "kube", "xds", "server", "cli", "controlplane", "chaos"];
    let demo = "--workspace --edges=no-dev --no-default-features".to_owned();
    for arguments in packages.map(|name| format!("--package=portolan-{name}")).into_iter().chain([demo]) {
        let mut again = &compiled(&arguments) - &tests;
        // The demo leaves out the suites.
        again.retain(|package| !package.starts_with("portolan-chaos "));
        assert!(again.is_empty(), "`{arguments}` lacks features of {again:#?}: add what needs them to dev-features/");
    }
}

#[test]
fn installed_programs_share_one_build_without_the_features_of_tests() {
    let runner = compiled("--package=portolan-chaos --edges=no-dev");
    let again = &compiled("--package=portolan-controlplane --edges=no-dev") - &runner;
    assert!(again.is_empty(), "installing both programs compiles these twice: {again:#?}");
    let tokio = runner.iter().find(|package| package.starts_with("tokio ")).unwrap();
    assert!(!tokio.contains("test-util"), "{tokio}");
}
