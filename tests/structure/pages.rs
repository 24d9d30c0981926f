//! Checks the documentation against the code: tables that must match it, and paths that must exist.

use std::collections::BTreeSet;

use klamm_invariants::Invariant;

use crate::arrows::table;
use crate::files::{read, root, tracked};

fn architecture() -> String {
    read(&root().join("docs/contributing/architecture.md"))
}

#[test]
fn the_page_lists_every_invariant() {
    let row = |invariant: &Invariant| {
        let (number, name, promise) = (invariant.number(), invariant.name(), invariant.promise());
        format!("| I{number} | {name} | {promise} |\n")
    };
    let rows: String = Invariant::ALL.iter().map(row).collect();
    assert!(
        architecture().contains(&format!("| --- | --- | --- |\n{rows}\n")),
        "the table of docs/contributing/architecture.md is to be:\n{rows}"
    );
}

/// The name of each crate in the table of `docs/contributing/architecture.md`, with the crates it may use.
fn crates_of_the_page(page: &str) -> Vec<(String, BTreeSet<String>)> {
    let mut rows: Vec<(String, BTreeSet<String>)> = Vec::new();
    for line in page.lines().filter(|line| line.starts_with('|')) {
        let cells: Vec<&str> = line.trim_matches('|').split('|').map(str::trim).collect();
        let [_, name, _, uses] = cells[..] else { continue };
        let Some(name) = name.strip_prefix('`').and_then(|name| name.strip_suffix('`')) else {
            continue;
        };
        let listed = |list: &str| list.split(", ").map(str::to_owned).collect::<BTreeSet<_>>();
        let uses = match uses.strip_prefix("all above but ") {
            Some(but) => {
                let but = listed(but);
                let above = rows.iter().map(|(name, _)| name.clone());
                above.filter(|name| !but.contains(name)).collect()
            }
            None if uses == "–" => BTreeSet::new(),
            None => listed(uses),
        };
        rows.push((name.to_owned(), uses));
    }
    rows
}

#[test]
fn the_page_says_which_crate_may_use_which() {
    let short = |name: &str| match name {
        "klamm" => "cli".to_owned(),
        _ => name.strip_prefix("klamm-").unwrap_or(name).to_owned(),
    };
    let told = crates_of_the_page(&architecture());
    let mut wrong = Vec::new();
    for (name, allowed) in table().filter(|(name, _)| *name != "klamm-tests") {
        let allowed: BTreeSet<String> = allowed.iter().map(|name| short(name)).collect();
        let row = told.iter().find(|(told, _)| *told == short(name));
        if row.is_none_or(|(_, uses)| *uses != allowed) {
            wrong.push(format!("{name}: {allowed:?}, and the page says {row:?}"));
        }
    }
    assert!(wrong.is_empty(), "docs/contributing/architecture.md: {wrong:#?}");
}

/// Whether a word in backticks is a path in this project, relative to its root or to `crates`.
fn is_path(word: &str) -> bool {
    let (first, rest) = word.split_once('/').unwrap_or((word, ""));
    let is_plain = |c: char| c.is_alphanumeric() || "._-/".contains(c);
    let begins_here = root().join(first).is_dir() || root().join("crates").join(first).join("src").is_dir();
    !first.is_empty() && !rest.is_empty() && word.chars().all(is_plain) && begins_here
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
