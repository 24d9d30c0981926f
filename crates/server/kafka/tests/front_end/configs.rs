//! DescribeConfigs: effective values, their sources and their documentation. AlterConfigs and IncrementalAlterConfigs:
//! what reaches the controller, and what comes back.

use klamm_metadata_records::requests::{self, controller_reply as reply, controller_request as request};
use klamm_wire::alter_configs_request as replace;
use klamm_wire::describe_configs_request::DescribeConfigsResource;
use klamm_wire::describe_configs_response::{DescribeConfigsResourceResult, DescribeConfigsSynonym};
use klamm_wire::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use klamm_wire::incremental_alter_configs_response::AlterConfigsResourceResponse;
use klamm_wire::{AlterConfigsRequest, DescribeConfigsRequest, IncrementalAlterConfigsRequest};

use crate::client::{Front, Reply};
use crate::fake::Fake;
use crate::topic_changes::{front, not_controller};
use crate::world::{Part, World};

async fn configured() -> Front {
    let mut world = World::three();
    world.topic("t", 1, &[Part::of(&[1])]);
    world.set("t", "max.message.bytes", "2000");
    world.set("", "min.insync.replicas", "1");
    world.set("", "message.max.bytes", "3000");
    Front::start(Fake::new(world)).await
}

fn asked<'a>(kind: i8, name: &'a str, keys: Option<&[&'a str]>) -> DescribeConfigsRequest<'a> {
    let resource = DescribeConfigsResource {
        resource_type: kind,
        resource_name: name,
        configuration_keys: keys.map(<[&str]>::to_vec),
    };
    DescribeConfigsRequest {
        resources: vec![resource],
        include_synonyms: true,
        ..Default::default()
    }
}

fn synonym<'a>(name: &'a str, value: &'a str, source: i8) -> DescribeConfigsSynonym<'a> {
    DescribeConfigsSynonym {
        name,
        value: Some(value),
        source,
    }
}

/// (name, value, source, read only)
fn values(reply: &Reply) -> Vec<(String, String, i8, bool)> {
    let response = reply.read::<DescribeConfigsRequest<'_>>();
    let entries = response.results[0].configs.iter();
    let own = |text: &str| text.to_owned();
    entries
        .map(|one| (own(one.name), own(one.value.unwrap()), one.config_source, one.read_only))
        .collect()
}

#[tokio::test]
async fn a_topic_shows_everything_in_effect() {
    let front = configured().await;
    let reply = front.call(&asked(2, "t", None), 4).await;
    let response = reply.read::<DescribeConfigsRequest<'_>>();
    let result = &response.results[0];
    assert_eq!(
        (result.error_code, result.error_message, result.resource_name),
        (0, Some(""), "t")
    );
    let names: Vec<&str> = result.configs.iter().map(|entry| entry.name).collect();
    for expected in [
        "cleanup.policy",
        "compression.type",
        "klamm.durability",
        "retention.ms",
        "segment.bytes",
    ] {
        assert!(names.contains(&expected), "{expected}");
    }
    assert!(
        result
            .configs
            .iter()
            .all(|entry| !entry.read_only && !entry.is_sensitive && entry.documentation.is_none())
    );
}

#[tokio::test]
async fn sources_synonyms_types_and_documentation() {
    let front = configured().await;
    let keys = [
        "max.message.bytes",
        "min.insync.replicas",
        "retention.ms",
        "no.such.key",
    ];
    for version in 1..=4 {
        let mut request = asked(2, "t", Some(&keys));
        request.include_documentation = version >= 3;
        let reply = front.call(&request, version).await;
        let response = reply.read::<DescribeConfigsRequest<'_>>();
        let number = |kind| if version >= 3 { kind } else { 0 };
        let doc = |index: usize| response.results[0].configs[index].documentation;
        let entry = |index, name, value, config_source, kind, synonyms| DescribeConfigsResourceResult {
            name,
            value: Some(value),
            read_only: false,
            config_source,
            is_sensitive: false,
            synonyms,
            config_type: number(kind),
            documentation: doc(index),
        };
        let of_message = vec![
            synonym("max.message.bytes", "2000", 1),
            synonym("message.max.bytes", "3000", 3),
            synonym("message.max.bytes", "1048588", 5),
        ];
        let of_isr = vec![
            synonym("min.insync.replicas", "1", 3),
            synonym("min.insync.replicas", "2", 5),
        ];
        let expected = [
            entry(0, "max.message.bytes", "2000", 1, 3, of_message),
            entry(1, "min.insync.replicas", "1", 3, 3, of_isr),
            // A setting at its default has no synonyms, as in Kafka.
            entry(2, "retention.ms", "604800000", 5, 5, vec![]),
        ];
        assert_eq!(response.results[0].configs, expected, "version {version}");
        assert_eq!(doc(0).is_some_and(|text| text.contains("record batch")), version >= 3);
    }
    let mut plain = asked(2, "t", Some(&["max.message.bytes"]));
    plain.include_synonyms = false;
    let reply = front.call(&plain, 4).await;
    assert!(
        reply.read::<DescribeConfigsRequest<'_>>().results[0].configs[0]
            .synonyms
            .is_empty()
    );
    // An empty list of keys also returns all settings.
    let reply = front.call(&asked(2, "t", Some(&[])), 4).await;
    assert!(values(&reply).len() > 30);
}

#[tokio::test]
async fn the_clusters_defaults() {
    let front = configured().await;
    let own = |text: &str| text.to_owned();
    let reply = front.call(&asked(4, "", None), 4).await;
    let expected = [
        (own("message.max.bytes"), own("3000"), 3, false),
        (own("min.insync.replicas"), own("1"), 3, false),
    ];
    assert_eq!(values(&reply), expected);
}

#[tokio::test]
async fn this_brokers_settings() {
    let front = configured().await;
    let own = |text: &str| text.to_owned();
    let keys = [
        "node.id",
        "background.threads",
        "message.max.bytes",
        "num.partitions",
        "num.io.threads",
    ];
    let reply = front.call(&asked(4, "1", Some(&keys)), 4).await;
    let expected = [
        (own("message.max.bytes"), own("3000"), 3, false),
        (own("num.partitions"), own("1"), 5, false),
        (own("node.id"), own("1"), 4, true),
        (own("background.threads"), own("0"), 5, false),
        (own("num.io.threads"), own("8"), 5, false),
    ];
    assert_eq!(values(&reply), expected);
    let reply = front.call(&asked(4, "1", Some(&["node.id"])), 4).await;
    let response = reply.read::<DescribeConfigsRequest<'_>>();
    assert_eq!(
        response.results[0].configs[0].synonyms,
        [synonym("node.id", "1", 4), synonym("node.id", "0", 5)]
    );
}

#[tokio::test]
async fn groups_loggers_and_client_metrics() {
    let mut world = World::three();
    world.set("", "group/consumer.session.timeout.ms/g", "50000");
    let front = Front::start(Fake::new(world)).await;
    let own = |text: &str| text.to_owned();
    let reply = front.call(&asked(32, "g", None), 4).await;
    let expected = [
        (own("consumer.assignment.interval.ms"), own("0"), 5, false),
        (own("consumer.assignor.offload.enable"), own("true"), 5, false),
        (own("consumer.heartbeat.interval.ms"), own("5000"), 5, false),
        (own("consumer.session.timeout.ms"), own("50000"), 8, false),
    ];
    assert_eq!(values(&reply)[..4], expected);
    assert!(values(&reply).contains(&(own("share.auto.offset.reset"), own("latest"), 5, false)));
    let response = reply.read::<DescribeConfigsRequest<'_>>();
    assert_eq!(
        response.results[0].configs[3].synonyms,
        [
            synonym("consumer.session.timeout.ms", "50000", 8),
            synonym("group.consumer.session.timeout.ms", "45000", 5)
        ]
    );
    // The cluster's settings do not include those of groups.
    assert!(values(&front.call(&asked(4, "", None), 4).await).is_empty());
    let reply = front.call(&asked(8, "1", None), 4).await;
    assert_eq!(values(&reply)[0], (own("root"), own("WARN"), 6, false));
    let reply = front.call(&asked(16, "m", None), 4).await;
    assert_eq!(reply.read::<DescribeConfigsRequest<'_>>().results[0].error_code, 0);
    assert!(values(&reply).is_empty());
}

#[tokio::test]
async fn what_cannot_be_described() {
    let front = configured().await;
    for (kind, name, code, text) in [
        (2, "nope", 3, Some("")),
        (2, "", 17, None),
        (2, "a b", 17, None),
        (4, "2", 42, None),
        (4, "x", 42, None),
        (8, "2", 42, None),
        (16, "", 42, None),
        (32, "", 42, None),
        (0, "", 42, None),
    ] {
        let reply = front.call(&asked(kind, name, None), 4).await;
        let response = reply.read::<DescribeConfigsRequest<'_>>();
        let result = &response.results[0];
        assert_eq!(
            (result.error_code, result.resource_type, result.configs.len()),
            (code, kind, 0),
            "{kind} {name:?}"
        );
        match text {
            Some(text) => assert_eq!(result.error_message, Some(text)),
            None => assert!(result.error_message.is_some_and(|text| !text.is_empty())),
        }
    }
}

fn settings_asked() -> IncrementalAlterConfigsRequest<'static> {
    let config = |name, config_operation, value| AlterableConfig {
        name,
        config_operation,
        value,
    };
    let resource = |resource_type, resource_name, configs| AlterConfigsResource {
        resource_type,
        resource_name,
        configs,
    };
    let of_topic = vec![config("retention.ms", 0, Some("5")), config("segment.ms", 1, None)];
    let resources = vec![
        resource(2, "t", of_topic),
        resource(4, "", vec![config("x", 0, Some("y"))]),
    ];
    IncrementalAlterConfigsRequest {
        resources,
        validate_only: true,
    }
}

fn settings_answered() -> requests::IncrementalAlterConfigsReply {
    let result = |kind, name: &str, error_code, text: &str| requests::AlterConfigsResourceResult {
        resource_type: kind,
        resource_name: name.into(),
        error_code,
        error_message: text.into(),
    };
    let resources = vec![result(2, "t", 0, ""), result(4, "", 40, "no such setting")];
    requests::IncrementalAlterConfigsReply { resources }
}

#[tokio::test]
async fn settings_are_altered() {
    for version in [0, 1] {
        let answered = Ok(reply::Reply::IncrementalAlterConfigs(settings_answered()));
        let front = front(vec![answered, Err(not_controller())]).await;
        let answer = front.call(&settings_asked(), version).await;
        let response = |resource_type, resource_name, error_code, error_message| AlterConfigsResourceResponse {
            error_code,
            error_message,
            resource_type,
            resource_name,
        };
        let expected = [response(2, "t", 0, None), response(4, "", 40, Some("no such setting"))];
        assert_eq!(answer.read::<IncrementalAlterConfigsRequest<'_>>().responses, expected);
        let answer = front.call(&settings_asked(), version).await;
        let response = answer.read::<IncrementalAlterConfigsRequest<'_>>();
        assert!(response.responses.iter().all(|one| one.error_code == 7), "{response:?}");
    }
}

/// One setting in a request to the controller.
fn decided(name: &str, operation: i32, value: Option<&str>) -> requests::AlterableConfig {
    requests::AlterableConfig {
        name: name.into(),
        operation,
        value: value.map(Into::into),
    }
}

fn decided_of(
    resource_type: i32,
    name: &str,
    configs: Vec<requests::AlterableConfig>,
) -> requests::AlterConfigsResource {
    requests::AlterConfigsResource {
        resource_type,
        resource_name: name.into(),
        configs,
    }
}

#[tokio::test]
async fn settings_go_to_the_controller_whole() {
    let front = front(vec![Ok(reply::Reply::IncrementalAlterConfigs(settings_answered()))]).await;
    front.call(&settings_asked(), 1).await;
    let of_topic = vec![decided("retention.ms", 0, Some("5")), decided("segment.ms", 1, None)];
    let resources = vec![
        decided_of(2, "t", of_topic),
        decided_of(4, "", vec![decided("x", 0, Some("y"))]),
    ];
    let expected = requests::IncrementalAlterConfigsRequest {
        resources,
        validate_only: true,
        replace: false,
    };
    assert_eq!(front.submitted().0, request::Request::IncrementalAlterConfigs(expected));
}

/// AlterConfigs: `t` keeps one setting, and the cluster none.
fn replacement() -> AlterConfigsRequest<'static> {
    let config = replace::AlterableConfig {
        name: "segment.ms",
        value: Some("5"),
    };
    let resource = |resource_type, resource_name, configs| replace::AlterConfigsResource {
        resource_type,
        resource_name,
        configs,
    };
    AlterConfigsRequest {
        resources: vec![resource(2, "t", vec![config]), resource(4, "", vec![])],
        validate_only: true,
    }
}

#[tokio::test]
async fn alter_configs_replaces_what_was_set() {
    for version in 0..=2 {
        let mut world = World::three();
        world.topic("t", 1, &[Part::of(&[1])]);
        world.set("t", "retention.ms", "7");
        world.set("t", "segment.ms", "8");
        world.set("", "num.partitions", "9");
        world.set("", "klamm.recovery.hold", "true");
        let fake = Fake::new(world);
        let answered = reply::Reply::IncrementalAlterConfigs(settings_answered());
        fake.with(|state| state.replies.push_back(Ok(answered)));
        let front = Front::start(fake).await;
        let answer = front.call(&replacement(), version).await;
        let response = answer.read::<AlterConfigsRequest<'_>>();
        let outcomes = response.responses.iter();
        let outcomes: Vec<_> = outcomes
            .map(|one| (one.resource_type, one.resource_name, one.error_code, one.error_message))
            .collect();
        assert_eq!(outcomes, [(2, "t", 0, None), (4, "", 40, Some("no such setting"))]);
        let of_topic = vec![decided("segment.ms", 0, Some("5")), decided("retention.ms", 1, None)];
        let of_cluster = vec![decided("num.partitions", 1, None)];
        let expected = requests::IncrementalAlterConfigsRequest {
            resources: vec![decided_of(2, "t", of_topic), decided_of(4, "", of_cluster)],
            validate_only: true,
            replace: true,
        };
        assert_eq!(front.submitted().0, request::Request::IncrementalAlterConfigs(expected));
    }
}

#[tokio::test]
async fn what_no_controller_needs_to_decide() {
    const SET: i8 = 0;
    const DELETE: i8 = 1;
    let front = front(vec![]).await;
    for (kind, name, operation, setting, code, text) in [
        (4, "", SET, "node.id", 42, "node.id is read only at startup"),
        (4, "", SET, "node_id", 42, "node.id is read only at startup"),
        (4, "1", SET, "node.id", 42, "configs dynamically: [node.id]"),
        (4, "1", SET, "listener.name.a.ssl.client.auth", 42, "only at startup"),
        (4, "2", SET, "no.such", 42, "cannot be set for a single broker"),
        (4, "2", SET, "cordoned.log.dirs", 42, "must be *"),
        (4, "1", SET, "log.retention.ms", 42, "is the same for all brokers"),
        (
            4,
            "1",
            SET,
            "leader.replication.throttled.rate",
            42,
            "klamm cluster upgrade",
        ),
        (4, "1", SET, "background.thread", 40, "did you mean background.threads?"),
        (4, "1", DELETE, "leader.replication.throttled.rate", 0, ""),
        (8, "1", SET, "root", 40, "a log level must be one of"),
        (8, "1", SET, "kafka.server", 40, "unknown logger"),
        (8, "1", DELETE, "root", 0, ""),
        (8, "2", SET, "root", 42, "this is broker 1"),
        (16, "m", SET, "interval.ms", 42, "do not collect client metrics"),
        (16, "m", DELETE, "interval.ms", 0, ""),
    ] {
        let config = AlterableConfig {
            name: setting,
            config_operation: operation,
            value: (operation == SET).then_some("5"),
        };
        let resource = AlterConfigsResource {
            resource_type: kind,
            resource_name: name,
            configs: vec![config],
        };
        let request = IncrementalAlterConfigsRequest {
            resources: vec![resource],
            validate_only: false,
        };
        let answer = front.call(&request, 1).await;
        let response = &answer.read::<IncrementalAlterConfigsRequest<'_>>().responses[0];
        assert_eq!(response.error_code, code, "{kind} {name} {setting}: {response:?}");
        assert!(
            response.error_message.unwrap_or_default().contains(text),
            "{response:?}"
        );
    }
    assert!(front.fake.with(|state| state.submitted.is_empty()));
}

#[tokio::test]
async fn a_resource_named_twice_is_changed_by_neither() {
    let mut answered = settings_answered();
    answered.resources.truncate(1);
    let front = front(vec![Ok(reply::Reply::IncrementalAlterConfigs(answered))]).await;
    let mut request = settings_asked();
    let twice = request.resources[1].clone();
    request.resources.insert(0, twice);
    let answer = front.call(&request, 1).await;
    let response = answer.read::<IncrementalAlterConfigsRequest<'_>>();
    let codes = response.responses.iter().map(|one| (one.resource_type, one.error_code));
    assert_eq!(codes.collect::<Vec<_>>(), [(4, 42), (2, 0), (4, 42)]);
    let submitted = front.submitted().0;
    let request::Request::IncrementalAlterConfigs(submitted) = submitted else {
        panic!("{submitted:?}");
    };
    let names = submitted.resources.iter().map(|one| one.resource_name.as_str());
    assert_eq!(names.collect::<Vec<_>>(), ["t"]);
}
