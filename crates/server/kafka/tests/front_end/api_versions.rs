//! ApiVersions: readable by a client of any age.

use klamm_kafka::advertised;
use klamm_metadata::feature::{METADATA_LEVEL, METADATA_LEVEL_MAX};
use klamm_wire::ApiVersionsRequest;
use klamm_wire::api_versions_response::{ApiVersion, ApiVersionsResponse, FinalizedFeatureKey, SupportedFeatureKey};

use crate::client::Front;
use crate::fake::Fake;
use crate::world::World;

fn asked() -> ApiVersionsRequest<'static> {
    ApiVersionsRequest {
        client_software_name: "tests",
        client_software_version: "1.0",
        ..Default::default()
    }
}

fn supported(name: &'static str, min_version: i16, max_version: i16) -> SupportedFeatureKey<'static> {
    SupportedFeatureKey {
        name,
        min_version,
        max_version,
    }
}

fn finalized(name: &'static str, level: i16) -> FinalizedFeatureKey<'static> {
    FinalizedFeatureKey {
        name,
        max_version_level: level,
        min_version_level: level,
    }
}

#[tokio::test]
async fn every_version_lists_what_is_served() {
    let front = Front::start(Fake::new(World::three())).await;
    let api_keys: Vec<_> = advertised::table()
        .filter(|row| {
            !matches!(
                row.key,
                klamm_wire::ApiKey::ManagePlan
                    | klamm_wire::ApiKey::ManageMirror
                    | klamm_wire::ApiKey::UndoOffsetReset
                    | klamm_wire::ApiKey::ManageBackups
                    | klamm_wire::ApiKey::ManageScrub
                    | klamm_wire::ApiKey::ManageDeletedTopics
            )
        })
        .map(|row| ApiVersion {
            api_key: row.key.code(),
            min_version: row.listed.min,
            max_version: row.listed.max,
        })
        .collect();
    for version in 0..=5 {
        let mut expected = ApiVersionsResponse {
            api_keys: api_keys.clone(),
            ..Default::default()
        };
        if version >= 3 {
            // Three entries were applied.
            expected.finalized_features_epoch = 3;
            expected.finalized_features = vec![
                finalized("eligible.leader.replicas.version", 1),
                finalized("kraft.version", 1),
                finalized("metadata.version", 33),
            ];
            expected.supported_features = vec![
                supported("metadata.version", 7, 33),
                supported(METADATA_LEVEL, 1, METADATA_LEVEL_MAX as i16),
            ];
        }
        if version >= 4 {
            expected
                .supported_features
                .insert(0, supported("eligible.leader.replicas.version", 0, 1));
            expected.supported_features.insert(1, supported("kraft.version", 0, 1));
            expected.supported_features.splice(
                3..3,
                [
                    supported("share.version", 0, 2),
                    supported("streams.version", 0, 1),
                    supported("transaction.version", 0, 2),
                ],
            );
        }
        let reply = front.call(&asked(), version).await;
        assert_eq!(reply.read::<ApiVersionsRequest<'_>>(), expected, "version {version}");
    }
}

/// Header version 0 and the body of version 0, error 35, and only the key of ApiVersions itself.
#[tokio::test]
async fn an_unknown_version_is_answered_in_version_0() {
    let front = Front::start(Fake::new(World::three())).await;
    for version in [6i16, 99, i16::MAX, -1] {
        let mut client = front.client().await;
        let mut frame = vec![0, 0, 0, 16, 0, 18];
        frame.extend_from_slice(&version.to_be_bytes());
        // A later version may have unknown fields after the client id.
        frame.extend_from_slice(&[0, 0, 0, 7, 0, 1, b'x', 0xff, 0xff, 0xff, 0xff, 0xff]);
        client.send_bytes(&frame).await;
        let reply = client.receive(0).await.unwrap();
        let expected = [0, 0, 0, 7, 0, 0x23, 0, 0, 0, 1, 0, 0x12, 0, 0, 0, 5];
        assert_eq!(reply.bytes[..], expected, "version {version}");
        // The connection stays open for the client's next attempt.
        client.call(&asked(), 3).await;
    }
}

#[tokio::test]
async fn a_client_must_name_its_software_properly() {
    let front = Front::start(Fake::new(World::three())).await;
    for (name, version) in [("", "1"), ("a", ""), ("-a", "1"), ("a b", "1"), ("a", "1.")] {
        let asked = ApiVersionsRequest {
            client_software_name: name,
            client_software_version: version,
            ..Default::default()
        };
        let reply = front.call(&asked, 3).await;
        let expected = ApiVersionsResponse {
            error_code: 42,
            ..Default::default()
        };
        assert_eq!(reply.read::<ApiVersionsRequest<'_>>(), expected, "{name:?} {version:?}");
    }
}

#[tokio::test]
async fn a_client_that_expects_another_node_must_bootstrap_again() {
    let front = Front::start(Fake::new(World::three())).await;
    let own = klamm_types::ClusterId::from_u128(crate::fake::CLUSTER).to_string();
    let own = Some(own.as_str());
    for (cluster_id, node_id, code) in [
        (own, 1, 0),
        (own, 2, 129),
        (Some("other"), 1, 129),
        (own, -1, 42),
        (None, 1, 42),
    ] {
        let reply = front
            .call(
                &ApiVersionsRequest {
                    cluster_id,
                    node_id,
                    ..asked()
                },
                5,
            )
            .await;
        let reply = reply.read::<ApiVersionsRequest<'_>>();
        assert_eq!(
            (reply.error_code, reply.api_keys.is_empty()),
            (code, code != 0),
            "{cluster_id:?} {node_id}"
        );
    }
}
