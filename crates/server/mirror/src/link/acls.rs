//! Reads the source's ACLs, and has the controller add and remove their local copies.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::{StreamExt, stream};
use klamm_client::{Cluster, RawReply};
use klamm_metadata::Image;
use klamm_metadata::access::{AccessRule, Operation, PatternType, Permission, ResourceType};
use klamm_metadata::feature::SAFEGUARDS_LEVEL;
use klamm_metadata::mirror::{CopiedRules, MirroredTopic};
use klamm_metadata_records::requests::controller_reply::Reply;
use klamm_metadata_records::requests::{
    CreateAccessRulesRequest, MirrorRuleStep, UpdateMirrorRequest, controller_request,
};
use klamm_mirroring::acls::{self, Action, Local, Resource, Scope};
use klamm_mirroring::omission::{Kind, Omission};
use klamm_types::ErrorCode;
use klamm_wire::DescribeAclsRequest;
use klamm_wire::describe_acls_response::{AclDescription, DescribeAclsResource};

use super::cluster::{CONCURRENCY, Peer, REQUEST_TIMEOUT};
use super::error::{Error, accepted, code_of};
use super::task::{SyncContext, update};

const ANY: i8 = 1;
const ALL_OPERATIONS: i8 = 2;
const RULES_PER_REQUEST: usize = 200;

/// `groups` are the groups whose offsets the link copies.
pub(super) async fn copy(
    context: &SyncContext,
    cluster: &Cluster,
    groups: &BTreeSet<String>,
    omitted: &mut Vec<Omission>,
) -> Result<(), Error> {
    if !context.link.copy_acls {
        return Ok(());
    }
    let reply = describe(&context.source, cluster).await?;
    let Some(source) = read(&context.source, &reply, omitted)? else {
        return Ok(());
    };
    let image = context.port.image();
    let copied = image.mirror_rules(&context.link.name);
    let mut local = Local {
        rules: image.access(),
        copied: &copied,
        scopes: scopes(context, &image, &copied, groups).await?,
    };
    let mut plan = acls::plan(&source, &local);
    let mut checked = groups_in(copied.iter().map(|(rule, _)| rule));
    loop {
        // A new plan may have room for further groups.
        let planned = groups_in(plan.steps.iter().map(|&(_, rule)| rule));
        let new = Vec::from_iter(planned.difference(&checked).map(|&group| group.to_owned()));
        checked.extend(planned);
        let own_groups = own_groups(context, &image, new).await?;
        if own_groups.is_empty() {
            break;
        }
        local
            .scopes
            .retain(|&(kind, name), _| kind != ResourceType::Group || !own_groups.contains(name));
        for group in own_groups {
            let reason = "a group with this name reads this cluster's own topics; create its ACLs here";
            omitted.push(Kind::Acl.warn(format!("the ACLs on Group {group}"), reason));
        }
        plan = acls::plan(&source, &local);
    }
    omitted.extend(plan.omitted);
    if let Some(reason) = image.lacks_level(SAFEGUARDS_LEVEL, "revocations and local deletions") {
        omitted.push(Kind::Cluster.warn("ACLs", reason));
        let rules = plan.steps.into_iter().map(|(_, rule)| rule);
        let missing = Vec::from_iter(rules.filter(|&rule| !image.access().contains(rule)));
        return add_unrecorded(context, &missing).await;
    }
    for steps in plan.steps.chunks(RULES_PER_REQUEST) {
        let rule_steps = steps.iter().map(|&(action, rule)| MirrorRuleStep {
            rule: Some(rule.to_message()),
            action: action.into(),
        });
        let request = UpdateMirrorRequest {
            rule_steps: rule_steps.collect(),
            ..UpdateMirrorRequest::default()
        };
        update(&context.port, &context.link, request).await?;
        let count = |wanted| steps.iter().filter(|(action, _)| *action == wanted).count();
        let (copied, revoked) = (count(Action::Copy), count(Action::Revoke));
        tracing::info!(mirror = context.link.name, copied, revoked, "updated the copied ACLs");
    }
    Ok(())
}

/// How many ACLs a new link would add for these topics and groups.
pub(super) async fn preview(
    source: &Peer,
    cluster: &Cluster,
    image: &Image,
    topics: &BTreeSet<&str>,
    groups: &[String],
    omitted: &mut Vec<Omission>,
) -> Result<u64, Error> {
    let reply = describe(source, cluster).await?;
    let rules = read(source, &reply, omitted)?.unwrap_or_default();
    let topics = topics.iter().map(|&name| (ResourceType::Topic, name));
    let names = topics.chain(groups.iter().map(|name| (ResourceType::Group, name.as_str())));
    let copied = CopiedRules::default();
    let local = Local {
        rules: image.access(),
        copied: &copied,
        scopes: names.map(|name| (name, Scope::Mirrored)).collect(),
    };
    let plan = acls::plan(&rules, &local);
    omitted.extend(plan.omitted);
    let added = plan.steps.iter().filter(|&&(_, rule)| !image.access().contains(rule));
    Ok(added.count() as u64)
}

