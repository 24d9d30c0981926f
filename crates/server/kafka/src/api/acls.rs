//! DescribeAcls (29), CreateAcls (30) and DeleteAcls (31): ACLs, which the controller changes.
//!
//! As long as the broker's settings turn ACLs off, each is answered as Apache Kafka does without an authorizer.
//! Tools such as MirrorMaker then go on without them.

use klamm_broker::access::AccessMode;
use klamm_broker::backend::RequestError;
use klamm_metadata::access::{AccessRule, FILTERS_MAX};
use klamm_metadata_records::metadata;
use klamm_metadata_records::requests::{self, AccessRuleFilter, DeletedAccessRules};
use klamm_types::ErrorCode;
use klamm_wire::create_acls_response::AclCreationResult;
use klamm_wire::delete_acls_request::DeleteAclsFilter;
use klamm_wire::delete_acls_response::{DeleteAclsFilterResult, DeleteAclsMatchingAcl};
use klamm_wire::describe_acls_response::{AclDescription, DescribeAclsResource};
use klamm_wire::{
    CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest, DeleteAclsResponse, DescribeAclsRequest,
    DescribeAclsResponse,
};
use tokio::time::Instant;

use crate::access::may_describe_cluster;
use crate::context::Client;
use crate::net::request::{Answer, Request};
use crate::topics::{code_number, message};

use super::controller;
use super::users::{TIMEOUT, check_change};

pub(crate) fn describe(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: DescribeAclsRequest<'_> = request.decode(&body)?;
    let filter = AccessRuleFilter {
        resource_type: asked.resource_type_filter.into(),
        pattern_type: asked.pattern_type_filter.into(),
        resource_name: asked.resource_name_filter.map(str::to_owned),
        principal: asked.principal_filter.map(str::to_owned),
        host: asked.host_filter.map(str::to_owned),
        operation: asked.operation.into(),
        permission: asked.permission_type.into(),
    };
    let image = client.image();
    let found = check_mode(client).and_then(|()| {
        may_describe_cluster(client)?;
        let found = image.access().matching(&filter);
        found.map_err(|text| refusal(ErrorCode::InvalidRequest, text))
    });
    match found {
        Ok(found) => {
            let rules: Vec<AccessRule<'_>> = found.collect();
            let pattern = |rule: &AccessRule<'_>| (rule.resource_type, rule.pattern_type);
            let same = |one: &AccessRule<'_>, next: &AccessRule<'_>| {
                pattern(one) == pattern(next) && one.resource_name == next.resource_name
            };
            request.answer(&DescribeAclsResponse {
                resources: rules.chunk_by(same).filter_map(described).collect(),
                ..Default::default()
            })
        }
        Err(error) => request.answer(&DescribeAclsResponse {
            error_code: error.code.code(),
            error_message: Some(&error.message),
            ..Default::default()
        }),
    }
}

/// The rules of one pattern.
fn described<'a>(rules: &[AccessRule<'a>]) -> Option<DescribeAclsResource<'a>> {
    let first = rules.first()?;
    let acls = rules.iter().map(|rule| AclDescription {
        principal: rule.principal,
        host: rule.host,
        operation: rule.operation_code(),
        permission_type: rule.permission.code(),
    });
    Some(DescribeAclsResource {
        resource_type: first.resource_type.code(),
        resource_name: first.resource_name,
        pattern_type: first.pattern_type.code(),
        acls: acls.collect(),
    })
}

pub(crate) async fn create(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: CreateAclsRequest<'_> = request.decode(&body)?;
    let outcome = match may_change(client, body.len()) {
        Ok(()) => controller::submit(client, creation(&asked), TIMEOUT).await,
        Err(refused) => Err(refused),
    };
    let result = |error_code, error_message| AclCreationResult {
        error_code,
        error_message: Some(error_message),
    };
    let results = match &outcome {
        Ok(reply) => {
            let results = reply.results.iter();
            let results = results.map(|one| result(code_number(one.error_code), one.error_message.as_str()));
            results.collect()
        }
        Err(error) => vec![result(error.code.code(), &error.message); asked.creations.len()],
    };
    request.answer(&CreateAclsResponse {
        results,
        ..Default::default()
    })
}

