//! Users and ACLs: AlterUserScramCredentials, CreateAcls and DeleteAcls. The codes are Kafka's, and so are most
//! texts, because scripts search for them.
//!
//! The number of credentials and rules is limited, because every node holds them in memory, and so is what one request
//! may write, because the quorum refuses entries of more than 2 MiB.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use klamm_metadata_records::Message;
use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_metadata_records::metadata::{self as schema, RemoveUserScramCredential, UserScramCredential};
use klamm_metadata_records::requests::{
    AccessRuleFilter, AlterUserScramCredentialsReply, AlterUserScramCredentialsRequest,
    AlterUserScramCredentialsResult, CreateAccessRuleResult, CreateAccessRulesReply, CreateAccessRulesRequest,
    DeleteAccessRulesReply, DeleteAccessRulesRequest, DeletedAccessRules,
};
use klamm_types::ErrorCode;

use super::overlay::{Overlay, Refusal, error_fields};
use crate::access::{AccessRule, CLUSTER_NAME, FILTERS_MAX, NAME_BYTES_MAX, ResourceType, ScramMechanism};
use crate::image::Image;

const ITERATIONS_MIN: u32 = 4096;
const ITERATIONS_MAX: u32 = 16_384;
/// Credentials of all users together; a user has up to two.
const CREDENTIALS_MAX: usize = 20_000;
const RULES_MAX: usize = 10_000;
/// The size at which an entry takes no more users and rules. Decisions before and after this one also have records.
const ENTRY_BYTES_MAX: usize = 1536 * 1024;

/// The record for a user, if one is needed.
type Change = Result<Option<Record>, Refusal>;

pub(super) fn alter_credentials(
    overlay: &mut Overlay,
    request: &AlterUserScramCredentialsRequest,
) -> AlterUserScramCredentialsReply {
    let image = overlay.image();
    let deletions = request.deletions.iter();
    let deletions = deletions.map(|asked| (&asked.name, check_deletion(image, asked, request.again)));
    let upsertions = request.upsertions.iter();
    let upsertions = upsertions.map(|asked| (&asked.name, check_credential(image, asked)));
    let mut changes: BTreeMap<&str, Change> = BTreeMap::new();
    for (user, change) in deletions.chain(upsertions) {
        match changes.entry(user) {
            Entry::Vacant(entry) => {
                entry.insert(change);
            }
            Entry::Occupied(entry) if entry.get().is_ok() => {
                let text = "A user credential cannot be altered twice in the same request";
                *entry.into_mut() = Err(Refusal::new(ErrorCode::DuplicateResource, text));
            }
            // The first error stays.
            Entry::Occupied(_) => {}
        }
    }
    let results = changes.into_iter().map(|(user, change)| {
        let outcome = change.and_then(|record| record.map_or(Ok(()), |record| write(overlay, record)));
        let (error_code, error_message) = error_fields(&outcome);
        AlterUserScramCredentialsResult {
            user: user.to_owned(),
            error_code,
            error_message,
        }
    });
    AlterUserScramCredentialsReply {
        results: results.collect(),
    }
}

fn check_deletion(image: &Image, asked: &RemoveUserScramCredential, again: bool) -> Change {
    check_level(image)?;
    let mechanism = check_user(&asked.name, asked.mechanism)?;
    match image.scram_credential(&asked.name, mechanism) {
        Some(_) => Ok(Some(Record::RemoveUserScramCredential(asked.clone()))),
        None if again => Ok(None),
        None => {
            let text = "Attempt to delete a user credential that does not exist";
            Err(Refusal::new(ErrorCode::ResourceNotFound, text))
        }
    }
}

pub(super) fn check_credential(image: &Image, asked: &UserScramCredential) -> Change {
    check_level(image)?;
    let mechanism = check_user(&asked.name, asked.mechanism)?;
    let unacceptable = |text: &str| Err(Refusal::new(ErrorCode::UnacceptableCredential, text));
    if asked.iterations < ITERATIONS_MIN {
        return unacceptable("Too few iterations");
    }
    if asked.iterations > ITERATIONS_MAX {
        return unacceptable("Too many iterations");
    }
    if asked.name.len() > NAME_BYTES_MAX || asked.salt.len() > NAME_BYTES_MAX {
        return unacceptable("the user name or the salt is too long");
    }
    if [&asked.stored_key, &asked.server_key].map(|key| key.len()) != [mechanism.key_bytes(); 2] {
        return unacceptable("the salted password does not have the length of the mechanism's hash");
    }
    // One request may go beyond the limit, but not the next.
    if image.users().len() >= CREDENTIALS_MAX && image.scram_credential(&asked.name, mechanism).is_none() {
        return Err(too_much(format!(
            "the cluster has reached its limit of {CREDENTIALS_MAX} passwords"
        )));
    }
    Ok(Some(Record::UserScramCredential(asked.clone())))
}

