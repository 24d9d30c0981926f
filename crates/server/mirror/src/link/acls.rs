//! Reads the source's ACLs and adds the selected ones here.

use std::collections::BTreeSet;

use klamm_client::Cluster;
use klamm_metadata::Image;
use klamm_metadata::access::{AccessRule, Operation, PatternType, Permission, ResourceType};
use klamm_metadata_records::metadata as schema;
use klamm_metadata_records::requests::controller_reply::Reply;
use klamm_metadata_records::requests::{CreateAccessRulesRequest, controller_request};
use klamm_mirroring::acls;
use klamm_mirroring::omission::{Kind, Omission};
use klamm_types::ErrorCode;
use klamm_wire::DescribeAclsRequest;
use klamm_wire::describe_acls_response::{AclDescription, DescribeAclsResource};

use super::cluster::{Peer, REQUEST_TIMEOUT};
use super::error::{Error, accepted, code_of};
use super::task::Round;

const ANY: i8 = 1;
const ALL_OPERATIONS: i8 = 2;
const RULES_PER_REQUEST: usize = 200;

pub(super) async fn copy(round: &Round, cluster: &Cluster, omitted: &mut Vec<Omission>) -> Result<(), Error> {
    let image = round.port.image();
    let topics = image
        .topics_of_mirror(&round.link.name)
        .filter(|topic| topic.follows_source());
    let topics: BTreeSet<&str> = topics.map(|topic| &*topic.name).collect();
    if !round.link.copy_acls || topics.is_empty() {
        return Ok(());
    }
    let missing = missing(&round.source, cluster, &image, &topics, omitted).await?;
    // A refused DENY rule must end the copy before any ALLOW rule is sent.
    for same_permission in Vec::from_iter(missing.chunk_by(|one, next| one.permission == next.permission)) {
        for rules in same_permission.chunks(RULES_PER_REQUEST) {
            let request =
                controller_request::Request::CreateAccessRules(CreateAccessRulesRequest { rules: rules.to_vec() });
            if let Reply::CreateAccessRules(reply) = round.port.submit(request, REQUEST_TIMEOUT).await? {
                for result in reply.results {
                    accepted(result.error_code, result.error_message)?;
                }
            }
            tracing::info!(
                mirror = round.link.name,
                count = rules.len(),
                "copied ACLs from the source"
            );
        }
    }
    Ok(())
}

/// The ACLs to add for these topics.
pub(super) async fn missing(
    source: &Peer,
    cluster: &Cluster,
    image: &Image,
    topics: &BTreeSet<&str>,
    omitted: &mut Vec<Omission>,
) -> Result<Vec<schema::AccessRule>, Error> {
    let request = DescribeAclsRequest {
        resource_type_filter: ANY,
        resource_name_filter: None,
        pattern_type_filter: ANY,
        principal_filter: None,
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
    };
    let reply = source.call_any(cluster, &request).await?;
    let response = reply
        .read::<DescribeAclsRequest<'_>>()
        .map_err(|error| source.failed(error))?;
    match code_of(response.error_code) {
        ErrorCode::None => {}
        ErrorCode::SecurityDisabled => omitted.push(Kind::Cluster.omit("ACLs", "the source has no authorizer")),
        code => return Err(source.refused("the ACLs", code)),
    }
    let mut rules = Vec::new();
    for resource in &response.resources {
        for acl in &resource.acls {
            match from_wire(resource, acl) {
                Some(rule) => rules.push(rule),
                None => omitted.push(Kind::Acl.omit(
                    format!("{} on {}", acl.principal, resource.resource_name),
                    "the resource type or the operation is unknown",
                )),
            }
        }
    }
    let selection = acls::select(&rules, &image.access().iter().collect(), topics);
    omitted.extend(selection.omitted);
    Ok(selection.missing.into_iter().map(AccessRule::to_message).collect())
}

fn from_wire<'a>(resource: &DescribeAclsResource<'a>, acl: &AclDescription<'a>) -> Option<AccessRule<'a>> {
    Some(AccessRule {
        resource_type: ResourceType::from_code(resource.resource_type)?,
        pattern_type: PatternType::from_code(resource.pattern_type)?,
        resource_name: resource.resource_name,
        principal: acl.principal,
        host: acl.host,
        operation: match acl.operation {
            ALL_OPERATIONS => None,
            code => Some(Operation::from_code(code)?),
        },
        permission: Permission::from_code(acl.permission_type)?,
    })
}
