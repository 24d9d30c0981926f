//! Clients that run inside nodes: they have the rights of whoever asks, and find brokers by their ids.

use std::sync::Arc;

use bytes::Bytes;
use klamm_broker::access::{AccessMode, AccessSettings};
use klamm_broker::grpc::kafka::{KafkaServer, Requester};
use klamm_metadata::access::{Operation, Permission, ResourceType};
use klamm_metadata::feature::SECURITY_LEVEL;
use klamm_metadata_records::metadata::AccessRule;
use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_security::Principal;
use klamm_wire::metadata_response::MetadataResponse;
use klamm_wire::{Decode, MetadataRequest, Reader, Request, encode_request, read_response_header};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::client::Front;
use crate::fake::Fake;
use crate::world::{Part, World};

const VERSION: i16 = 12;

/// The addresses of the brokers, and the topics that are shown.
async fn seen(server: Arc<dyn KafkaServer>, requester: Requester) -> (Vec<String>, Vec<String>) {
    let (mut near, far) = tokio::io::duplex(1 << 16);
    tokio::spawn(server.serve(Box::new(far), requester));
    let all = MetadataRequest {
        topics: None,
        ..Default::default()
    };
    let request = encode_request(&all, VERSION, 1, None).unwrap();
    near.write_all(&request.into_bytes()).await.unwrap();
    let length = near.read_i32().await.unwrap();
    let mut bytes = vec![0; usize::try_from(length).unwrap()];
    near.read_exact(&mut bytes).await.unwrap();
    let bytes = Bytes::from(bytes);
    let mut reader = Reader::new(&bytes);
    read_response_header(&mut reader, MetadataRequest::KEY, VERSION).unwrap();
    let answer = MetadataResponse::decode(&mut reader, VERSION).unwrap();
    let brokers = answer.brokers.iter();
    let brokers = brokers.map(|broker| format!("{}:{}", broker.host, broker.port));
    let topics = answer.topics.iter().filter_map(|topic| topic.name);
    (brokers.collect(), topics.map(str::to_owned).collect())
}

#[tokio::test]
async fn clients_inside_nodes_see_what_the_requester_may() {
    let mut world = World::three();
    world.level(SECURITY_LEVEL);
    world.broker(4, false, "another listener");
    world.topic("hidden", 1, &[Part::of(&[1])]);
    world.topic("shown", 2, &[Part::of(&[4])]);
    let allow = world.rule(Permission::Allow, Operation::Describe, (ResourceType::Topic, "shown"));
    world.apply(Record::AccessRule(AccessRule {
        principal: "User:denied".to_owned(),
        permission: Permission::Deny.code().into(),
        ..allow
    }));
    let access = AccessSettings {
        mode: AccessMode::On,
        super_users: vec![Principal::user("root")],
        everyone_if_no_rule: false,
    };
    let front = Front::start_with(Fake::new(world), |settings| settings.access = access).await;
    let user = |name: &str| Requester::User {
        principal: Principal::user(name),
        address: [10, 0, 0, 7].into(),
    };
    let aliased = |name: &str, alias: &str| Requester::User {
        principal: Principal::user(name).with_alias(alias),
        address: [10, 0, 0, 7].into(),
    };
    for (requester, topics) in [
        (Requester::Node, &["hidden", "shown"][..]),
        (user("root"), &["hidden", "shown"]),
        (user("ANONYMOUS"), &["shown"]),
        (aliased("other", "root"), &["hidden", "shown"]),
        (aliased("other", "ANONYMOUS"), &["shown"]),
        // A denial under either name beats a permission under the other.
        (aliased("ANONYMOUS", "denied"), &[]),
        (aliased("denied", "ANONYMOUS"), &[]),
    ] {
        let (brokers, shown) = seen(front.server.inside(), requester).await;
        assert_eq!(brokers, ["node-1:9190", "node-2:9190", "node-3:9190", "node-4:9190"]);
        assert_eq!(shown, topics);
    }
    front.server.stop().await;
    let (mut near, far) = tokio::io::duplex(1);
    front.server.inside().serve(Box::new(far), Requester::Node).await;
    assert_eq!(near.read(&mut [0]).await.unwrap(), 0, "it has stopped");
}
