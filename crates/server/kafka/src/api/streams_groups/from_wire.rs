//! Converts a StreamsGroupHeartbeat request to the coordinator's types, without checking it.

use klamm_coordinator::Client;
use klamm_coordinator::streams::{
    CopartitionGroup, Endpoint, Heartbeat, InternalTopic, Subtopology, Task, TaskIds, TaskOffsets, Topology,
};
use klamm_wire::streams_group_heartbeat_request::{self as wire, StreamsGroupHeartbeatRequest};

use crate::api::coordinator::owned;

pub(super) fn heartbeat(asked: &StreamsGroupHeartbeatRequest<'_>, version: i16, client: Client) -> Heartbeat {
    Heartbeat {
        version,
        member: asked.member_id.to_owned(),
        member_epoch: asked.member_epoch,
        endpoints_epoch: asked.endpoint_information_epoch,
        instance: owned(asked.instance_id),
        rack: owned(asked.rack_id),
        client,
        rebalance_timeout_ms: asked.rebalance_timeout_ms,
        topology: asked.topology.as_ref().map(|topology| Topology {
            epoch: topology.epoch,
            subtopologies: topology.subtopologies.iter().map(subtopology).collect(),
        }),
        active: asked.active_tasks.as_deref().map(tasks),
        standby: asked.standby_tasks.as_deref().map(tasks),
        warmup: asked.warmup_tasks.as_deref().map(tasks),
        process: owned(asked.process_id),
        endpoint: asked.user_endpoint.as_ref().map(|endpoint| Endpoint {
            host: endpoint.host.to_owned(),
            port: endpoint.port,
        }),
        tags: asked.client_tags.as_deref().map(pairs),
        offsets: asked.task_offsets.as_deref().map(offsets),
        end_offsets: asked.task_end_offsets.as_deref().map(offsets),
        requests_shutdown: asked.shutdown_application,
    }
}

fn subtopology(part: &wire::Subtopology<'_>) -> Subtopology {
    let names = |names: &[&str]| names.iter().map(|&name| name.to_owned()).collect();
    let groups = part.copartition_groups.iter().map(|group| CopartitionGroup {
        source_topics: group.source_topics.clone(),
        source_patterns: group.source_topic_regex.clone(),
        repartition_sources: group.repartition_source_topics.clone(),
    });
    Subtopology {
        id: part.subtopology_id.to_owned(),
        source_topics: names(&part.source_topics),
        source_patterns: names(&part.source_topic_regex),
        changelogs: part.state_changelog_topics.iter().map(internal_topic).collect(),
        repartition_sinks: names(&part.repartition_sink_topics),
        repartition_sources: part.repartition_source_topics.iter().map(internal_topic).collect(),
        copartition_groups: groups.collect(),
    }
}

fn internal_topic(topic: &wire::TopicInfo<'_>) -> InternalTopic {
    InternalTopic {
        name: topic.name.to_owned(),
        partitions: topic.partitions,
        replication_factor: topic.replication_factor,
        configs: pairs(&topic.topic_configs),
    }
}

fn tasks(lists: &[wire::TaskIds<'_>]) -> TaskIds {
    let mut tasks = TaskIds::new();
    for list in lists {
        let partitions = tasks.entry(list.subtopology_id.to_owned()).or_default();
        partitions.extend(&list.partitions);
    }
    tasks
}

fn offsets(offsets: &[wire::TaskOffset<'_>]) -> TaskOffsets {
    let task = |one: &wire::TaskOffset<'_>| Task {
        subtopology: one.subtopology_id.into(),
        partition: one.partition,
    };
    offsets.iter().map(|one| (task(one), one.offset)).collect()
}

fn pairs(pairs: &[wire::KeyValue<'_>]) -> Vec<(String, String)> {
    let pair = |pair: &wire::KeyValue<'_>| (pair.key.to_owned(), pair.value.to_owned());
    pairs.iter().map(pair).collect()
}
