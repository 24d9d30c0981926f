//! ManageBackups (20010), which only Klamm has. The state comes from the image, so any broker answers, also while the
//! backup broker is down. Only the list of restore points and the checks of the bucket use the store.

use std::sync::Arc;
use std::time::SystemTime;

use klamm_broker::backend::{Backups, ListedPoint, RequestError};
use klamm_metadata::Image;
use klamm_metadata::access::Operation;
use klamm_metadata::config::{BACKUP_MAX_LOSS, is_internal_topic};
use klamm_metadata::decide::explain_conflict;
use klamm_metadata::feature::VERIFIED_BACKUPS_LEVEL;
use klamm_metadata::mirror::Phase;
use klamm_metadata_records::id_bytes;
use klamm_metadata_records::requests::UpdateBackupRequest;
use klamm_metadata_records::requests::update_backup_request::Update;
use klamm_types::{ErrorCode, Timestamp};
use klamm_wire::manage_backups_response::{DependenceData, RestorePointData};
use klamm_wire::{ManageBackupsRequest, ManageBackupsResponse};

use super::controller::{submit_within, timeout};
use crate::access::Resource;
use crate::context::Client;
use crate::net::request::{Answer, Request};
use crate::topics::{code_number, message};

const DESCRIBE: i8 = 0;
const LIST: i8 = 1;
const REQUEST_POINT: i8 = 2;
const PROBE: i8 = 3;
const REQUEST_VERIFICATION: i8 = 4;
const FIND_UNOWNED: i8 = 5;
const CHECK_LOST: i8 = 6;
pub(crate) const RESET: i8 = 7;
const CHECK_RECLAIM: i8 = 8;
pub(crate) const RECLAIM: i8 = 9;

/// What an action adds to the description.
#[derive(Default)]
struct Outcome {
    points: Vec<ListedPoint>,
    /// The number of the client's request for a restore point or a verification.
    request: Option<u64>,
    unowned: Vec<String>,
}

pub(crate) async fn manage(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: ManageBackupsRequest = request.decode(&body)?;
    let outcome = match act(client, &asked).await {
        Ok(outcome) => outcome,
        Err(error) => {
            return request.answer(&ManageBackupsResponse {
                error_code: error.code.code(),
                error_message: message(&error.message),
                ..Default::default()
            });
        }
    };
    let (image, access) = (client.image(), client.access());
    let generation = image.generation().map(|own| own.id.to_string()).unwrap_or_default();
    let conflict = image.bucket_conflict().map(explain_conflict).unwrap_or_default();
    let mut response = description(&image);
    let is_visible = |topic: &&str| access.is_visible(Resource::Topic(topic));
    response.excluded_topics.retain(is_visible);
    // A problem stays visible, but not the name of its topic.
    for dependence in response.dependences.iter_mut().filter(|one| !is_visible(&one.topic)) {
        dependence.topic = "(hidden)";
    }
    response.generation = &generation;
    response.conflict = &conflict;
    response.stale = image.bucket_conflict().is_some_and(|conflict| conflict.is_stale);
    response.unowned = outcome.unowned.iter().map(String::as_str).collect();
    response.requests = outcome.request.map_or(response.requests, signed);
    let points = outcome.points.iter().map(|point| RestorePointData {
        round: signed(point.round),
        time_ms: point.time.0,
        until_ms: point.until.0,
        broken: point.is_broken,
        disputed: point.is_disputed,
    });
    response.points = points.collect();
    request.answer(&response)
}

async fn act(client: &Client, asked: &ManageBackupsRequest) -> Result<Outcome, RequestError> {
    let operation = match asked.action {
        DESCRIBE | LIST | PROBE | FIND_UNOWNED => Operation::Describe,
        REQUEST_POINT | REQUEST_VERIFICATION | CHECK_LOST | RESET | CHECK_RECLAIM | RECLAIM => Operation::Alter,
        other => return refuse(ErrorCode::InvalidRequest, format!("unknown action {other}")),
    };
    client.access().check(operation, Resource::Cluster)?;
    // The controller may be too old to know the request.
    if let REQUEST_VERIFICATION | CHECK_LOST | RESET = asked.action
        && let Some(text) = client
            .image()
            .lacks_level(VERIFIED_BACKUPS_LEVEL, "verifications and resets")
    {
        return refuse(ErrorCode::UnsupportedVersion, text);
    }
    let mut outcome = Outcome::default();
    match asked.action {
        LIST => outcome.points = within(asked.timeout_ms, backups(client)?.points()).await?,
        PROBE => within(asked.timeout_ms, backups(client)?.probe()).await?,
        REQUEST_POINT => outcome.request = Some(request_point(client, asked.timeout_ms).await?),
        REQUEST_VERIFICATION => {
            outcome.request = Some(update(client, Update::RequestVerification(true), asked.timeout_ms).await?)
        }
        FIND_UNOWNED => outcome.unowned = within(asked.timeout_ms, backups(client)?.unowned()).await?,
        CHECK_RECLAIM => within(asked.timeout_ms, backups(client)?.check_reclaim()).await?,
        RECLAIM => within(asked.timeout_ms, backups(client)?.reclaim()).await?,
        CHECK_LOST | RESET => {
            let lost = client.image().generation().map(|own| own.id).unwrap_or_default();
            within(asked.timeout_ms, backups(client)?.check_lost()).await?;
            if asked.action == RESET {
                update(client, Update::ResetGeneration(id_bytes(&lost.0)), asked.timeout_ms).await?;
            }
        }
        _ => {}
    }
    Ok(outcome)
}

