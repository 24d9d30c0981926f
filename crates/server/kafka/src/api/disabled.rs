//! APIs that Klamm lists but refuses: delegation tokens (38 to 41), and the share group state that only Kafka's brokers
//! exchange (83 to 87).
//!
//! Tools guess a broker's release from the APIs that it lists, and Kafka lists these even when they are turned off.

use klamm_metadata::access::Operation;
use klamm_security::{Principal, SecurityProtocol};
use klamm_types::ErrorCode;
use klamm_wire::{self as wire, ApiKey};

use crate::access::Resource;
use crate::context::Client;
use crate::net::request::{Answer, Request, RequestError};

const USER: &str = "User";
const NO_TIME: i64 = -1;
/// From this version on, the response to CreateDelegationToken names the requester.
const REQUESTER_FROM: i16 = 3;
const NO_SHARE_STATE: &str = "Klamm's brokers do not exchange share group state through the Kafka protocol.";

/// Answers as Kafka does without `delegation.token.secret.key`.
pub(crate) fn delegation_token(client: &Client, request: &Request) -> Answer {
    let (body, principal) = (request.body(), client.principal());
    let is_authenticated = match client.listener.protocol {
        SecurityProtocol::Plaintext => false,
        protocol => protocol.has_login() || principal != Principal::anonymous(),
    };
    let error_code = if is_authenticated {
        ErrorCode::DelegationTokenAuthDisabled.code()
    } else {
        ErrorCode::DelegationTokenRequestNotAllowed.code()
    };
    match request.key {
        ApiKey::CreateDelegationToken => {
            let asked: wire::CreateDelegationTokenRequest<'_> = request.decode(&body)?;
            let owner = asked.owner_principal_name.filter(|name| !name.is_empty());
            let mut response = wire::CreateDelegationTokenResponse {
                error_code,
                principal_type: owner.and(asked.owner_principal_type).unwrap_or(USER),
                principal_name: owner.unwrap_or(principal.name()),
                issue_timestamp_ms: NO_TIME,
                expiry_timestamp_ms: NO_TIME,
                max_timestamp_ms: NO_TIME,
                ..Default::default()
            };
            if request.version >= REQUESTER_FROM {
                response.token_requester_principal_type = USER;
                response.token_requester_principal_name = principal.name();
            }
            request.answer(&response)
        }
        ApiKey::RenewDelegationToken => {
            request.decode::<wire::RenewDelegationTokenRequest>(&body)?;
            request.answer(&wire::RenewDelegationTokenResponse {
                error_code,
                expiry_timestamp_ms: NO_TIME,
                ..Default::default()
            })
        }
        ApiKey::ExpireDelegationToken => {
            request.decode::<wire::ExpireDelegationTokenRequest>(&body)?;
            request.answer(&wire::ExpireDelegationTokenResponse {
                error_code,
                expiry_timestamp_ms: NO_TIME,
                ..Default::default()
            })
        }
        _ => {
            request.decode::<wire::DescribeDelegationTokenRequest<'_>>(&body)?;
            request.answer(&wire::DescribeDelegationTokenResponse {
                error_code,
                ..Default::default()
            })
        }
    }
}

/// Refuses each partition of the request.
pub(crate) fn share_group_state(client: &Client, request: &Request) -> Answer {
    let (code, text) = match client.access().check(Operation::ClusterAction, Resource::Cluster) {
        Ok(()) => (ErrorCode::InvalidRequest, NO_SHARE_STATE),
        Err(code) => (code, code.sentence()),
    };
    let body = request.body();
    // The five APIs have different types with the same fields.
    macro_rules! refuse {
        ($request:ident, $module:ident :: { $response:ident, $topic:ident }) => {{
            let asked: wire::$request<'_> = request.decode(&body)?;
            let results = asked.topics.iter().map(|topic| {
                let partitions = topic.partitions.iter().map(|asked| {
                    let mut result = wire::$module::PartitionResult::default();
                    (result.error_code, result.error_message) = (code.code(), Some(text));
                    result.partition = asked.partition;
                    result
                });
                wire::$module::$topic {
                    topic_id: topic.topic_id,
                    partitions: partitions.collect(),
                }
            });
            request.answer(&wire::$module::$response {
                results: results.collect(),
            })
        }};
    }
    match request.key {
        ApiKey::InitializeShareGroupState => refuse!(
            InitializeShareGroupStateRequest,
            initialize_share_group_state_response::{InitializeShareGroupStateResponse, InitializeStateResult}
        ),
        ApiKey::ReadShareGroupState => refuse!(
            ReadShareGroupStateRequest,
            read_share_group_state_response::{ReadShareGroupStateResponse, ReadStateResult}
        ),
        ApiKey::WriteShareGroupState => refuse!(
            WriteShareGroupStateRequest,
            write_share_group_state_response::{WriteShareGroupStateResponse, WriteStateResult}
        ),
        ApiKey::DeleteShareGroupState => refuse!(
            DeleteShareGroupStateRequest,
            delete_share_group_state_response::{DeleteShareGroupStateResponse, DeleteStateResult}
        ),
        ApiKey::ReadShareGroupStateSummary => refuse!(
            ReadShareGroupStateSummaryRequest,
            read_share_group_state_summary_response::{ReadShareGroupStateSummaryResponse, ReadStateSummaryResult}
        ),
        key => Err(RequestError::NotServed(key)),
    }
}
