//! The folders of the broker, the largest crate. Each may use only those above it in this list, so that they can be
//! read in order.

use std::path::{Path, PathBuf};

use crate::files::{read, root, tracked};

/// The folders that all others need come first. The `mod.rs` of a folder may use everything in the folder.
const ROOMS: &[&str] = &[
    "clock",
    "metrics",
    "log_queue",
    "memory",
    "api",
    "pace",
    "data_threads",
    "disk_threads",
    "space",
    "access",
    "published_image",
    "pending_connections",
    "closing",
    "connection_limit",
    "grpc",
    "backend",
    "controllers",
    // Uploads and downloads. This folder reaches the partitions through a trait.
    "tier",
    "producer_ids",
    // Streams to and from other brokers.
    "replica_streams",
    "validation",
    // A topic's settings, and the checks of produced batches.
    "partitions/topic",
    "partitions/to_controller",
    // The state and the messages of a worker, and what the whole data path shares.
    "partitions/state/compaction_holds",
    "partitions/state/commit_trigger",
    "partitions/state/config",
    "partitions/state/fetches",
    "partitions/state/health",
    "partitions/state/inbox",
    "partitions/state/latencies",
    "partitions/state/unstored",
    "partitions/state/mailbox",
    "partitions/state/placement",
    "partitions/state/produce_trace",
    "partitions/state/replies",
    "partitions/state/roles",
    "partitions/state/scrubbing",
    "partitions/state/share_holdings",
    "partitions/state/share_call",
    "partitions/state/shares",
    "partitions/state/slow_log",
    "partitions/state/unverified",
    "partitions/state/command",
    "partitions/state/hosted",
    "partitions/state/hosting",
    "partitions/state/threads",
    "partitions/state/waiting_pushes",
    "partitions/state/workers",
    "partitions/state/disk_writes",
    "partitions/state/directory",
    "partitions/state/directory_moves",
    "partitions/state/shared",
    "partitions/state/context",
    "partitions/state/mod",
    "partitions/write",
    "partitions/replicate",
    "partitions/metadata",
    "partitions/read",
    "partitions/share",
    "partitions/scrub",
    "partitions/upkeep",
    // The task that owns partitions.
    "partitions/worker",
    "partitions",
    // Requests from clients, before and after the worker.
    "partitions/requests",
    "coordinator",
    "services",
    "mirror_port",
    "backup_port",
];

fn sources() -> PathBuf {
    root().join("crates/server/broker/src")
}

/// The entry of [`ROOMS`] that a file or module path belongs to.
fn room(path: &str) -> Option<&'static str> {
    let is_in = |room: &&&str| path == **room || path.strip_prefix(**room).is_some_and(|rest| rest.starts_with('/'));
    ROOMS.iter().filter(is_in).max_by_key(|room| room.len()).copied()
}

/// The paths of its own crate that a source file names, without its tests.
fn named(text: &str) -> Vec<String> {
    let text = text.split("#[cfg(test)]\nmod").next().unwrap_or(text);
    let paths = text.split("crate::").skip(1);
    let words = paths.map(|path| {
        let end = path.find(|c: char| !(c.is_alphanumeric() || c == '_' || c == ':'));
        path[..end.unwrap_or(path.len())].replace("::", "/")
    });
    words.collect()
}

/// The folders that a source file uses although they come after its own.
fn downwards(own: &str, text: &str) -> Vec<String> {
    let place = |room: &str| ROOMS.iter().position(|known| *known == room);
    let used = named(text).into_iter().filter_map(|path| room(&path));
    let wrong = used.filter(|used| place(used) > place(own));
    wrong.map(|used| format!("{own} may not use {used}")).collect()
}

#[test]
fn the_brokers_folders_build_on_each_other() {
    let mut wrong = Vec::new();
    for path in tracked(".rs") {
        let Ok(inside) = path.strip_prefix(sources()) else {
            continue;
        };
        let is_test = inside.iter().any(|part| part.to_string_lossy().contains("test"));
        if inside == Path::new("lib.rs") || is_test {
            continue;
        }
        let name = inside.with_extension("").to_string_lossy().into_owned();
        match room(&name) {
            Some(own) => wrong.extend(downwards(own, &read(&path))),
            None => wrong.push(format!("{name} has no place in the list")),
        }
    }
    wrong.dedup();
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn an_arrow_downwards_is_found() {
    let text = "use crate::partitions::worker::Worker;\nuse crate::api::{self, Acks};\n";
    assert_eq!(
        downwards("partitions/read", text),
        ["partitions/read may not use partitions/worker"]
    );
    assert_eq!(downwards("services", text), [""; 0]);
    assert_eq!(room("partitions/start"), Some("partitions"));
}
