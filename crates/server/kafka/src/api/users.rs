//! DescribeUserScramCredentials (50) and AlterUserScramCredentials (51): users and their passwords. The controller
//! stores them; neither a password nor a salted password leaves this broker.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_broker::backend::RequestError;
use klamm_metadata::Image;
use klamm_metadata::access::ScramMechanism;
use klamm_metadata_records::metadata::{RemoveUserScramCredential, UserScramCredential};
use klamm_metadata_records::requests;
use klamm_security::sasl::scram::{Credential, HashFunction};
use klamm_types::ErrorCode;
use klamm_wire::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use klamm_wire::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use klamm_wire::describe_user_scram_credentials_response::{CredentialInfo, DescribeUserScramCredentialsResult};
use klamm_wire::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, DescribeUserScramCredentialsRequest,
    DescribeUserScramCredentialsResponse,
};

use crate::access::{may_alter_cluster, may_describe_cluster};
use crate::context::Client;
use crate::net::request::{Answer, Request};
use crate::topics::{code_number, message};

use super::controller;

/// The requests contain no timeout; clients wait 30 s by default.
pub(super) const TIMEOUT: Duration = Duration::from_secs(25);
/// The largest change of users or ACLs. What goes to the controller is somewhat larger, and limited, too.
const CHANGE_BYTES_MAX: usize = 2 << 20;

/// Checks that the cluster has users and ACLs, and that a request to change them is not too large.
pub(super) fn check_change(client: &Client, bytes: usize) -> Result<(), RequestError> {
    may_alter_cluster(client)?;
    if let Some(message) = client.image().lacks_security() {
        let code = ErrorCode::UnsupportedVersion;
        return Err(RequestError { code, message });
    }
    if bytes > CHANGE_BYTES_MAX {
        return Err(RequestError {
            code: ErrorCode::PolicyViolation,
            message: format!("the request has more than {CHANGE_BYTES_MAX} bytes: send it in parts"),
        });
    }
    Ok(())
}

pub(crate) fn describe(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: DescribeUserScramCredentialsRequest<'_> = request.decode(&body)?;
    if let Err(code) = may_describe_cluster(client) {
        return request.answer(&DescribeUserScramCredentialsResponse {
            error_code: code.code(),
            error_message: Some(code.sentence()),
            ..Default::default()
        });
    }
    let named = asked.users.iter().flatten().map(|user| user.name);
    let image = client.image();
    let found = find(&image, named.collect());
    let results = found.iter().map(|(user, found)| match found {
        Ok(credentials) => DescribeUserScramCredentialsResult {
            user,
            credential_infos: credentials.clone(),
            ..Default::default()
        },
        Err(error) => DescribeUserScramCredentialsResult {
            user,
            error_code: error.code.code(),
            error_message: Some(&error.message),
            ..Default::default()
        },
    });
    request.answer(&DescribeUserScramCredentialsResponse {
        results: results.collect(),
        ..Default::default()
    })
}

/// The credentials of the named users, or of all if none is named.
fn find<'a>(image: &'a Image, named: Vec<&'a str>) -> BTreeMap<&'a str, Result<Vec<CredentialInfo>, RequestError>> {
    let mut stored: BTreeMap<&str, Vec<CredentialInfo>> = BTreeMap::new();
    for (user, credential) in image.users() {
        stored.entry(user).or_default().push(CredentialInfo {
            mechanism: credential.mechanism.code(),
            iterations: i32::try_from(credential.iterations).unwrap_or(i32::MAX),
        });
    }
    if named.is_empty() {
        return stored.into_iter().map(|(user, found)| (user, Ok(found))).collect();
    }
    let mut found = BTreeMap::new();
    for user in named {
        let error = |code, text| {
            Err(RequestError {
                code,
                message: format!("{text}: {user}"),
            })
        };
        let result = match stored.remove(user) {
            _ if found.contains_key(user) => error(
                ErrorCode::DuplicateResource,
                "Cannot describe SCRAM credentials for the same user twice in a single request",
            ),
            Some(credentials) => Ok(credentials),
            None => error(
                ErrorCode::ResourceNotFound,
                "Attempt to describe a user credential that does not exist",
            ),
        };
        found.insert(user, result);
    }
    found
}

pub(crate) async fn alter(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: AlterUserScramCredentialsRequest<'_> = request.decode(&body)?;
    let outcome = match check_change(client, body.len()) {
        Ok(()) => controller::submit(client, change(&asked), TIMEOUT).await,
        Err(refused) => Err(refused),
    };
    let result = |user, error_code, error_message| AlterUserScramCredentialsResult {
        user,
        error_code,
        error_message,
    };
    let results = match &outcome {
        Ok(reply) => reply
            .results
            .iter()
            .map(|one| {
                result(
                    one.user.as_str(),
                    code_number(one.error_code),
                    message(&one.error_message),
                )
            })
            .collect(),
        Err(error) => users(&asked)
            .into_iter()
            .map(|user| result(user, error.code.code(), Some(&error.message)))
            .collect(),
    };
    request.answer(&AlterUserScramCredentialsResponse {
        results,
        ..Default::default()
    })
}

fn change(asked: &AlterUserScramCredentialsRequest<'_>) -> requests::AlterUserScramCredentialsRequest {
    let deletions = asked.deletions.iter().map(|deletion| RemoveUserScramCredential {
        name: deletion.name.to_owned(),
        mechanism: deletion.mechanism.into(),
    });
    requests::AlterUserScramCredentialsRequest {
        deletions: deletions.collect(),
        upsertions: asked.upsertions.iter().map(credential).collect(),
        again: false,
    }
}

/// Derives the keys from the salted password. The controller refuses a credential without keys, and tells why.
fn credential(asked: &ScramCredentialUpsertion<'_>) -> UserScramCredential {
    let iterations = u32::try_from(asked.iterations).unwrap_or(0);
    let mut stored = UserScramCredential {
        name: asked.name.to_owned(),
        mechanism: asked.mechanism.into(),
        salt: asked.salt.clone(),
        iterations,
        ..Default::default()
    };
    let hash = match ScramMechanism::from_code(asked.mechanism) {
        Some(ScramMechanism::Sha256) => HashFunction::Sha256,
        Some(ScramMechanism::Sha512) => HashFunction::Sha512,
        None => return stored,
    };
    if asked.salted_password.len() == hash.bytes() {
        let derived = Credential::from_salted_password(hash, &asked.salted_password, Vec::new(), iterations);
        stored.stored_key = derived.stored_key.into();
        stored.server_key = derived.server_key.into();
    }
    stored
}

/// The users that a request is about.
fn users<'a>(asked: &AlterUserScramCredentialsRequest<'a>) -> BTreeSet<&'a str> {
    let deleted = asked.deletions.iter().map(|deletion| deletion.name);
    deleted
        .chain(asked.upsertions.iter().map(|upsertion| upsertion.name))
        .collect()
}
