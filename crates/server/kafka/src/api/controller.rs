//! Shared code of the APIs that only the active controller can answer. Clients may send them to any broker.

use std::time::Duration;

use klamm_broker::backend::RequestError;
use klamm_metadata::Image;
use klamm_metadata_records::requests::{self, controller_reply, controller_request};
use klamm_types::ErrorCode;

use crate::context::Client;

/// The longest timeout that a client can set.
const WAIT_MAX: Duration = Duration::from_secs(600);
/// How many more topics or partitions a request may name than the cluster has.
const EXTRA_ENTRIES_MAX: usize = 10_000;

/// The client's timeout. If it is zero or negative, the request is refused without an attempt. The answer would be a
/// timeout anyway, and this way the client knows that nothing was changed.
pub(crate) fn timeout(timeout_ms: i32) -> Result<Duration, RequestError> {
    match u64::try_from(timeout_ms) {
        Ok(ms) if ms > 0 => Ok(Duration::from_millis(ms).min(WAIT_MAX)),
        _ => Err(timed_out("its timeout is not positive, so nothing was done")),
    }
}

/// A request that the controller decides.
pub(crate) trait Decided {
    type Reply;

    fn request(self) -> controller_request::Request;

    /// `None` if the reply belongs to another request.
    fn reply(reply: controller_reply::Reply) -> Option<Self::Reply>;
}

macro_rules! decided {
    ($($name:ident: $request:ident, $reply:ident;)*) => {$(
        impl Decided for requests::$request {
            type Reply = requests::$reply;

            fn request(self) -> controller_request::Request {
                controller_request::Request::$name(self)
            }

            fn reply(reply: controller_reply::Reply) -> Option<Self::Reply> {
                match reply {
                    controller_reply::Reply::$name(reply) => Some(reply),
                    _ => None,
                }
            }
        }
    )*};
}

decided! {
    CreateTopics: CreateTopicsRequest, CreateTopicsReply;
    DeleteTopics: DeleteTopicsRequest, DeleteTopicsReply;
    RestoreTopic: RestoreTopicRequest, RestoreTopicReply;
    PurgeTopics: PurgeTopicsRequest, PurgeTopicsReply;
    CreatePartitions: CreatePartitionsRequest, CreatePartitionsReply;
    IncrementalAlterConfigs: IncrementalAlterConfigsRequest, IncrementalAlterConfigsReply;
    ElectLeaders: ElectLeadersRequest, ElectLeadersReply;
    AlterReassignments: AlterReassignmentsRequest, AlterReassignmentsReply;
    AlterDirectories: AlterDirectoriesRequest, AlterDirectoriesReply;
    UnregisterBroker: UnregisterBrokerRequest, UnregisterBrokerReply;
    OperatorElect: OperatorElectRequest, OperatorElectReply;
    ManagePlan: ManagePlanRequest, ManagePlanReply;
    AlterMirror: AlterMirrorRequest, AlterMirrorReply;
    UpdateBackup: UpdateBackupRequest, UpdateBackupReply;
    UpdateFeatures: UpdateFeaturesRequest, UpdateFeaturesReply;
    AlterUserScramCredentials: AlterUserScramCredentialsRequest, AlterUserScramCredentialsReply;
    AlterClientQuotas: AlterClientQuotasRequest, AlterClientQuotasReply;
    CreateAccessRules: CreateAccessRulesRequest, CreateAccessRulesReply;
    DeleteAccessRules: DeleteAccessRulesRequest, DeleteAccessRulesReply;
}

/// Sends a request to the controller, within the client's own timeout.
pub(crate) async fn submit_within<R: Decided>(
    client: &Client,
    request: R,
    timeout_ms: i32,
) -> Result<R::Reply, RequestError> {
    submit(client, request, timeout(timeout_ms)?).await
}

pub(crate) async fn submit<R: Decided>(
    client: &Client,
    request: R,
    timeout: Duration,
) -> Result<R::Reply, RequestError> {
    let request = request.request();
    check_entries(&client.image(), &request)?;
    match client.metadata().submit(request, timeout).await {
        // To clients every broker is the controller, so this error would confuse them. A timeout makes them try again.
        Err(error) if error.code == ErrorCode::NotController => Err(timed_out("no controller has answered")),
        Err(error) if error.code == ErrorCode::RequestTimedOut => Err(timed_out(&error.message)),
        Ok(reply) => R::reply(reply).ok_or_else(wrong_reply),
        Err(error) => Err(error),
    }
}

/// The controller writes a message for each bad entry. A reply that is too large to deliver would be requested again and
/// again until the timeout.
fn check_entries(image: &Image, request: &controller_request::Request) -> Result<(), RequestError> {
    use controller_request::Request;
    let partitions = || image.topics().values().map(|topic| topic.partitions.len()).sum();
    let (named, existing) = match request {
        Request::CreateTopics(request) => (request.topics.len(), 0),
        Request::CreatePartitions(request) => (request.topics.len(), image.topics().len()),
        Request::DeleteTopics(request) => (request.topics.len(), image.topics().len()),
        Request::ElectLeaders(request) => (request.partitions.len(), partitions()),
        Request::AlterReassignments(request) => (request.partitions.len(), partitions()),
        Request::OperatorElect(request) => (request.elections.len(), partitions()),
        _ => return Ok(()),
    };
    let max = existing + EXTRA_ENTRIES_MAX;
    if named <= max {
        return Ok(());
    }
    Err(RequestError {
        code: ErrorCode::PolicyViolation,
        message: format!("Excessively large number of partitions per request. At most {max} entries are allowed."),
    })
}

/// Kafka's own words come first, because scripts search for them.
pub(crate) fn timed_out(why: &str) -> RequestError {
    RequestError {
        code: ErrorCode::RequestTimedOut,
        message: format!("The request timed out: {why}; the outcome is unknown"),
    }
}

/// The reply does not match the request. This is a bug, and a retry does not help.
pub(crate) fn wrong_reply() -> RequestError {
    RequestError {
        code: ErrorCode::UnknownServerError,
        message: "the controller's reply does not match the request".to_owned(),
    }
}