fn backups(client: &Client) -> Result<Arc<dyn Backups>, RequestError> {
    client.backups().ok_or_else(|| RequestError {
        code: ErrorCode::ResourceNotFound,
        message: "This broker has no bucket. Set bucket_url on every broker.".to_owned(),
    })
}

async fn within<T>(timeout_ms: i32, asked: impl Future<Output = Result<T, RequestError>>) -> Result<T, RequestError> {
    let answer = tokio::time::timeout(timeout(timeout_ms)?, asked).await;
    answer.unwrap_or_else(|_| refuse(ErrorCode::RequestTimedOut, "The bucket has not answered.".to_owned()))
}

async fn request_point(client: &Client, timeout_ms: i32) -> Result<u64, RequestError> {
    // The controller may be too old to know the request.
    if client.image().backup_config().is_none() {
        let text = format!("Backups are off. Set the cluster setting {BACKUP_MAX_LOSS} to turn them on.");
        return refuse(ErrorCode::PolicyViolation, text);
    }
    update(client, Update::RequestPoint(true), timeout_ms).await
}

/// Returns the number of the request.
async fn update(client: &Client, update: Update, timeout_ms: i32) -> Result<u64, RequestError> {
    let request = UpdateBackupRequest {
        broker: -1,
        update: Some(update),
    };
    let reply = submit_within(client, request, timeout_ms).await?;
    match ErrorCode::from_code(code_number(reply.error_code)) {
        Some(ErrorCode::None) => Ok(reply.requests),
        code => refuse(code.unwrap_or(ErrorCode::UnknownServerError), reply.error_message),
    }
}

fn description(image: &Image) -> ManageBackupsResponse<'_> {
    let (config, state) = (image.backup_config(), image.backup());
    let now = Timestamp::from(SystemTime::now());
    let names = image.live_topics().map(|topic| &*topic.name);
    let excluded = names.filter(|name| config.is_some() && !is_internal_topic(name) && !image.is_backed_up(name));
    let newest = state.newest.as_ref();
    let verification = state.verification.as_ref();
    let broker = image.sweep_broker().and_then(|id| image.broker(id));
    let dependences = image.inherited_bytes().filter_map(|(id, bytes)| {
        Some(DependenceData {
            topic: &image.topic(id)?.name,
            bytes: signed(bytes),
            attached: image.mirror_phase(id).is_some_and(|phase| phase != Phase::Promoted),
        })
    });
    ManageBackupsResponse {
        newest_round: newest.map_or(0, |point| signed(point.round)),
        bucket_url: broker
            .and_then(|broker| broker.bucket_url.as_deref())
            .unwrap_or_default(),
        verified_at_ms: verification
            .map(|known| known.verified_at_ms)
            .filter(|&ms| ms > 0)
            .unwrap_or(-1),
        verified_requests: verification.map_or(0, |known| signed(known.requests)),
        damage: verification
            .iter()
            .flat_map(|known| &known.damage)
            .map(String::as_str)
            .collect(),
        dependences: dependences.collect(),
        max_loss_ms: config.map_or(-1, |config| config.max_loss_ms),
        retention_ms: config.map_or(-1, |config| config.retention_ms),
        possible_loss_ms: image.backup_loss_ms(now).unwrap_or(-1),
        broker: image.backup_broker().map_or(-1, |broker| broker.0),
        problem: message(&state.problem),
        bytes_uploaded: signed(state.bytes_uploaded),
        bytes_left: signed(state.bytes_left),
        requests: signed(state.requests),
        newest_time_ms: newest.map_or(-1, |point| point.time_ms),
        newest_duration_ms: newest.map_or(0, |point| signed(point.duration_ms)),
        newest_partitions: newest.map_or(0, |point| i32::try_from(point.partitions).unwrap_or(i32::MAX)),
        newest_bytes: newest.map_or(0, |point| signed(point.bytes)),
        newest_requests: newest.map_or(0, |point| signed(point.requests)),
        excluded_topics: excluded.collect(),
        ..Default::default()
    }
}

pub(super) fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

pub(super) fn refuse<T>(code: ErrorCode, message: String) -> Result<T, RequestError> {
    Err(RequestError { code, message })
}
