//! DescribeAcls, CreateAcls and DeleteAcls: refused while ACLs are off, and otherwise passed on to the
//! controller.

use klamm_broker::access::AccessMode;
use klamm_broker::backend::RequestError;
use klamm_metadata::access::FILTERS_MAX;
use klamm_metadata::feature::SECURITY_LEVEL;
use klamm_metadata_records::metadata::AccessRule;
use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_metadata_records::requests::{self, controller_reply as reply, controller_request as request};
use klamm_security::Principal;
use klamm_types::ErrorCode;
use klamm_wire::create_acls_request::AclCreation;
use klamm_wire::create_acls_response::AclCreationResult;
use klamm_wire::delete_acls_request::DeleteAclsFilter;
use klamm_wire::delete_acls_response::{DeleteAclsFilterResult, DeleteAclsMatchingAcl};
use klamm_wire::describe_acls_response::{AclDescription, DescribeAclsResource};
use klamm_wire::{
    CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest, DeleteAclsResponse, DescribeAclsRequest,
    DescribeAclsResponse,
};

use crate::client::Front;
use crate::fake::Fake;
use crate::topic_changes::{front, not_controller};
use crate::world::World;

#[tokio::test]
async fn access_rules_are_refused_as_without_an_authorizer() {
    let front = front(vec![]).await;
    let error_code = ErrorCode::SecurityDisabled.code();
    let error_message = Some("No Authorizer is configured.");
    for version in 1..=3 {
        let answer = front.call(&DescribeAclsRequest::default(), version).await;
        let expected = DescribeAclsResponse {
            error_code,
            error_message,
            ..Default::default()
        };
        assert_eq!(answer.read::<DescribeAclsRequest<'_>>(), expected);

        let creations = vec![AclCreation::default(); 2];
        let answer = front.call(&CreateAclsRequest { creations }, version).await;
        let refused = AclCreationResult {
            error_code,
            error_message,
        };
        let expected = CreateAclsResponse {
            results: vec![refused; 2],
            ..Default::default()
        };
        assert_eq!(answer.read::<CreateAclsRequest<'_>>(), expected);

        let filters = vec![DeleteAclsFilter::default(); 2];
        let answer = front.call(&DeleteAclsRequest { filters }, version).await;
        let refused = DeleteAclsFilterResult {
            error_code,
            error_message,
            matching_acls: vec![],
        };
        let expected = DeleteAclsResponse {
            filter_results: vec![refused; 2],
            ..Default::default()
        };
        assert_eq!(answer.read::<DeleteAclsRequest<'_>>(), expected);
    }
    assert!(front.fake.with(|state| state.submitted.is_empty()));
}

/// Allows alice an operation with a topic.
fn rule(topic: &str, operation: i32) -> AccessRule {
    AccessRule {
        resource_type: 2,
        pattern_type: 3,
        resource_name: topic.to_owned(),
        principal: "User:alice".to_owned(),
        host: "*".to_owned(),
        operation,
        permission: 3,
    }
}

/// A front end with ACLs, whose clients may do everything.
async fn secured(level: u32, replies: Vec<Result<reply::Reply, RequestError>>) -> Front {
    let mut world = World::three();
    world.level(level);
    if level >= SECURITY_LEVEL {
        for (topic, operation) in [("u", 3), ("t", 4), ("t", 3)] {
            world.apply(Record::AccessRule(rule(topic, operation)));
        }
    }
    let fake = Fake::new(world);
    fake.with(|state| state.replies.extend(replies));
    let settings = |settings: &mut klamm_kafka::Settings| {
        settings.access.mode = AccessMode::On;
        settings.access.super_users = vec![Principal::anonymous()];
    };
    Front::start_with(fake, settings).await
}

#[tokio::test]
async fn rules_are_listed_by_what_they_are_about() {
    let front = secured(SECURITY_LEVEL, vec![]).await;
    let mut asked = DescribeAclsRequest {
        resource_type_filter: 1,
        resource_name_filter: None,
        pattern_type_filter: 1,
        principal_filter: None,
        host_filter: None,
        operation: 1,
        permission_type: 1,
    };
    let acl = |operation| AclDescription {
        principal: "User:alice",
        host: "*",
        operation,
        permission_type: 3,
    };
    let resource = |resource_name, acls| DescribeAclsResource {
        resource_type: 2,
        resource_name,
        pattern_type: 3,
        acls,
    };
    let answer = front.call(&asked, 3).await;
    let expected = DescribeAclsResponse {
        resources: vec![resource("t", vec![acl(3), acl(4)]), resource("u", vec![acl(3)])],
        ..Default::default()
    };
    assert_eq!(answer.read::<DescribeAclsRequest<'_>>(), expected);

    asked.operation = 99;
    let answer = front.call(&asked, 3).await;
    assert_eq!(answer.read::<DescribeAclsRequest<'_>>().error_code, 42);
}

#[tokio::test]
async fn a_creation_reaches_the_controller() {
    let result = |error_code, text: &str| requests::CreateAccessRuleResult {
        error_code,
        error_message: text.to_owned(),
    };
    let decided = requests::CreateAccessRulesReply {
        results: vec![result(0, ""), result(42, "why")],
    };
    let front = secured(SECURITY_LEVEL, vec![Ok(reply::Reply::CreateAccessRules(decided))]).await;
    let creation = |operation| AclCreation {
        resource_type: 2,
        resource_name: "t",
        resource_pattern_type: 3,
        principal: "User:alice",
        host: "*",
        operation,
        permission_type: 3,
    };
    let asked = CreateAclsRequest {
        creations: vec![creation(2), creation(1)],
    };
    let told = |error_code, text| AclCreationResult {
        error_code,
        error_message: Some(text),
    };
    let answer = front.call(&asked, 3).await;
    let results = answer.read::<CreateAclsRequest<'_>>().results;
    assert_eq!(results, [told(0, ""), told(42, "why")]);
    let expected = requests::CreateAccessRulesRequest {
        rules: vec![rule("t", 2), rule("t", 1)],
    };
    assert_eq!(front.submitted().0, request::Request::CreateAccessRules(expected));

    let older = secured(SECURITY_LEVEL - 1, vec![]).await;
    let answer = older.call(&asked, 3).await;
    for result in answer.read::<CreateAclsRequest<'_>>().results {
        assert_eq!(result.error_code, ErrorCode::UnsupportedVersion.code());
        assert!(result.error_message.unwrap().contains("klamm cluster upgrade"));
    }
}

#[tokio::test]
async fn many_filters_reach_the_controller_in_parts() {
    let deleted = requests::DeletedAccessRules {
        rules: vec![rule("t", 3)],
        ..Default::default()
    };
    let mut results = vec![requests::DeletedAccessRules::default(); FILTERS_MAX];
    results[0] = deleted;
    let decided = reply::Reply::DeleteAccessRules(requests::DeleteAccessRulesReply { results });
    let front = secured(SECURITY_LEVEL, vec![Ok(decided), Err(not_controller())]).await;
    let filter = DeleteAclsFilter {
        resource_type_filter: 2,
        resource_name_filter: Some("t"),
        pattern_type_filter: 2,
        principal_filter: None,
        host_filter: Some("*"),
        operation: 1,
        permission_type: 3,
    };
    let asked = DeleteAclsRequest {
        filters: vec![filter; FILTERS_MAX + 1],
    };
    let answer = front.call(&asked, 3).await;
    let results = answer.read::<DeleteAclsRequest<'_>>().filter_results;
    let matching = DeleteAclsMatchingAcl {
        error_code: 0,
        error_message: None,
        resource_type: 2,
        resource_name: "t",
        pattern_type: 3,
        principal: "User:alice",
        host: "*",
        operation: 3,
        permission_type: 3,
    };
    assert_eq!(results.len(), FILTERS_MAX + 1);
    assert_eq!((results[0].error_code, &results[0].matching_acls), (0, &vec![matching]));
    assert_eq!((results[1].error_code, &results[1].matching_acls), (0, &vec![]));
    assert_eq!(results[FILTERS_MAX].error_code, ErrorCode::RequestTimedOut.code());
    let asked = requests::AccessRuleFilter {
        resource_type: 2,
        pattern_type: 2,
        resource_name: Some("t".to_owned()),
        principal: None,
        host: Some("*".to_owned()),
        operation: 1,
        permission: 3,
    };
    let expected = requests::DeleteAccessRulesRequest { filters: vec![asked] };
    assert_eq!(front.submitted().0, request::Request::DeleteAccessRules(expected));
}
