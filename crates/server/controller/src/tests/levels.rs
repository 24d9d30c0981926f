//! Raising the metadata level, and nodes that don't know it. The controllers are not brokers, so only their own
//! answers tell which levels they know.

use klamm_metadata::feature::METADATA_LEVEL;
use klamm_metadata_records::id_bytes;
use klamm_metadata_records::metadata::FeatureRange;
use klamm_metadata_records::requests::controller_reply::Reply;
use klamm_metadata_records::requests::controller_request::Request;
use klamm_metadata_records::requests::{ControllerFeatures, FeatureUpdate, UpdateFeaturesRequest, UpgradeType};
use klamm_proto::quorum::v1::JoinRequest;
use klamm_transport::Dialer;
use klamm_types::{ErrorCode, NodeId};

use super::harness::Cluster;
use crate::peers::client;

/// Asks for metadata level 2. Returns the error and its text.
fn raise(cluster: &Cluster) -> (ErrorCode, String) {
    let update = FeatureUpdate {
        name: METADATA_LEVEL.to_owned(),
        max_level: 2,
        upgrade_type: UpgradeType::Upgrade.into(),
    };
    // What a caller says about the controllers counts for nothing.
    let invented = ControllerFeatures {
        node: 77,
        silent: true,
        ..Default::default()
    };
    let reply = cluster.submit(Request::UpdateFeatures(UpdateFeaturesRequest {
        updates: vec![update],
        validate_only: false,
        controllers: vec![invented],
    }));
    let Some(Reply::UpdateFeatures(reply)) = reply.reply else {
        panic!("{reply:?}")
    };
    let code = ErrorCode::from_code(reply.error_code as i16).unwrap();
    (code, reply.error_message)
}

/// A follower may lag, so the check first registers `broker`, and waits until each live node has applied that entry.
fn assert_level(cluster: &Cluster, broker: i32, level: u32) {
    let index = cluster.write(broker);
    for id in cluster.alive() {
        cluster.wait_for_applied(id, index);
        assert_eq!(cluster.controller(id).image().metadata_level(), level, "node {id}");
    }
}

#[test]
fn a_level_is_raised_once_every_voter_answers_and_knows_it() {
    let mut cluster = Cluster::new(3);
    cluster.first_level = 1;
    cluster.old.insert(NodeId(3), 1);
    cluster.start_all();
    cluster.wait_for_leader();
    let (code, text) = raise(&cluster);
    assert_eq!(code, ErrorCode::FeatureUpdateFailed);
    assert!(text.contains("controller 3 does not support level 2"), "{text}");

    cluster.kill(NodeId(3));
    let (code, text) = raise(&cluster);
    assert_eq!(code, ErrorCode::FeatureUpdateFailed);
    assert!(text.contains("controller 3 is not responding"), "{text}");
    assert_level(&cluster, 9, 1);

    cluster.old.clear();
    cluster.start(NodeId(3), None);
    assert_eq!(raise(&cluster), (ErrorCode::None, String::new()));
    assert_level(&cluster, 10, 2);
}

#[test]
fn a_store_joins_only_with_a_program_that_knows_the_level() {
    let mut cluster = Cluster::new(1);
    cluster.first_level = 2;
    cluster.start_all();
    cluster.write(10);
    let join = |max_level: Option<u32>| {
        let range = |max_level| FeatureRange {
            name: METADATA_LEVEL.to_owned(),
            min_level: 1,
            max_level,
        };
        let request = JoinRequest {
            node_id: 9,
            store_id: id_bytes(&[9; 16]),
            address: "127.0.0.1:1".to_owned(),
            features: max_level.map(range).into_iter().collect(),
            ..Default::default()
        };
        let address = &cluster.addresses[&NodeId(1)];
        cluster.runtime.block_on(async {
            client(Dialer::default().lazy(NodeId(1), address).unwrap())
                .join(request)
                .await
        })
    };
    let refused = join(Some(1)).unwrap_err();
    assert_eq!(refused.code(), tonic::Code::Unimplemented);
    let text = "the cluster runs at level 2 of klamm.metadata.level, which node 9 does not support; upgrade that node";
    assert_eq!(refused.message(), text);
    // Programs that don't tell their levels know the second one.
    join(None).unwrap();
}