fn check_user(name: &str, mechanism: i32) -> Result<ScramMechanism, Refusal> {
    if name.is_empty() {
        let text = "Username must not be empty";
        return Err(Refusal::new(ErrorCode::UnacceptableCredential, text));
    }
    let unknown = || Refusal::new(ErrorCode::UnsupportedSaslMechanism, "Unknown SCRAM mechanism");
    ScramMechanism::from_code(mechanism).ok_or_else(unknown)
}

fn check_level(image: &Image) -> Result<(), Refusal> {
    match image.lacks_security() {
        Some(text) => Err(Refusal::new(ErrorCode::UnsupportedVersion, text)),
        None => Ok(()),
    }
}

fn too_much(text: impl Into<String>) -> Refusal {
    Refusal::new(ErrorCode::PolicyViolation, text)
}

/// Adds a record if the entry has room for it.
pub(super) fn write(overlay: &mut Overlay, record: Record) -> Result<(), Refusal> {
    if overlay.bytes() >= ENTRY_BYTES_MAX {
        return Err(too_much(
            "the request has too many changes: send the rest in another request",
        ));
    }
    overlay.write(record);
    Ok(())
}

pub(super) fn create_rules(overlay: &mut Overlay, request: &CreateAccessRulesRequest) -> CreateAccessRulesReply {
    let results = request.rules.iter().map(|asked| {
        let (error_code, error_message) = error_fields(&create_rule(overlay, asked));
        CreateAccessRuleResult {
            error_code,
            error_message,
        }
    });
    CreateAccessRulesReply {
        results: results.collect(),
    }
}

pub(super) fn create_rule(overlay: &mut Overlay, asked: &schema::AccessRule) -> Result<(), Refusal> {
    check_level(overlay.image())?;
    let rule = check_rule(asked)?;
    let rules = overlay.image().access();
    if !rules.contains(rule) {
        if rules.len() >= RULES_MAX {
            return Err(too_much(format!(
                "the cluster has reached its limit of {RULES_MAX} ACLs"
            )));
        }
        write(overlay, Record::AccessRule(asked.clone()))?;
    }
    super::mirrors::make_rule_local(overlay, rule);
    Ok(())
}

pub(super) fn check_rule(asked: &schema::AccessRule) -> Result<AccessRule<'_>, Refusal> {
    let invalid = |text: String| Refusal::new(ErrorCode::InvalidRequest, text);
    let rule = AccessRule::from_message(asked).map_err(|error| invalid(error.to_string()))?;
    if rule.resource_type == ResourceType::Cluster && rule.resource_name != CLUSTER_NAME {
        let text = format!("The only valid name for the CLUSTER resource is {CLUSTER_NAME}");
        return Err(invalid(text));
    }
    if rule.resource_name.is_empty() {
        return Err(invalid("Invalid empty resource name".to_owned()));
    }
    let names = [rule.resource_name, rule.principal, rule.host];
    if names.iter().any(|name| name.len() > NAME_BYTES_MAX) {
        let text = format!("a name has more than {NAME_BYTES_MAX} bytes");
        return Err(invalid(text));
    }
    if !rule.principal.contains(':') {
        return Err(invalid(format!(
            "Could not parse principal from `{}` (no colon is present separating the principal type from the principal \
             name)",
            rule.principal
        )));
    }
    Ok(rule)
}

pub(super) fn delete_rules(overlay: &mut Overlay, request: &DeleteAccessRulesRequest) -> DeleteAccessRulesReply {
    let results = request.filters.iter().enumerate().map(|(position, filter)| {
        let outcome = if position < FILTERS_MAX {
            delete_matching(overlay, filter)
        } else {
            let text = format!("the request has more than {FILTERS_MAX} filters");
            Err(Refusal::new(ErrorCode::InvalidRequest, text))
        };
        let (error_code, error_message) = error_fields(&outcome);
        DeletedAccessRules {
            error_code,
            error_message,
            rules: outcome.unwrap_or_default(),
        }
    });
    DeleteAccessRulesReply {
        results: results.collect(),
    }
}

/// Deletes all rules that the filter finds, or none.
fn delete_matching(overlay: &mut Overlay, filter: &AccessRuleFilter) -> Result<Vec<schema::AccessRule>, Refusal> {
    check_level(overlay.image())?;
    let found = overlay.image().access().matching(filter);
    let found = found.map_err(|text| Refusal::new(ErrorCode::InvalidRequest, text))?;
    let rules: Vec<schema::AccessRule> = found.map(AccessRule::to_message).collect();
    let bytes: usize = rules.iter().map(Message::encoded_len).sum();
    if overlay.bytes() + bytes > ENTRY_BYTES_MAX {
        let text = "the filter matches too many ACLs to delete at once: use narrower filters";
        return Err(too_much(text));
    }
    for rule in &rules {
        overlay.write(Record::RemoveAccessRule(rule.clone()));
    }
    Ok(rules)
}
