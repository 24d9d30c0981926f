//! `/why/…`: returns as JSON why leaders, in-sync replicas, brokers, the controller and groups changed, and why records
//! failed schema validation. Errors are JSON too.

use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use klamm_kafka::Resource;
use klamm_metadata::access::Operation;
use klamm_node::Node;
use klamm_node::why::{ANSWER_ENTRIES_MAX, Answer, Unanswered};
use klamm_types::ErrorCode;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::Served;
use crate::connections::Peer;
use crate::limits::blocking;
use crate::refusal::Form;
use crate::security::{Area, Caller};

#[derive(Deserialize)]
pub struct OfTopic {
    topic: String,
    max: Option<usize>,
}

#[derive(Deserialize)]
pub struct OfPartition {
    topic: String,
    partition: i32,
    max: Option<usize>,
}

#[derive(Deserialize)]
pub struct OfCluster {
    max: Option<usize>,
}

#[derive(Deserialize)]
pub struct OfGroup {
    group: String,
}

/// The parsed query parameters, or axum's error.
type Asked<T> = Result<Query<T>, QueryRejection>;

pub async fn topic(served: State<Served>, caller: Extension<Caller>, asked: Asked<OfTopic>) -> Response {
    let asked = asked.map(|Query(OfTopic { topic, max })| (topic, None, max));
    of_topic(served, caller, asked).await
}

pub async fn partition(served: State<Served>, caller: Extension<Caller>, asked: Asked<OfPartition>) -> Response {
    let asked = asked.map(|Query(asked)| (asked.topic, Some(asked.partition), asked.max));
    of_topic(served, caller, asked).await
}

/// A message can quote field names and map keys from records, so it needs the same right as the records in the console.
pub async fn violations(
    State(served): State<Served>,
    Extension(peer): Extension<Peer>,
    asked: Asked<OfTopic>,
    request: Parts,
) -> Response {
    let topic = match asked {
        Ok(Query(OfTopic { topic, .. })) => topic,
        Err(rejection) => return malformed(&rejection),
    };
    let person = served.admit_person(Area::Registry, &request, &peer).await;
    if let Err(refusal) =
        person.and_then(|person| served.check_person(&person, Operation::Read, Resource::Topic(&topic)))
    {
        return refusal.answer(Form::Json);
    }
    answer(match served.node.get() {
        Some(node) => node.violations(&topic).await,
        None => Err(Unanswered::NotReady),
    })
}

pub async fn group(
    State(served): State<Served>,
    Extension(caller): Extension<Caller>,
    asked: Asked<OfGroup>,
) -> Response {
    let group = match asked {
        Ok(Query(OfGroup { group })) => group,
        Err(rejection) => return malformed(&rejection),
    };
    if let Err(refusal) = served.check(&caller, Operation::Describe, Resource::Group(&group)) {
        return refusal.answer(Form::Json);
    }
    answer(match served.node.get() {
        Some(node) => node.why_group(&group).await,
        None => Err(Unanswered::NotReady),
    })
}

pub async fn cluster(State(served): State<Served>, asked: Asked<OfCluster>) -> Response {
    match asked {
        Ok(Query(asked)) => answer(match served.node.get() {
            Some(node) => of_cluster(node, asked.max.unwrap_or(ANSWER_ENTRIES_MAX)),
            None => Err(Unanswered::NotReady),
        }),
        Err(rejection) => malformed(&rejection),
    }
}

/// The cluster's history, and the brokers that the controller currently avoids.
#[derive(Serialize)]
struct ClusterAnswer {
    #[serde(flatten)]
    history: Answer,
    cordoned: Vec<i32>,
    disk_full: Vec<i32>,
}

fn of_cluster(node: &Node, max: usize) -> Result<ClusterAnswer, Unanswered> {
    let image = node.image();
    let brokers = || image.brokers().keys().copied();
    Ok(ClusterAnswer {
        history: node.why_cluster(max)?,
        cordoned: brokers().filter(|&id| image.is_cordoned(id)).map(|id| id.0).collect(),
        disk_full: brokers().filter(|&id| image.is_disk_full(id)).map(|id| id.0).collect(),
    })
}

/// A topic, perhaps one of its partitions, and how many entries to return.
type OneTopic = (String, Option<i32>, Option<usize>);

async fn of_topic(
    State(served): State<Served>,
    Extension(caller): Extension<Caller>,
    asked: Result<OneTopic, QueryRejection>,
) -> Response {
    let (topic, partition, max) = match asked {
        Ok(asked) => asked,
        Err(rejection) => return malformed(&rejection),
    };
    // First, so that a hidden topic gets the same answer as a missing one.
    if let Err(refusal) = served.check(&caller, Operation::Describe, Resource::Topic(&topic)) {
        return refusal.answer(Form::Json);
    }
    let Some(node) = served.node.get().cloned() else {
        return answer::<()>(Err(Unanswered::NotReady));
    };
    let max = max.unwrap_or(ANSWER_ENTRIES_MAX);
    // With ten thousand partitions this takes a while, so it must not block the runtime.
    let read = blocking(move || node.why_topic(&topic, partition, max));
    match read.await {
        Ok(read) => answer(read),
        Err(failed) => error(
            StatusCode::INTERNAL_SERVER_ERROR,
            ErrorCode::UnknownServerError,
            &failed.to_string(),
        ),
    }
}

fn answer<T: Serialize>(read: Result<T, Unanswered>) -> Response {
    match read {
        Ok(answer) => Json(answer).into_response(),
        Err(reason) => {
            let status = match reason {
                Unanswered::Topic(_) | Unanswered::Partition { .. } => StatusCode::NOT_FOUND,
                Unanswered::Group {
                    code: ErrorCode::NotLeaderOrFollower,
                    ..
                } => StatusCode::MISDIRECTED_REQUEST,
                Unanswered::NotReady | Unanswered::Group { .. } => StatusCode::SERVICE_UNAVAILABLE,
            };
            error(status, reason.code(), &reason.to_string())
        }
    }
}

fn malformed(rejection: &QueryRejection) -> Response {
    error(
        StatusCode::BAD_REQUEST,
        ErrorCode::InvalidRequest,
        &rejection.body_text(),
    )
}

pub(crate) fn error(status: StatusCode, code: ErrorCode, message: &str) -> Response {
    (status, Json(json!({"error": code.name(), "message": message}))).into_response()
}
