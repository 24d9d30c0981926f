//! What Cargo's standard commands build.

use std::collections::BTreeSet;
use std::process::Command;

const MANIFEST: &str = include_str!("../../Cargo.toml");

/// The packages of a build, each with its features.
fn resolved(arguments: &str) -> BTreeSet<(String, String)> {
    let tree = format!("tree --offline --prefix=none --format={{p}}|{{f}} {arguments}");
    let output = Command::new(env!("CARGO"))
        .args(tree.split(' '))
        .output()
        .expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8_lossy(&output.stdout).replace(" (*)", "");
    let packages = text.lines().filter_map(|line| line.split_once('|'));
    packages
        .map(|(name, features)| (name.to_owned(), features.to_owned()))
        .collect()
}

#[test]
fn the_tests_reuse_the_build_of_the_demo() {
    let server = resolved("--package=klamm --edges=normal,no-proc-macro");
    let tests = resolved("--workspace --edges=normal,dev,no-proc-macro");
    let mut rebuilt = resolved("--workspace --edges=normal,no-proc-macro");
    assert!(server.len() > 100 && rebuilt.len() > server.len());
    rebuilt.retain(|package| !tests.contains(package) && server.iter().any(|own| own.0 == package.0));
    assert!(
        rebuilt.is_empty(),
        "add the tests' features of these to tests/Cargo.toml: {rebuilt:?}"
    );
    assert!(!MANIFEST.contains("default-members"), "`cargo test` must run all tests");
}

#[test]
fn the_test_cluster_needs_no_broker() {
    let has_broker = |arguments| {
        resolved(arguments)
            .iter()
            .any(|(name, _)| name.starts_with("klamm-broker "))
    };
    assert!(has_broker("--package=klamm-testkit --edges=normal"));
    assert!(!has_broker(
        "--package=klamm-testkit --edges=normal --no-default-features"
    ));
}

/// Planted bugs are compiled only with debug assertions.
#[test]
fn shipped_builds_have_no_planted_bugs_and_releases_have_no_exceptions() {
    for profile in MANIFEST
        .split("\n[profile.")
        .skip(1)
        .filter(|profile| !profile.starts_with("dev"))
    {
        let is_debug = profile.contains("inherits = \"dev\"") || profile.contains("debug-assertions");
        assert!(!is_debug || profile.contains("debug-assertions = false"), "{profile}");
        assert!(
            profile.starts_with("quick") || !profile.contains("opt-level"),
            "{profile}"
        );
    }
}
