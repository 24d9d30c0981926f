//! `klamm cluster upgrade` against a cluster that was founded at a lower metadata level.

use std::sync::{Arc, OnceLock};

use klamm_http::Served;
use klamm_metadata::feature::METADATA_LEVEL_MAX as MAX;
use klamm_testkit::Cluster;
use serde_json::json;
use tokio::net::TcpListener;
use tokio::runtime::Handle;

use crate::support::klamm;

/// Serves the HTTP port of the cluster's first node. Returns its address.
async fn http(cluster: &Cluster) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let node = Arc::new(OnceLock::from(cluster.node().clone()));
    let served = Served {
        node,
        ..Served::default()
    };
    tokio::spawn(klamm_http::serve(listener, served, Handle::current()));
    address
}

#[test]
fn a_cluster_is_raised_to_what_all_nodes_know() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let cluster = runtime.block_on(Cluster::at_level(1)).unwrap();
    let http = runtime.block_on(http(&cluster));
    let upgrade = |more: &[&str]| {
        let place = [
            "--bootstrap",
            cluster.bootstrap(),
            "cluster",
            "upgrade",
            "--http",
            &http,
        ];
        klamm(&[&place, more].concat())
    };
    let version = env!("CARGO_PKG_VERSION");
    let row = format!("1     broker,controller  {version}    1 to {MAX}\n");
    let step = format!("raised from metadata level 1 to {MAX}");
    let shown = upgrade(&["--dry-run"]).good();
    assert!(
        shown.contains(&row) && shown.contains(&format!("would be {step}")),
        "{shown}"
    );
    let too_old = format!("node 1 supports metadata levels up to {MAX}");
    let refused = upgrade(&["--to", &(MAX + 1).to_string()]);
    assert!(refused.code == 4 && refused.stderr.contains(&too_old), "{refused:?}");
    assert!(refused.stdout.contains(&row), "{refused:?}");

    let raised = upgrade(&[]).good();
    assert!(raised.contains(&format!("was {step}")), "{raised}");
    let node = json!({
        "node": 1, "broker": true, "controller": true, "answers": true, "version": version, "levels": [1, MAX],
    });
    let expected = json!({"level": MAX, "level_before": MAX, "level_possible": MAX, "nodes": [node]});
    assert_eq!(upgrade(&["--output", "json"]).json(), expected);
    let back = upgrade(&["--to", "1"]);
    assert!(
        back.code == 4 && back.stderr.contains("cannot be downgraded to 1"),
        "{back:?}"
    );
    let nobody = klamm(&["cluster", "upgrade", "--http", "127.0.0.1:1"]);
    assert!(
        nobody.code == 3 && nobody.stderr.contains("--http HOST:PORT"),
        "{nobody:?}"
    );
    runtime.block_on(cluster.stop());
}
