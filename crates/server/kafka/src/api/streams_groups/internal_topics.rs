//! Creates the missing changelog and repartition topics of a streams group, in the background.
//!
//! The member whose heartbeat asked for the topics counts as their creator: its permissions and its quota apply, and the
//! audit log names it. A failure does not fail the heartbeat, but appears in the group's status.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use klamm_broker::backend::RequestError;
use klamm_coordinator::streams::{InternalTopic, Status, StatusCode};
use klamm_metadata_records::requests::{CreatableTopic, CreateTopicsRequest, TopicSetting, controller_reply};
use klamm_types::ErrorCode;

use crate::api::controller::{self, Decided};
use crate::api::metadata::check_creation;
use crate::audit::Actor;
use crate::context::{Client, Shared};
use crate::quotas::DeferredCharge;
use crate::topics::code_number;

/// The next heartbeats ask for further topics.
const TOPICS_AT_A_TIME: usize = 1000;
const TIMEOUT: Duration = Duration::from_secs(10);
/// A status names this many causes, each with one of its topics.
const CAUSES_MAX: usize = 3;

/// Starts to create those of the topics that are due.
pub(super) fn create(client: &Client, group: &str, missing: &[InternalTopic]) {
    let (image, now) = (client.image(), client.shared.now());
    // The coordinator's metadata may be older than this image.
    let missing = missing.iter().filter(|one| image.topic_by_name(&one.name).is_none());
    let (mut due, mut refused) = (Vec::new(), Vec::new());
    let (access, charge) = (client.access(), DeferredCharge::admit(client));
    for topic in missing {
        match check_creation(&access, &topic.name) {
            Ok(()) => due.push(topic),
            Err(_) => refused.push(topic),
        }
    }
    let mut attempts = client.shared.streams_topics.lock();
    attempts.make_room();
    // As in Kafka, one forbidden topic holds back all: the application cannot run without it anyway.
    if !refused.is_empty() {
        let cause = format!("{} lacks the Create permission", client.principal());
        for topic in refused {
            if attempts.is_due(now, &topic.name) {
                attempts.refuse(now, &topic.name, &cause);
            }
        }
        return;
    }
    let mut begun = Vec::new();
    for topic in due {
        if begun.len() == TOPICS_AT_A_TIME || !attempts.is_due(now, &topic.name) {
            continue;
        }
        // An empty changelog would take the mirrored one's name, and the application would start without its state.
        if let Some(link) = image.mirror_claiming(&topic.name) {
            let cause = format!(
                "the mirror {} may copy it; wait, or create the topic yourself",
                link.name
            );
            attempts.refuse(now, &topic.name, &cause);
        } else if charge.is_none() {
            attempts.refuse(now, &topic.name, "the quota controller_mutation_rate is exceeded");
        } else if attempts.begin(&topic.name) {
            begun.push(topic.clone());
        }
    }
    drop(attempts);
    if let Some(charge) = charge.filter(|_| !begun.is_empty()) {
        submit(client, group, begun, charge);
    }
}

fn submit(client: &Client, group: &str, topics: Vec<InternalTopic>, charge: DeferredCharge) {
    let request = CreateTopicsRequest {
        topics: topics.iter().map(creatable).collect(),
        validate_only: false,
    };
    let reply = client.metadata().submit(request.request(), TIMEOUT);
    let (shared, actor, group) = (Arc::clone(&client.shared), Actor::of(client), group.to_owned());
    tokio::spawn(async move {
        let outcomes = outcomes(&topics, reply.await);
        let codes = outcomes
            .iter()
            .map(|outcome| outcome.as_ref().map_or_else(|error| error.code, |()| ErrorCode::None));
        let results: Vec<_> = topics.iter().zip(codes).collect();
        actor.log_internal_topics(&shared.audit, &group, &results);
        charge.settle(results.iter().map(|(topic, code)| (topic.partitions, *code)));
        finish(&shared, &group, &topics, &outcomes);
    });
}

fn creatable(topic: &InternalTopic) -> CreatableTopic {
    let configs = topic.configs.iter().map(|(name, value)| TopicSetting {
        name: name.clone(),
        value: Some(value.clone()),
    });
    CreatableTopic {
        name: topic.name.clone(),
        num_partitions: topic.partitions,
        replication_factor: match topic.replication_factor {
            0 => -1,
            factor => factor.into(),
        },
        configs: configs.collect(),
        ..CreatableTopic::default()
    }
}

/// The outcome for each topic, in their order.
fn outcomes(
    topics: &[InternalTopic],
    reply: Result<controller_reply::Reply, RequestError>,
) -> Vec<Result<(), RequestError>> {
    let reply = match reply.and_then(|reply| CreateTopicsRequest::reply(reply).ok_or_else(controller::wrong_reply)) {
        Ok(reply) => reply,
        Err(error) => return vec![Err(error); topics.len()],
    };
    let results: BTreeMap<&str, _> = reply.topics.iter().map(|one| (one.name.as_str(), one)).collect();
    let outcome = |topic: &InternalTopic| match results.get(topic.name.as_str()) {
        Some(result) if result.error_code == 0 => Ok(()),
        Some(result) => Err(RequestError {
            code: ErrorCode::from_code(code_number(result.error_code)).unwrap_or(ErrorCode::UnknownServerError),
            message: result.error_message.clone(),
        }),
        None => Err(controller::wrong_reply()),
    };
    topics.iter().map(outcome).collect()
}

fn finish(shared: &Shared, group: &str, topics: &[InternalTopic], outcomes: &[Result<(), RequestError>]) {
    let (mut attempts, now) = (shared.streams_topics.lock(), shared.now());
    for (topic, outcome) in topics.iter().zip(outcomes) {
        let failure = outcome.as_ref().err();
        let Some(error) = failure.filter(|error| error.code != ErrorCode::TopicAlreadyExists) else {
            attempts.succeed(&topic.name);
            continue;
        };
        let cause = match error.message.as_str() {
            "" => error.code.sentence(),
            message => message,
        };
        attempts.fail(now, &topic.name, cause);
        shared.metrics.streams_topic_failures.add(1);
        if let Some(missed) = shared.limit_log.may_log() {
            tracing::warn!(
                group,
                topic = topic.name,
                cause,
                missed,
                "cannot create a streams group's internal topic"
            );
        }
    }
}

/// Appends to the status MISSING_INTERNAL_TOPICS, if there is one, why these topics could not be created.
pub(super) fn add_causes<'a>(client: &Client, topics: impl Iterator<Item = &'a str>, statuses: &mut [Status]) {
    let is_about_topics = |status: &&mut Status| status.code == StatusCode::MissingInternalTopics;
    let Some(status) = statuses.iter_mut().find(is_about_topics) else {
        return;
    };
    let (image, now) = (client.image(), client.shared.now());
    let attempts = client.shared.streams_topics.lock();
    let mut causes = BTreeMap::new();
    for topic in topics.filter(|topic| image.topic_by_name(topic).is_none()) {
        if let Some(cause) = attempts.cause(now, topic) {
            causes.entry(cause).or_insert((topic, 0)).1 += 1;
        }
    }
    for (cause, (topic, count)) in causes.into_iter().take(CAUSES_MAX) {
        let others = match count {
            1 => String::new(),
            _ => format!(" and {} more", count - 1),
        };
        status.detail += &format!("; cannot create {topic}{others}: {cause}");
    }
}
