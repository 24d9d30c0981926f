//! The import table: each crate may use only the crates in its row, and some foreign crates may be used only by a few.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;

use crate::files::{read, root, tracked};

/// Each crate with those of ours that it may use, without `klamm-`. A row may only name crates of the rows above it.
const ALLOWED: &[(&str, &str)] = &[
    ("klamm-types", ""),
    ("klamm-os", ""),
    ("klamm-record", "types"),
    ("klamm-wire", "types"),
    ("klamm-metadata-records", "types"),
    ("klamm-invariants", "types"),
    ("klamm-trust", ""),
    ("klamm-http-client", "trust"),
    ("klamm-control", "http-client"),
    ("klamm-text", ""),
    ("klamm-security", "trust http-client text"),
    ("klamm-proto", "metadata-records"),
    ("klamm-trace", "types proto"),
    ("klamm-transport", "types metadata-records proto security"),
    ("klamm-metadata", "types metadata-records text"),
    ("klamm-serdes", ""),
    ("klamm-body", "text serdes"),
    ("klamm-validation", "types record metadata serdes"),
    ("klamm-planner", "types metadata-records metadata"),
    ("klamm-replication", "types record invariants"),
    ("klamm-tiering", "types record"),
    ("klamm-hosting", "types metadata-records metadata replication tiering"),
    ("klamm-sharing", "types record"),
    (
        "klamm-coordinator",
        "types record wire metadata-records metadata sharing",
    ),
    ("klamm-mirroring", "types record metadata-records metadata"),
    (
        "klamm-restore-points",
        "types record wire metadata-records metadata coordinator mirroring tiering",
    ),
    ("klamm-kafka-settings", "text metadata"),
    ("klamm-log", "os types record"),
    ("klamm-bucket", "http-client text"),
    (
        "klamm-partition",
        "types record log replication hosting sharing tiering",
    ),
    (
        "klamm-controller",
        "os types metadata-records metadata planner proto trace transport",
    ),
    (
        "klamm-broker",
        "os types record wire metadata-records proto metadata replication hosting sharing coordinator tiering validation log bucket partition security trace transport",
    ),
    (
        "klamm-kafka",
        "os types record wire metadata-records security metadata sharing coordinator trace transport broker",
    ),
    (
        "klamm-node",
        "os types metadata-records text security proto metadata replication coordinator kafka-settings tiering trace transport log bucket controller broker",
    ),
    ("klamm-client", "types record wire http-client text security serdes"),
    (
        "klamm-mirror",
        "types record wire text metadata-records metadata coordinator mirroring tiering restore-points bucket broker node client",
    ),
    (
        "klamm-backup",
        "types record metadata-records proto metadata tiering restore-points bucket broker",
    ),
    ("klamm-registry", "types client serdes body validation"),
    (
        "klamm-rest",
        "types metadata serdes body validation broker client registry",
    ),
    ("klamm-console", "types client serdes registry"),
    (
        "klamm-http",
        "os types security body metadata broker kafka node client mirror backup registry console rest",
    ),
    ("klamm-allocator", ""),
    ("klamm-verify", "client control invariants record types"),
    ("klamm-beside-kafka", "types record wire"),
    (
        "klamm-testkit",
        "metadata-records security transport metadata bucket broker kafka node client mirror backup control verify",
    ),
    (
        "klamm-sim",
        "types record wire metadata-records metadata planner replication hosting sharing coordinator mirroring tiering restore-points log partition invariants",
    ),
    (
        "klamm-faults",
        "client http-client transport verify invariants types wire",
    ),
    (
        "klamm",
        "os types record wire metadata-records text security proto trace transport metadata planner replication hosting sharing coordinator log \
         mirroring tiering restore-points kafka-settings bucket partition controller broker kafka node http serdes client mirror backup \
         registry console control http-client allocator verify faults testkit",
    ),
    ("klamm-tests", ""),
];

/// The rows of the import table, with the full names of the packages.
fn table() -> impl Iterator<Item = (&'static str, Vec<String>)> {
    let full = |names: &str| names.split_whitespace().map(|name| format!("klamm-{name}")).collect();
    ALLOWED.iter().map(move |(name, allowed)| (*name, full(allowed)))
}

/// Foreign crates that only some of our crates may use.
const FOREIGN: &[(&str, &[&str])] = &[
    ("openraft", &["klamm-controller"]),
    ("sled", &["klamm-controller"]),
    ("object_store", &["klamm-bucket"]),
    (
        "tonic",
        &[
            "klamm-proto",
            "klamm-trace",
            "klamm-transport",
            "klamm-controller",
            "klamm-broker",
            "klamm-node",
        ],
    ),
];