fn creation(asked: &CreateAclsRequest<'_>) -> requests::CreateAccessRulesRequest {
    let rules = asked.creations.iter().map(|creation| metadata::AccessRule {
        resource_type: creation.resource_type.into(),
        pattern_type: creation.resource_pattern_type.into(),
        resource_name: creation.resource_name.to_owned(),
        principal: creation.principal.to_owned(),
        host: creation.host.to_owned(),
        operation: creation.operation.into(),
        permission: creation.permission_type.into(),
    });
    requests::CreateAccessRulesRequest { rules: rules.collect() }
}

pub(crate) async fn delete(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: DeleteAclsRequest<'_> = request.decode(&body)?;
    let mut results = Vec::new();
    let outcome = match may_change(client, body.len()) {
        Ok(()) => delete_by(client, &asked.filters, &mut results).await,
        Err(refused) => Err(refused),
    };
    let decided = results.iter().map(|result| DeleteAclsFilterResult {
        error_code: code_number(result.error_code),
        error_message: message(&result.error_message),
        matching_acls: result.rules.iter().map(deleted).collect(),
    });
    let mut filter_results: Vec<DeleteAclsFilterResult<'_>> = decided.collect();
    if let Err(error) = &outcome {
        let failed = DeleteAclsFilterResult {
            error_code: error.code.code(),
            error_message: Some(&error.message),
            matching_acls: Vec::new(),
        };
        filter_results.resize(asked.filters.len(), failed);
    }
    request.answer(&DeleteAclsResponse {
        filter_results,
        ..Default::default()
    })
}

/// Adds a result for each filter. The controller takes a limited number of them at a time, so an error may come after
/// some results.
async fn delete_by(
    client: &Client,
    filters: &[DeleteAclsFilter<'_>],
    results: &mut Vec<DeletedAccessRules>,
) -> Result<(), RequestError> {
    let until = Instant::now() + TIMEOUT;
    for filters in filters.chunks(FILTERS_MAX) {
        let request = requests::DeleteAccessRulesRequest {
            filters: filters.iter().map(filter).collect(),
        };
        let left = until.saturating_duration_since(Instant::now());
        results.extend(controller::submit(client, request, left).await?.results);
    }
    Ok(())
}

fn filter(asked: &DeleteAclsFilter<'_>) -> AccessRuleFilter {
    AccessRuleFilter {
        resource_type: asked.resource_type_filter.into(),
        pattern_type: asked.pattern_type_filter.into(),
        resource_name: asked.resource_name_filter.map(str::to_owned),
        principal: asked.principal_filter.map(str::to_owned),
        host: asked.host_filter.map(str::to_owned),
        operation: asked.operation.into(),
        permission: asked.permission_type.into(),
    }
}

fn deleted(rule: &metadata::AccessRule) -> DeleteAclsMatchingAcl<'_> {
    // The controller only has rules whose numbers are Kafka's.
    let number = |number: i32| i8::try_from(number).unwrap_or(0);
    DeleteAclsMatchingAcl {
        error_code: 0,
        error_message: None,
        resource_type: number(rule.resource_type),
        resource_name: &rule.resource_name,
        pattern_type: number(rule.pattern_type),
        principal: &rule.principal,
        host: &rule.host,
        operation: number(rule.operation),
        permission_type: number(rule.permission),
    }
}

fn may_change(client: &Client, bytes: usize) -> Result<(), RequestError> {
    check_mode(client)?;
    check_change(client, bytes)
}

fn check_mode(client: &Client) -> Result<(), RequestError> {
    match client.shared.settings.access.mode {
        AccessMode::Off => Err(refusal(ErrorCode::SecurityDisabled, "No Authorizer is configured.")),
        AccessMode::Report | AccessMode::On => Ok(()),
    }
}

fn refusal(code: ErrorCode, text: &str) -> RequestError {
    RequestError {
        code,
        message: text.to_owned(),
    }
}
