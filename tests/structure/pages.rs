//! Checks the documentation against the code: tables that must match it, and paths that must exist.

use klamm_invariants::Invariant;

use crate::arrows::PLACES;
use crate::files::{read, root, tracked};

#[test]
fn the_page_lists_every_invariant() {
    let row = |invariant: &Invariant| {
        let (number, name, promise) = (invariant.number(), invariant.name(), invariant.promise());
        format!("| I{number} | {name} | {promise} |\n")
    };
    let rows: String = Invariant::ALL.iter().map(row).collect();
    let page = read(&root().join("docs/internals/invariants.md"));
    assert!(
        page.contains(&format!("| --- | --- | --- |\n{rows}\n")),
        "the table of docs/internals/invariants.md is to be:\n{rows}"
    );
}

#[test]
fn the_page_lists_every_place_with_its_rule_and_its_crates() {
    let page = read(&root().join("docs/contributing/architecture.md"));
    for (place, usable) in PLACES {
        let start = format!("| `{place}` | {} |", usable.replace(' ', ", ")).replace("|  |", "| |");
        let row = page.lines().find(|line| line.starts_with(&start));
        let row =
            row.unwrap_or_else(|| panic!("docs/contributing/architecture.md has no row that starts with {start}"));
        let folder = root().join("crates").join(place);
        for manifest in tracked("Cargo.toml") {
            let directory = manifest.parent().unwrap();
            if directory.parent() == Some(&folder) {
                let name = directory.file_name().unwrap().to_string_lossy();
                assert!(row.contains(&format!("`{name}`")), "the row of {place} lacks {name}");
            }
        }
    }
}

/// Whether a word in backticks is a path in this project, relative to its root or to `crates`.
fn is_path(word: &str) -> bool {
    let (first, rest) = word.split_once('/').unwrap_or((word, ""));
    let is_plain = |c: char| c.is_alphanumeric() || "._-/".contains(c);
    let begins_here =
        root().join(first).is_dir() || root().join("crates").join(first).is_dir() || rest.starts_with("src/");
    // Builds create the files under `target`.
    !matches!(first, "" | "target") && !rest.is_empty() && word.chars().all(is_plain) && begins_here
}

#[test]
fn every_path_that_a_page_names_is_there() {
    let (mut wrong, mut count) = (Vec::new(), 0);
    for path in tracked(".md") {
        let text = read(&path);
        for word in text.split('`').skip(1).step_by(2).filter(|word| is_path(word)) {
            count += 1;
            let there = root().join(word).exists() || root().join("crates").join(word).exists();
            if !there {
                wrong.push(format!("{}: {word}", path.display()));
            }
        }
    }
    assert!(count > 20, "only {count} paths were found");
    assert!(wrong.is_empty(), "pages name what is not there: {wrong:#?}");
}