/// Each entry of `crates/`, with the others whose crates it may use. The rows of [`ALLOWED`] narrow this down.
pub const PLACES: &[(&str, &str)] = &[
    ("base", ""),
    ("core", "base"),
    ("storage", "base core"),
    ("client", "base"),
    ("server", "base core storage client"),
    ("verify", "base core client"),
    ("cli", "base core storage client server verify"),
    ("testing", "base core storage client server verify"),
];

/// The crates in this folder make decisions: they may not do I/O, read the time or draw random numbers, even in tests.
const PURE: &str = "core";
const IMPURE: &[&str] = &["tokio", "tonic", "rustix", "socket2", "tracing-subscriber"];

struct Dependency {
    name: String,
    /// The entry of `crates/` that holds the crate, if it is one of ours.
    place: Option<String>,
    dev: bool,
}

struct Package {
    place: Option<String>,
    dependencies: Vec<Dependency>,
}

/// The entry of `crates/` that a path from `cargo metadata` lies in.
fn place_of(path: &serde_json::Value) -> Option<String> {
    let inside = Path::new(path.as_str()?).strip_prefix(root().join("crates")).ok()?;
    Some(inside.iter().next()?.to_string_lossy().into_owned())
}

fn workspace() -> BTreeMap<String, Package> {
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
                place: place_of(&one["path"]),
                dev: one["kind"] == "dev",
            })
            .collect()
    };
    let packages = metadata["packages"].as_array().expect("packages");
    packages
        .iter()
        .map(|package| {
            let (place, dependencies) = (place_of(&package["manifest_path"]), dependencies(package));
            (text(&package["name"]), Package { place, dependencies })
        })
        .collect()
}

/// The forbidden dependencies of a crate.
fn forbidden(name: &str, package: &Package) -> Vec<String> {
    let Some((_, allowed)) = table().find(|(row, _)| *row == name) else {
        return vec![format!("{name} has no row in the import table")];
    };
    let place = package.place.as_deref().unwrap_or_default();
    let usable = PLACES.iter().find(|(known, _)| *known == place).map_or("", |row| row.1);
    let mut wrong = Vec::new();
    for dependency in &package.dependencies {
        let to = dependency.name.as_str();
        let ours = to == "klamm" || to.starts_with("klamm-");
        let exempt = dependency.dev && place != PURE;
        if ours && !exempt && !allowed.contains(&dependency.name) {
            wrong.push(format!("{name} may not use {to}"));
        }
        if let Some(used) = dependency.place.as_deref()
            && !exempt
            && used != place
            && !usable.split(' ').any(|usable| usable == used)
        {
            wrong.push(format!("{name} is in {place} and may not use {to}, which is in {used}"));
        }
        if place == PURE && IMPURE.contains(&to) {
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
        .flat_map(|(name, package)| forbidden(name, package))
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
fn one_lint_file_makes_the_cores_pure() {
    // A file in a crate's own folder would replace the one of `core`.
    let expected = ["clippy.toml", "crates/core/clippy.toml"].map(|path| root().join(path));
    assert_eq!(tracked("clippy.toml"), expected);
}

#[test]
fn a_forbidden_arrow_is_found() {
    let workspace = workspace();
    let place = |name: &str| workspace.get(name).and_then(|package| package.place.clone());
    let refusals = |user: &str, used: &str, dev| {
        let dependencies = vec![Dependency {
            name: used.to_owned(),
            place: place(used),
            dev,
        }];
        forbidden(
            user,
            &Package {
                place: place(user),
                dependencies,
            },
        )
    };
    assert_eq!(
        refusals("klamm-types", "klamm-wire", false),
        ["klamm-types may not use klamm-wire"]
    );
    assert_eq!(
        refusals("klamm-broker", "sled", false),
        ["klamm-broker may not know sled"]
    );
    assert_eq!(
        refusals("klamm-metadata", "tokio", true),
        ["klamm-metadata decides and may not use tokio"]
    );
    assert_eq!(
        refusals("klamm-metadata", "klamm-log", true),
        [
            "klamm-metadata may not use klamm-log",
            "klamm-metadata is in core and may not use klamm-log, which is in storage"
        ]
    );
    assert_eq!(
        refusals("klamm", "klamm-testkit", false),
        ["klamm is in cli and may not use klamm-testkit, which is in testing"]
    );
    assert_eq!(refusals("klamm-kafka", "klamm-testkit", true), [""; 0]);
    assert_eq!(
        refusals("klamm-new", "tokio", false),
        ["klamm-new has no row in the import table"]
    );
}