async fn scopes<'a>(
    context: &SyncContext,
    image: &'a Image,
    copied: &'a CopiedRules,
    groups: &'a BTreeSet<String>,
) -> Result<BTreeMap<Resource<'a>, Scope>, Error> {
    let mut scopes = BTreeMap::new();
    for topic in image.mirrored_topics().filter(|topic| topic.link == context.link.name) {
        let scope = if topic.follows_source() {
            Scope::Mirrored
        } else {
            Scope::Promoted
        };
        scopes.insert((ResourceType::Topic, &*topic.name), scope);
    }
    for group in groups {
        scopes.insert((ResourceType::Group, group.as_str()), Scope::Mirrored);
    }
    let has_promoted = scopes.values().any(|&scope| scope == Scope::Promoted);
    let known = BTreeSet::from_iter(copied.iter().map(|(rule, _)| (rule.resource_type, rule.resource_name)));
    for resource @ (resource_type, name) in known {
        let scope = match resource_type {
            _ if scopes.contains_key(&resource) => continue,
            ResourceType::Group if has_promoted && reads_promoted_topic(context, image, name).await? => Scope::Promoted,
            // The source may have removed the group, or hidden it for a while.
            ResourceType::Group => Scope::Mirrored,
            _ if image.topic_by_name(name).is_none() && context.link.wants(name) => Scope::Pending,
            _ => continue,
        };
        scopes.insert(resource, scope);
    }
    Ok(scopes)
}

fn groups_in<'a>(rules: impl Iterator<Item = AccessRule<'a>>) -> BTreeSet<&'a str> {
    let rules = rules.filter(|rule| rule.resource_type == ResourceType::Group);
    rules.map(|rule| rule.resource_name).collect()
}

/// The groups that have offsets in topics from elsewhere. The source's users must not gain rights on such a group.
async fn own_groups(context: &SyncContext, image: &Image, groups: Vec<String>) -> Result<BTreeSet<String>, Error> {
    let is_from_source = |topic: &Arc<MirroredTopic>| {
        let link = image.mirror_link(&topic.link);
        link.is_some_and(|link| link.source_cluster_id == context.link.source_cluster_id)
    };
    let reads = stream::iter(groups).map(|group| async move { (local_topics(context, &group).await, group) });
    let reads: Vec<_> = reads.buffer_unordered(CONCURRENCY).collect().await;
    let mut own = BTreeSet::new();
    for (topics, group) in reads {
        if !topics?
            .iter()
            .all(|name| image.mirrored_topic_by_name(name).is_some_and(is_from_source))
        {
            own.insert(group);
        }
    }
    Ok(own)
}

async fn reads_promoted_topic(context: &SyncContext, image: &Image, group: &str) -> Result<bool, Error> {
    let names = local_topics(context, group).await?;
    let mut topics = names.iter().filter_map(|name| image.mirrored_topic_by_name(name));
    Ok(topics.any(|topic| topic.link == context.link.name && !topic.follows_source()))
}

/// The topics in which the group has offsets here.
async fn local_topics(context: &SyncContext, group: &str) -> Result<BTreeSet<Arc<str>>, Error> {
    let local = &context.local;
    let (offsets, unreadable) = match local.ask(local.client.admin().try_group_offsets(group)).await {
        Err(error) if error.admin_code() == Some(ErrorCode::GroupIdNotFound) => return Ok(BTreeSet::new()),
        found => found?,
    };
    Ok(offsets
        .into_keys()
        .chain(unreadable.into_keys())
        .map(|key| key.topic)
        .collect())
}

/// Adds ACLs as an administrator does, for a metadata level that can't record their origin.
async fn add_unrecorded(context: &SyncContext, rules: &[AccessRule<'_>]) -> Result<(), Error> {
    // A refused DENY rule must end the copy before any ALLOW rule is sent.
    for same_permission in Vec::from_iter(rules.chunk_by(|one, next| one.permission == next.permission)) {
        for rules in same_permission.chunks(RULES_PER_REQUEST) {
            let rules = rules.iter().map(|rule| rule.to_message()).collect();
            let request = controller_request::Request::CreateAccessRules(CreateAccessRulesRequest { rules });
            if let Reply::CreateAccessRules(reply) = context.port.submit(request, REQUEST_TIMEOUT).await? {
                for result in reply.results {
                    accepted(result.error_code, result.error_message)?;
                }
            }
        }
    }
    Ok(())
}

async fn describe(source: &Peer, cluster: &Cluster) -> Result<RawReply, Error> {
    let request = DescribeAclsRequest {
        resource_type_filter: ANY,
        resource_name_filter: None,
        pattern_type_filter: ANY,
        principal_filter: None,
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
    };
    source.call_any(cluster, &request).await
}

/// `None` if the source does not show its ACLs, which must not be taken for a revocation of all of them.
fn read<'a>(
    source: &Peer,
    reply: &'a RawReply,
    omitted: &mut Vec<Omission>,
) -> Result<Option<Vec<AccessRule<'a>>>, Error> {
    let response = reply
        .read::<DescribeAclsRequest<'_>>()
        .map_err(|error| source.failed(error))?;
    let hidden = match code_of(response.error_code) {
        ErrorCode::None => None,
        ErrorCode::SecurityDisabled => Some(Kind::Cluster.omit("ACLs", "the source has no authorizer")),
        ErrorCode::ClusterAuthorizationFailed => {
            Some(Kind::Acl.missing("all ACLs", "the source's user needs DESCRIBE on the cluster"))
        }
        code => return Err(source.refused("the ACLs", code)),
    };
    if hidden.is_some() {
        omitted.extend(hidden);
        return Ok(None);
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
    Ok(Some(rules))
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
