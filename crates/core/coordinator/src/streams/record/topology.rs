//! Converts a topology to and from the value of record type 23.

use klamm_wire::{StreamsGroupTopologyValue, streams_group_topology_value as stored};

use crate::streams::{CopartitionGroup, InternalTopic, Subtopology, Topology};

pub(super) fn to_value(topology: &Topology) -> StreamsGroupTopologyValue<'_> {
    let subtopologies = topology.subtopologies.iter().map(|part| {
        let groups = part.copartition_groups.iter().map(|group| stored::CopartitionGroup {
            source_topics: group.source_topics.clone(),
            source_topic_regex: group.source_patterns.clone(),
            repartition_source_topics: group.repartition_sources.clone(),
        });
        stored::Subtopology {
            subtopology_id: &part.id,
            source_topics: borrowed(&part.source_topics),
            source_topic_regex: borrowed(&part.source_patterns),
            state_changelog_topics: part.changelogs.iter().map(topic_value).collect(),
            repartition_sink_topics: borrowed(&part.repartition_sinks),
            repartition_source_topics: part.repartition_sources.iter().map(topic_value).collect(),
            copartition_groups: groups.collect(),
        }
    });
    StreamsGroupTopologyValue {
        epoch: topology.epoch,
        subtopologies: subtopologies.collect(),
    }
}

pub(super) fn from_value(value: StreamsGroupTopologyValue<'_>) -> Topology {
    let subtopologies = value.subtopologies.into_iter().map(|part| {
        let groups = part.copartition_groups.into_iter().map(|group| CopartitionGroup {
            source_topics: group.source_topics,
            source_patterns: group.source_topic_regex,
            repartition_sources: group.repartition_source_topics,
        });
        Subtopology {
            id: part.subtopology_id.to_owned(),
            source_topics: owned(&part.source_topics),
            source_patterns: owned(&part.source_topic_regex),
            changelogs: part.state_changelog_topics.iter().map(topic).collect(),
            repartition_sinks: owned(&part.repartition_sink_topics),
            repartition_sources: part.repartition_source_topics.iter().map(topic).collect(),
            copartition_groups: groups.collect(),
        }
    });
    Topology {
        epoch: value.epoch,
        subtopologies: subtopologies.collect(),
    }
}

fn topic_value(topic: &InternalTopic) -> stored::TopicInfo<'_> {
    let configs = topic.configs.iter();
    stored::TopicInfo {
        name: &topic.name,
        partitions: topic.partitions,
        replication_factor: topic.replication_factor,
        topic_configs: configs.map(|(key, value)| stored::TopicConfig { key, value }).collect(),
    }
}

fn topic(value: &stored::TopicInfo<'_>) -> InternalTopic {
    let configs = value.topic_configs.iter();
    InternalTopic {
        name: value.name.to_owned(),
        partitions: value.partitions,
        replication_factor: value.replication_factor,
        configs: configs.map(|it| (it.key.to_owned(), it.value.to_owned())).collect(),
    }
}

fn borrowed(names: &[String]) -> Vec<&str> {
    names.iter().map(String::as_str).collect()
}

fn owned(names: &[&str]) -> Vec<String> {
    names.iter().map(|&name| name.to_owned()).collect()
}
