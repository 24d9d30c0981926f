//! The import table: each crate may use only the crates in its row, and some foreign crates may be used only by a few.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use crate::files::{read, root, tracked};

/// Each crate with those of ours that it may use, without `klamm-`. A row may only name crates of the rows above it.
const ALLOWED: &[(&str, &str)] = &[
    ("klamm-types", ""),
    ("klamm-record", "types"),
    ("klamm-wire", "types"),
    ("klamm-metadata-records", "types"),
    ("klamm-invariants", "types"),
    ("klamm-http-client", ""),
    ("klamm-text", ""),
    ("klamm-security", "http-client text"),
    ("klamm-proto", "metadata-records"),
    ("klamm-trace", "proto"),
    ("klamm-metadata", "types metadata-records"),
    ("klamm-planner", "types metadata-records metadata"),
    ("klamm-replication", "types record invariants"),
    ("klamm-hosting", "types metadata-records metadata replication"),
    ("klamm-sharing", "types record"),
    (
        "klamm-coordinator",
        "types record wire metadata-records metadata sharing",
    ),
    ("klamm-mirroring", "types record metadata-records metadata"),
    ("klamm-kafka-settings", "text metadata"),
    ("klamm-log", "types record"),
    ("klamm-partition", "types record log replication hosting"),
    (
        "klamm-controller",
        "types metadata-records metadata planner proto security trace",
    ),
    (
        "klamm-broker",
        "types record metadata-records proto metadata replication hosting sharing coordinator log partition controller security trace",
    ),
    (
        "klamm-kafka",
        "types record wire metadata-records security metadata sharing coordinator trace controller broker",
    ),
    (
        "klamm-node",
        "types metadata-records text security proto metadata replication coordinator kafka-settings trace log controller broker",
    ),
    ("klamm-serdes", ""),
    ("klamm-client", "types record wire http-client text security serdes"),
    (
        "klamm-mirror",
        "types record wire text metadata-records metadata coordinator mirroring broker node client",
    ),
    ("klamm-registry", "types client serdes"),
    ("klamm-console", "types client serdes registry"),
    (
        "klamm-http",
        "types security metadata broker kafka node client mirror registry console",
    ),
    ("klamm-allocator", ""),
    ("klamm-verify", "client invariants record types"),
    ("klamm-beside-kafka", "types record wire"),
    (
        "klamm-testkit",
        "metadata-records security metadata broker kafka node client mirror",
    ),
    (
        "klamm-sim",
        "types record wire metadata-records metadata planner replication hosting sharing coordinator mirroring log partition invariants",
    ),
    ("klamm-faults", "client http-client verify invariants types"),
    (
        "klamm",
        "types record wire metadata-records text security proto trace metadata planner replication hosting sharing coordinator log \
         mirroring kafka-settings partition controller broker kafka node http serdes client mirror \
         registry console http-client allocator verify faults testkit",
    ),
    ("klamm-tests", ""),
    // Takes the place of a dependency of openraft.
    ("base2histogram", ""),
];

/// The rows of the import table, with the full names of the packages.
pub fn table() -> impl Iterator<Item = (&'static str, Vec<String>)> {
    let full = |names: &str| names.split_whitespace().map(|name| format!("klamm-{name}")).collect();
    ALLOWED.iter().map(move |(name, allowed)| (*name, full(allowed)))
}

/// Foreign crates that only some of our crates may use.
const FOREIGN: &[(&str, &[&str])] = &[
    ("openraft", &["klamm-controller"]),
    ("sled", &["klamm-controller"]),
    (
        "tonic",
        &[
            "klamm-proto",
            "klamm-trace",
            "klamm-controller",
            "klamm-broker",
            "klamm-node",
        ],
    ),
];

/// Crates that make decisions: they may not do I/O, read the time or draw random numbers, not even in tests.
const PURE: &[&str] = &[
    "klamm-metadata",
    "klamm-replication",
    "klamm-hosting",
    "klamm-planner",
    "klamm-mirroring",
    "klamm-sharing",
    "klamm-coordinator",
    "klamm-kafka-settings",
    "klamm-invariants",
];
const IMPURE: &[&str] = &["tokio", "tonic", "rustix", "socket2", "tracing-subscriber"];

struct Dependency {
    name: String,
    dev: bool,
}

