//! ManageDeletedTopics (20002), which only Klamm has. The list comes from the image, and changes go to the controller.
//!
//! The ACLs of a deleted topic's old name decide who may see, restore and purge the topic.

use klamm_broker::access::AccessMode;
use klamm_broker::backend::RequestError;
use klamm_metadata::Image;
use klamm_metadata::access::{Operation, Verdict};
use klamm_metadata::image::DeletedTopic;
use klamm_metadata_records::id_bytes;
use klamm_metadata_records::requests::{PurgeTopicsRequest, RestoreTopicRequest};
use klamm_types::{ErrorCode, Timestamp, TopicId, validate_topic_name};
use klamm_wire::manage_deleted_topics_response::DeletedTopicData;
use klamm_wire::{ManageDeletedTopicsRequest, ManageDeletedTopicsResponse};

use super::controller::submit_within;
use crate::access::Resource;
use crate::context::Client;
use crate::net::request::{Answer, Request};
use crate::topics::{code_number, message};

const LIST: i8 = 0;
pub(crate) const RESTORE: i8 = 1;
pub(crate) const PURGE: i8 = 2;

/// The controller's error code and message.
type Outcome = Result<(i32, String), RequestError>;

pub(crate) async fn manage(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: ManageDeletedTopicsRequest<'_> = request.decode(&body)?;
    let image = client.image();
    let mut topics = Vec::new();
    let outcome = match asked.action {
        LIST => {
            let access = client.access();
            topics.extend(image.deleted_topics().rev());
            topics.retain(|deleted| access.is_visible(Resource::Topic(deleted.name)));
            Ok((0, String::new()))
        }
        RESTORE | PURGE => match find(client, &image, TopicId(asked.topic_id)) {
            Ok(deleted) => {
                topics.push(deleted);
                change(client, deleted, &asked).await
            }
            Err(error) => Err(error),
        },
        other => refuse(ErrorCode::InvalidRequest, format!("unknown action {other}")),
    };
    let (code, text) = outcome.unwrap_or_else(|error| (error.code.code().into(), error.message));
    let problems: Vec<_> = topics.iter().map(DeletedTopic::problem).collect();
    let topics = topics.iter().zip(&problems).map(|(deleted, problem)| DeletedTopicData {
        topic_id: deleted.topic.id.0,
        name: deleted.name,
        partitions: i32::try_from(deleted.topic.partitions.len()).unwrap_or(i32::MAX),
        deleted_at_ms: deleted.deleted_at.0,
        problem: problem.as_deref(),
    });
    request.answer(&ManageDeletedTopicsResponse {
        error_code: code_number(code),
        error_message: message(&text),
        retention_ms: image.deleted_topic_retention_ms(),
        topics: topics.collect(),
        ..Default::default()
    })
}

/// Finds a topic that the client may delete. This broker may not have seen the deletion yet, so only the controller
/// refuses a live topic.
fn find<'a>(client: &Client, image: &'a Image, id: TopicId) -> Result<DeletedTopic<'a>, RequestError> {
    let Some(topic) = image.topic(id).filter(|_| image.lacks_deleted_topics().is_none()) else {
        return refuse(
            ErrorCode::UnknownTopicId,
            format!("There is no deleted topic with the id {id}."),
        );
    };
    let deleted = image.deleted_topic(id).unwrap_or(DeletedTopic {
        topic,
        name: &topic.name,
        deleted_at: Timestamp::NONE,
        possible_loss: false,
    });
    check(client, Operation::Delete, deleted.name)?;
    Ok(deleted)
}

async fn change(client: &Client, deleted: DeletedTopic<'_>, asked: &ManageDeletedTopicsRequest<'_>) -> Outcome {
    let topic_id = id_bytes(deleted.topic.id.as_bytes());
    if asked.action == PURGE {
        let request = PurgeTopicsRequest {
            topic_ids: vec![topic_id],
            for_disk_space: false,
        };
        let reply = submit_within(client, request, asked.timeout_ms).await?;
        return Ok((reply.error_code, reply.error_message));
    }
    if let Err(error) = validate_topic_name(asked.name) {
        return refuse(ErrorCode::InvalidTopicException, error.to_string());
    }
    check(client, Operation::Create, asked.name)?;
    check_rename(client, [deleted.name, asked.name])?;
    let request = RestoreTopicRequest {
        topic_id,
        name: asked.name.to_owned(),
        force: asked.force,
    };
    let reply = submit_within(client, request, asked.timeout_ms).await?;
    Ok((reply.error_code, reply.error_message))
}

fn check(client: &Client, operation: Operation, topic: &str) -> Result<(), ErrorCode> {
    client
        .access()
        .check_either((operation, Resource::Cluster), (operation, Resource::Topic(topic)))
}

/// ACLs belong to names, so another name could open the topic's records to other users.
fn check_rename(client: &Client, [old, new]: [&str; 2]) -> Result<(), RequestError> {
    let (settings, image, access) = (&client.shared.settings.access, client.image(), client.access());
    if settings.mode != AccessMode::On || old == new {
        return Ok(());
    }
    // Only the client's own connection knows the second name of its principal.
    if access.permits(Operation::Read, Resource::Topic(new)) {
        access.check(Operation::Read, Resource::Topic(old))?;
    }
    let no_rule = if settings.everyone_if_no_rule {
        Verdict::Allowed
    } else {
        Verdict::Denied
    };
    let Some((principal, operation)) = image.access().gained_by_rename([old, new], no_rule) else {
        return Ok(());
    };
    let who = if access.is_visible(Resource::Cluster) {
        principal
    } else {
        "a user"
    };
    let text = format!(
        "The ACLs give {who} the permission {operation:?} on '{new}' but not on '{old}'. Choose another name, or \
         change the ACLs first."
    );
    refuse(ErrorCode::PolicyViolation, text)
}

fn refuse<T>(code: ErrorCode, message: String) -> Result<T, RequestError> {
    Err(RequestError { code, message })
}
