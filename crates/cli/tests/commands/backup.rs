//! `klamm quorum backup` and `recover --from`: a backup is complete, and damaged backups and those of another cluster
//! are refused. The runbook's test checks that a quorum built from a backup works.

use klamm_faults::{Member, Roles};

use crate::support::{fleet, klamm, klamm_in};

#[tokio::test]
async fn a_backup_is_whole_or_refused() {
    let (mut nodes, folder) = fleet(vec![Member::new(1, Roles::Both)]);
    nodes.start_all().await.unwrap();
    let path = |name: &str| folder.path().join(name).display().to_string();
    let http = nodes.http(1).unwrap();
    klamm(&["--bootstrap", &nodes.bootstrap(), "topic", "create", "orders"]).good();

    let live = path("live");
    let take = ["--output", "json", "quorum", "backup", "--http", &http, "--to", "live"];
    let told = klamm_in(folder.path(), &take).json();
    assert_eq!((&told["brokers"], &told["topics"]), (&1.into(), &1.into()), "{told}");
    let again = klamm_in(folder.path(), &take);
    assert_eq!(again.code, 2, "{again:?}");
    assert!(again.stderr.contains("already exists"), "{again:?}");
    let checked = klamm_in(
        folder.path(),
        &["--output", "json", "quorum", "backup", "--check", "live"],
    );
    assert_eq!(checked.json(), told);

    let torn = path("torn");
    let whole = std::fs::read(&live).unwrap();
    std::fs::write(&torn, &whole[..whole.len() - 1]).unwrap();
    let refused = klamm(&["quorum", "backup", "--check", &torn]);
    assert_eq!(refused.code, 1, "{refused:?}");
    assert!(refused.stderr.contains("is not a metadata backup"), "{refused:?}");

    let data = nodes.data(1).display().to_string();
    let stopped = path("stopped");
    let offline = [
        "--output",
        "json",
        "quorum",
        "backup",
        "--data-dir",
        &data,
        "--to",
        &stopped,
    ];
    assert!(klamm(&offline).stderr.contains("in use"), "the node runs");
    nodes.kill(&[1]).await.unwrap();
    let offline = klamm(&offline).json();
    assert_eq!(offline["cluster_id"], told["cluster_id"]);
    assert!(
        offline["last_entry"].as_u64() >= told["last_entry"].as_u64(),
        "{offline} {told}"
    );

    let unreachable = klamm(&["quorum", "backup", "--http", &http, "--to", &path("none")]);
    assert_eq!(unreachable.code, 3, "{unreachable:?}");
}

#[tokio::test]
async fn a_backup_of_another_cluster_is_refused() {
    let (mut nodes, folder) = fleet(vec![Member::new(1, Roles::Both)]);
    nodes.start_all().await.unwrap();
    let backup = folder.path().join("backup").display().to_string();
    klamm(&["quorum", "backup", "--http", &nodes.http(1).unwrap(), "--to", &backup]).good();

    let other = folder.path().join("other").display().to_string();
    klamm(&["format", "--data-dir", &other, "--node", "1"]).good();
    let recover = [
        "quorum",
        "recover",
        "--from",
        &backup,
        "--node",
        "1",
        "--address",
        "127.0.0.1:1",
    ];
    let refused = klamm(&[&recover[..], &["--data-dir", &other]].concat());
    assert_eq!(refused.code, 4, "{refused:?}");
    assert!(refused.stderr.contains("belongs to cluster"), "{refused:?}");

    let data = nodes.data(1).display().to_string();
    let mistaken = recover.map(|word| if word == "1" { "2" } else { word });
    let predicted = klamm(&[&mistaken[..], &["--data-dir", &data, "--dry-run"]].concat());
    assert_eq!(predicted.code, 1, "{predicted:?}");
    assert!(predicted.stderr.contains("belongs to node 1"), "{predicted:?}");

    // The store of a running node is not touched.
    let held = klamm(&[&recover[..], &["--data-dir", &data]].concat());
    assert_eq!(held.code, 1, "{held:?}");
    assert!(held.stderr.contains("in use by another process"), "{held:?}");
}