fn workspace() -> BTreeMap<String, Vec<Dependency>> {
    let output = Command::new(env!("CARGO"))
        .args(["metadata", "--no-deps", "--format-version", "1", "--offline"])
        .output()
        .expect("cargo runs");
    let metadata: serde_json::Value = serde_json::from_slice(&output.stdout).expect("cargo prints JSON");
    let text = |value: &serde_json::Value| value.as_str().unwrap_or_default().to_owned();
    let dependencies = |package: &serde_json::Value| -> Vec<Dependency> {
        let list = package["dependencies"].as_array().expect("dependencies");
        list.iter()
            .map(|one| Dependency {
                name: text(&one["name"]),
                dev: one["kind"] == "dev",
            })
            .collect()
    };
    let packages = metadata["packages"].as_array().expect("packages");
    packages
        .iter()
        .map(|package| (text(&package["name"]), dependencies(package)))
        .collect()
}

/// The forbidden dependencies of a crate.
fn forbidden(name: &str, dependencies: &[Dependency]) -> Vec<String> {
    let Some((_, allowed)) = table().find(|(row, _)| *row == name) else {
        return vec![format!("{name} has no row in the import table")];
    };
    let mut wrong = Vec::new();
    for dependency in dependencies {
        let to = dependency.name.as_str();
        let ours = to == "klamm" || to.starts_with("klamm-");
        let exempt = dependency.dev && !PURE.contains(&name);
        if ours && !exempt && !allowed.contains(&dependency.name) {
            wrong.push(format!("{name} may not use {to}"));
        }
        if PURE.contains(&name) && IMPURE.contains(&to) {
            wrong.push(format!("{name} decides and may not use {to}"));
        }
        let known = FOREIGN.iter().find(|(foreign, _)| *foreign == to);
        if known.is_some_and(|(_, users)| !dependency.dev && !users.contains(&name)) {
            wrong.push(format!("{name} may not know {to}"));
        }
    }
    wrong
}

#[test]
fn every_arrow_is_in_the_table() {
    let workspace = workspace();
    assert!(
        workspace.len() > 15,
        "cargo metadata listed {} packages",
        workspace.len()
    );
    let wrong: Vec<String> = workspace
        .iter()
        .flat_map(|(name, list)| forbidden(name, list))
        .collect();
    assert!(wrong.is_empty(), "forbidden arrows:\n{}", wrong.join("\n"));
}

/// The workspace crates that a source file re-exports whole: by name, as `self` or with a glob.
fn reexported_crates(text: &str) -> Vec<&str> {
    let mut crates = Vec::new();
    for rest in ["pub use ", "pub extern crate "]
        .into_iter()
        .flat_map(|start| text.split(start).skip(1))
    {
        let path = rest.split(';').next().unwrap_or(rest).trim_start_matches("::");
        let (name, items) = path.split_once("::").unwrap_or((path, "self"));
        let mut items = items.trim_matches(['{', '}']).split(',');
        let is_whole = items.any(|item| matches!(item.split_whitespace().next(), Some("self" | "*")));
        if name.starts_with("klamm_") && is_whole {
            crates.extend(name.split_whitespace().next());
        }
    }
    crates
}

/// A re-exported crate could be used without a dependency, and so without an entry in the import table.
#[test]
fn no_crate_reexports_another() {
    let mut wrong = Vec::new();
    for path in tracked(".rs")
        .iter()
        .filter(|path| path.starts_with(root().join("crates")))
    {
        for name in reexported_crates(&read(path)) {
            wrong.push(format!("{} re-exports {name}", path.display()));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn a_reexported_crate_is_found() {
    for whole in ["", " as log", "::*", "::{self as log, Disk}"] {
        assert_eq!(reexported_crates(&format!("pub use klamm_log{whole};")), ["klamm_log"]);
    }
    let allowed = "use klamm_log as log; pub use klamm_log::{Disk, Log}; pub use bytes;";
    assert_eq!(reexported_crates(allowed), [""; 0]);
}

#[test]
fn rows_only_name_rows_above() {
    let mut above = BTreeSet::new();
    for (name, allowed) in table() {
        assert!(
            name == "klamm" || allowed.iter().all(|one| above.contains(one.as_str())),
            "{name} names a row below it"
        );
        above.insert(name);
    }
}

#[test]
fn a_forbidden_arrow_is_found() {
    let arrow = |name: &str, dev| {
        let name = name.to_owned();
        [Dependency { name, dev }]
    };
    for (dev, refusal) in [
        (false, "klamm-types may not use klamm-log"),
        (false, "klamm-broker may not know sled"),
        (true, "klamm-metadata decides and may not use tokio"),
        (true, "klamm-metadata may not use klamm-log"),
    ] {
        let (package, _) = refusal.split_once(' ').unwrap();
        let (_, used) = refusal.rsplit_once(' ').unwrap();
        assert_eq!(forbidden(package, &arrow(used, dev)), [refusal]);
    }
    assert_eq!(forbidden("klamm-kafka", &arrow("klamm-testkit", true)), [""; 0]);
    assert_eq!(
        forbidden("klamm-new", &[]),
        ["klamm-new has no row in the import table"]
    );
}
