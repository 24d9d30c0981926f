//! Converts the coordinator's replies about streams groups to Kafka's messages.

use std::collections::{BTreeMap, BTreeSet};

use klamm_coordinator::streams::{
    Assignment, Described, DescribedMember, HeartbeatReply, InternalTopic, Status, Subtopology, TaskIds, TaskOffsets,
};
use klamm_metadata::config::STREAMS_ASSIGNOR;
use klamm_wire::streams_group_describe_response as describe;
use klamm_wire::streams_group_heartbeat_response::{self as heartbeat, StreamsGroupHeartbeatResponse};

pub(super) fn heartbeat<'a>(member_id: &'a str, reply: &'a HeartbeatReply) -> StreamsGroupHeartbeatResponse<'a> {
    let statuses = reply.statuses.iter().map(|status| heartbeat::Status {
        status_code: status.code as i8,
        status_detail: &status.detail,
    });
    let endpoints = reply.endpoints.as_ref().map(|endpoints| {
        let endpoints = endpoints.iter().map(|one| heartbeat::EndpointToPartitions {
            user_endpoint: heartbeat::Endpoint {
                host: &one.endpoint.host,
                port: one.endpoint.port,
            },
            active_partitions: partitions(&one.active),
            standby_partitions: partitions(&one.standby),
        });
        endpoints.collect()
    });
    let assignment = reply.assignment.as_ref();
    StreamsGroupHeartbeatResponse {
        member_id,
        member_epoch: reply.member_epoch,
        heartbeat_interval_ms: reply.interval_ms,
        task_offset_interval_ms: reply.task_offset_interval_ms,
        acceptable_recovery_lag: reply.acceptable_recovery_lag,
        topology_description_required: reply.needs_description,
        status: Some(statuses.collect()),
        // A client accepts all three lists or none.
        active_tasks: assignment.map(|tasks| assigned_tasks(&tasks.active)),
        standby_tasks: assignment.map(|tasks| assigned_tasks(&tasks.standby)),
        warmup_tasks: assignment.map(|tasks| assigned_tasks(&tasks.warmup)),
        endpoint_information_epoch: reply.endpoints_epoch,
        partitions_by_user_endpoint: endpoints,
        ..Default::default()
    }
}

fn assigned_tasks(tasks: &TaskIds) -> Vec<heartbeat::TaskIds<'_>> {
    let lists = tasks.iter().map(|(id, partitions)| heartbeat::TaskIds {
        subtopology_id: id,
        partitions: partitions.iter().copied().collect(),
    });
    lists.collect()
}

fn partitions(topics: &BTreeMap<String, BTreeSet<i32>>) -> Vec<heartbeat::TopicPartition<'_>> {
    let topics = topics.iter().map(|(topic, partitions)| heartbeat::TopicPartition {
        topic,
        partitions: partitions.iter().copied().collect(),
    });
    topics.collect()
}

/// Leaves out the group's id, its statuses, its topology description and the client's permissions.
pub(super) fn described(group: &Described) -> describe::DescribedGroup<'_> {
    describe::DescribedGroup {
        group_state: group.state,
        assignor_name: Some(STREAMS_ASSIGNOR),
        group_epoch: group.epoch,
        assignment_epoch: group.assignment_epoch,
        topology: Some(describe::Topology {
            epoch: group.topology.epoch,
            subtopologies: Some(group.topology.subtopologies.iter().map(subtopology).collect()),
        }),
        members: group.members.iter().map(member).collect(),
        ..Default::default()
    }
}

pub(super) fn described_statuses(statuses: &[Status]) -> Vec<describe::Status<'_>> {
    let statuses = statuses.iter().map(|status| describe::Status {
        status_code: status.code as i8,
        status_detail: &status.detail,
    });
    statuses.collect()
}

fn subtopology(part: &Subtopology) -> describe::Subtopology<'_> {
    describe::Subtopology {
        subtopology_id: &part.id,
        source_topics: part.source_topics.iter().map(String::as_str).collect(),
        repartition_sink_topics: part.repartition_sinks.iter().map(String::as_str).collect(),
        state_changelog_topics: part.changelogs.iter().map(internal_topic).collect(),
        repartition_source_topics: part.repartition_sources.iter().map(internal_topic).collect(),
    }
}

fn internal_topic(topic: &InternalTopic) -> describe::TopicInfo<'_> {
    describe::TopicInfo {
        name: &topic.name,
        partitions: topic.partitions,
        replication_factor: topic.replication_factor,
        topic_configs: pairs(&topic.configs),
    }
}

fn member(member: &DescribedMember) -> describe::Member<'_> {
    let profile = &member.profile;
    describe::Member {
        member_id: &member.member,
        member_epoch: member.epoch,
        instance_id: profile.instance.as_deref(),
        rack_id: profile.rack.as_deref(),
        client_id: &profile.client.id,
        client_host: &profile.client.host,
        topology_epoch: profile.topology_epoch,
        process_id: &profile.process,
        user_endpoint: profile.endpoint.as_ref().map(|endpoint| describe::Endpoint {
            host: &endpoint.host,
            port: endpoint.port,
        }),
        client_tags: pairs(&profile.tags),
        task_offsets: offsets(&member.offsets),
        task_end_offsets: offsets(&member.end_offsets),
        assignment: assignment(&member.assignment),
        target_assignment: assignment(&member.target),
        ..Default::default()
    }
}

fn offsets(offsets: &TaskOffsets) -> Vec<describe::TaskOffset<'_>> {
    let offsets = offsets.iter().map(|(task, &offset)| describe::TaskOffset {
        subtopology_id: &task.subtopology,
        partition: task.partition,
        offset,
    });
    offsets.collect()
}

fn assignment(assignment: &Assignment) -> describe::Assignment<'_> {
    describe::Assignment {
        active_tasks: described_tasks(&assignment.active),
        standby_tasks: described_tasks(&assignment.standby),
        warmup_tasks: described_tasks(&assignment.warmup),
    }
}

fn described_tasks(tasks: &TaskIds) -> Vec<describe::TaskIds<'_>> {
    let lists = tasks.iter().map(|(id, partitions)| describe::TaskIds {
        subtopology_id: id,
        partitions: partitions.iter().copied().collect(),
    });
    lists.collect()
}

fn pairs(pairs: &[(String, String)]) -> Vec<describe::KeyValue<'_>> {
    let pairs = pairs.iter().map(|(key, value)| describe::KeyValue { key, value });
    pairs.collect()
}
