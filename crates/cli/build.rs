//! Sets `BUILD_VERSION` to the version and commit that `klamm --version` prints.

use std::env;
use std::path::Path;
use std::process::Command;

fn main() {
    // The tests set the second name, because their nodes inherit the environment and refuse unknown KLAMM_ variables.
    let given = ["KLAMM_COMMIT", "TEST_BUILD_COMMIT"].into_iter().find_map(|name| {
        println!("cargo::rerun-if-env-changed={name}");
        env::var(name).ok().filter(|commit| !commit.is_empty())
    });
    let commit = given.or_else(checked_out_commit);
    let commit = commit.as_deref().unwrap_or("unknown commit");
    // The name has no KLAMM_ prefix: `cargo run` exports the variable, and a node would take it for a setting.
    println!(
        "cargo::rustc-env=BUILD_VERSION={} ({commit})",
        env!("CARGO_PKG_VERSION")
    );
}

fn checked_out_commit() -> Option<String> {
    let commit = git(&["rev-parse", "--short=8", "HEAD"])?;
    let branch = git(&["rev-parse", "--symbolic-full-name", "HEAD"])?;
    for name in ["HEAD", "logs/HEAD", &branch] {
        // Watching a missing file would make every build run this script again.
        if let Some(path) = git(&["rev-parse", "--git-path", name]).filter(|path| Path::new(path).exists()) {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    Some(commit)
}

/// Names the repository explicitly, because a source archive may be unpacked inside an unrelated one.
fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git")
        .arg("--git-dir=../../.git")
        .args(arguments)
        .output()
        .ok()?;
    output
        .status
        .success()
        .then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
