//! ManageMirror: which checks precede a change, and what reaches the controller.

use std::future::{pending, ready};
use std::sync::Arc;

use futures_util::future::{BoxFuture, FutureExt};
use klamm_broker::backend::{BucketChoice, MirrorPreview, MirrorScope, MirrorStatus, Mirrors, RequestError, Takeover};
use klamm_metadata::feature::MIRROR_LEVEL;
use klamm_metadata::mirror::Link;
use klamm_metadata_records::metadata::MirrorLink;
use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_metadata_records::requests::alter_mirror_request::Change;
use klamm_metadata_records::requests::controller_reply::Reply;
use klamm_metadata_records::requests::controller_request::Request;
use klamm_types::ErrorCode;
use klamm_wire::metadata_request::MetadataRequestTopic;
use klamm_wire::{ManageMirrorRequest, MetadataRequest};

use crate::client::Front;
use crate::fake::Fake;
use crate::world::World;

const DRY_RUN: i8 = 5;
const CREATE: i8 = 6;
const ALTER: i8 = 7;

/// The config path selects the behaviour.
struct FakeMirrors;

impl Mirrors for FakeMirrors {
    fn check_config<'a>(&'a self, link: &'a Link, scope: MirrorScope) -> BoxFuture<'a, Result<(), RequestError>> {
        match (link.config_path.as_str(), scope) {
            ("only-here", MirrorScope::AllBrokers) => ready(Err(ErrorCode::InvalidConfig.into())).boxed(),
            _ => ready(Ok(())).boxed(),
        }
    }

    fn check_source<'a>(&'a self, link: &'a Link) -> BoxFuture<'a, Result<String, RequestError>> {
        match link.config_path.as_str() {
            "silent" => pending().boxed(),
            _ => ready(Ok("source-id".to_owned())).boxed(),
        }
    }

    fn generations_in<'a>(
        &'a self,
        _: &'a Link,
    ) -> BoxFuture<'a, Result<Vec<klamm_metadata::mirror::BucketOrigin>, RequestError>> {
        Box::pin(async { Err(ErrorCode::ResourceNotFound.into()) })
    }

    fn find_in_bucket(&self, link: Link, _: BucketChoice) -> BoxFuture<'_, Result<Link, RequestError>> {
        ready(Ok(link)).boxed()
    }

    fn check_takeover<'a>(&'a self, _: &'a str, _: BucketChoice) -> BoxFuture<'a, Result<Takeover, RequestError>> {
        ready(Ok(Takeover::default())).boxed()
    }

    fn dry_run<'a>(&'a self, _: &'a Link) -> BoxFuture<'a, Result<MirrorPreview, RequestError>> {
        ready(Ok(MirrorPreview::default())).boxed()
    }

    fn status<'a>(&'a self, _: &'a Link, _: MirrorScope) -> BoxFuture<'a, MirrorStatus> {
        ready(MirrorStatus::default()).boxed()
    }
}

fn world() -> World {
    let mut world = World::three();
    world.level(MIRROR_LEVEL);
    world.apply(Record::MirrorLink(MirrorLink {
        name: "old".into(),
        topic_pattern: "orders.*".into(),
        ..MirrorLink::default()
    }));
    world
}

#[tokio::test]
async fn a_mirror_is_created_only_after_all_checks() {
    let long = "x".repeat(4097);
    let mirrors: Arc<dyn Mirrors> = Arc::new(FakeMirrors);
    for (world, action, config_path, expected, created) in [
        (world(), CREATE, "", ErrorCode::None, Some("source-id")),
        (world(), DRY_RUN, "", ErrorCode::None, None),
        (world(), CREATE, "only-here", ErrorCode::InvalidConfig, None),
        (world(), CREATE, "silent", ErrorCode::RequestTimedOut, None),
        (world(), CREATE, long.as_str(), ErrorCode::InvalidRequest, None),
        (world(), 99, "", ErrorCode::InvalidRequest, None),
        (World::three(), CREATE, "", ErrorCode::UnsupportedVersion, None),
    ] {
        let front = Front::start(Fake::new(world)).await;
        front.fake.mirrors.fill(&mirrors);
        front
            .fake
            .with(|state| state.replies.resize(2, Ok(Reply::AlterMirror(Default::default()))));
        let asked = ManageMirrorRequest {
            action,
            name: "old",
            config_path,
            timeout_ms: 20,
            ..Default::default()
        };
        let answer = front.call(&asked, 0).await;
        assert_eq!(answer.read::<ManageMirrorRequest<'_>>().error_code, expected.code());
        let source = match front.fake.with(|state| state.submitted.pop()) {
            Some((Request::AlterMirror(request), _)) if !request.validate_only => match request.change {
                Some(Change::Create(link)) => Some(link.source_cluster_id),
                other => panic!("{other:?}"),
            },
            _ => None,
        };
        assert_eq!(source.as_deref(), created);
    }
}

#[tokio::test]
async fn an_exclusion_is_never_ignored() {
    let front = Front::start(Fake::new(world())).await;
    for (action, rate, expected) in [
        (CREATE, -1, ErrorCode::UnsupportedVersion),
        (ALTER, -1, ErrorCode::UnsupportedVersion),
        (ALTER, 5, ErrorCode::InvalidRequest),
    ] {
        let asked = ManageMirrorRequest {
            action,
            name: "old",
            rate,
            topics: None,
            excluded_topics: Some("orders-test"),
            ..Default::default()
        };
        let answer = front.call(&asked, 1).await;
        assert_eq!(answer.read::<ManageMirrorRequest<'_>>().error_code, expected.code());
    }
    assert!(front.fake.with(|state| state.submitted.is_empty()));
}

#[tokio::test]
async fn a_topic_that_a_mirror_would_copy_is_not_created_automatically() {
    let front = Front::start(Fake::new(world())).await;
    let topics = ["orders-eu", "other"].map(|name| MetadataRequestTopic {
        name: Some(name),
        ..Default::default()
    });
    let asked = MetadataRequest {
        topics: Some(topics.into()),
        allow_auto_topic_creation: true,
        ..Default::default()
    };
    front.call(&asked, 12).await;
    let Some((Request::CreateTopics(request), _)) = front.fake.with(|state| state.submitted.pop()) else {
        panic!("no topic was created");
    };
    assert_eq!(
        Vec::from_iter(request.topics.iter().map(|topic| topic.name.as_str())),
        ["other"]
    );
}
