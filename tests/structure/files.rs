//! Limits on files, and words that must not appear in the tree.

use std::path::{Path, PathBuf};
use std::process::Command;

const LINES_MAX: usize = 500;

pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .expect("tests lies in the workspace")
        .to_owned()
}

/// The files in git. A source archive has no repository, so all its files count.
pub fn tracked(suffix: &str) -> Vec<PathBuf> {
    let listed = Command::new("git")
        .arg("-C")
        .arg(root())
        .args(["ls-files", "-z"])
        .output();
    let names = listed
        .map(|output| String::from_utf8(output.stdout).expect("names are UTF-8"))
        .unwrap_or_default();
    let mut files: Vec<PathBuf> = names.split_terminator('\0').map(|name| root().join(name)).collect();
    if files.is_empty() {
        files = files_below(root());
    }
    files.retain(|path| path.to_string_lossy().ends_with(suffix));
    files
}

fn files_below(path: PathBuf) -> Vec<PathBuf> {
    let Ok(entries) = std::fs::read_dir(&path) else {
        return vec![path];
    };
    let is_source = |path: &PathBuf| {
        ![".git", "target", "klamm-data", "node_modules"]
            .iter()
            .any(|name| path.ends_with(name))
    };
    entries
        .flatten()
        .map(|entry| entry.path())
        .filter(is_source)
        .flat_map(files_below)
        .collect()
}

/// npm and Windows drop symbolic links.
#[test]
fn no_file_is_a_symbolic_link() {
    let links: Vec<_> = tracked("").into_iter().filter(|path| path.is_symlink()).collect();
    assert!(links.is_empty(), "{links:#?}");
}

/// macOS would check out such files as one.
#[test]
fn no_two_paths_differ_only_in_case() {
    let mut seen = std::collections::BTreeSet::new();
    for path in tracked("") {
        assert!(seen.insert(path.as_os_str().to_ascii_lowercase()), "{}", path.display());
    }
}

pub fn read(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}

#[test]
fn no_file_is_too_long_to_proofread() {
    let files = tracked(".rs");
    assert!(files.len() > 50, "only {} Rust files are tracked", files.len());
    let long = |path: &&PathBuf| read(path).lines().count() > LINES_MAX;
    let too_long: Vec<_> = files.iter().filter(long).collect();
    assert!(too_long.is_empty(), "longer than {LINES_MAX} lines: {too_long:#?}");
}

#[test]
fn the_systemd_unit_hides_the_data_from_other_users() {
    let unit = read(&root().join("deploy/systemd/klamm.service"));
    for setting in ["StateDirectoryMode=0750", "UMask=0027"] {
        assert!(unit.lines().any(|line| line == setting), "{setting}");
    }
}

#[test]
fn every_file_says_what_it_is_for() {
    let silent = |path: &&PathBuf| !read(path).trim_start().starts_with("//!");
    let files = tracked(".rs");
    let without: Vec<_> = files.iter().filter(silent).collect();
    assert!(without.is_empty(), "no opening comment: {without:#?}");
}

#[test]
fn the_top_level_holds_only_what_it_should() {
    const ALLOWED: &[&str] = &[
        "Cargo.toml",
        "Cargo.lock",
        "CHANGELOG.md",
        "CONTRIBUTING.md",
        "LICENSE",
        "README.md",
        "SECURITY.md",
        "clippy.toml",
        "crates",
        "deny.toml",
        "deploy",
        "docs",
        "package.json",
        "proto",
        "pyproject.toml",
        "rustfmt.toml",
        "scripts",
        "tests",
    ];
    let files = tracked("");
    let tops = files
        .iter()
        .filter_map(|path| path.strip_prefix(root()).ok()?.iter().next()?.to_str());
    let wrong: Vec<_> = tops
        .filter(|top| !top.starts_with('.') && !ALLOWED.contains(top))
        .collect();
    assert!(wrong.is_empty(), "at the top level: {wrong:?}");
}

#[test]
fn the_text_says_nothing_of_the_workplace() {
    let forbidden = [
        ["../", "shared"].concat(),
        ["/work", "/main"].concat(),
        ["crates", ".io/"].concat(),
    ];
    let allowed = |path: &Path| path.ends_with(".ci/run") || path.ends_with("Cargo.lock");
    let mut found = Vec::new();
    for path in tracked("") {
        if path.is_dir() || allowed(&path) {
            continue;
        }
        let text = read(&path);
        found.extend(
            forbidden
                .iter()
                .filter(|word| text.contains(*word))
                .map(|word| (path.clone(), word.clone())),
        );
    }
    assert!(found.is_empty(), "words that have no place in the tree: {found:#?}");
}
