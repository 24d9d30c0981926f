//! Describes streams groups (KIP-1071). Listing, deletion, offsets and settings are the same as for consumer groups.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use klamm_wire::streams_group_describe_response::{self as wire, DescribedGroup};
use klamm_wire::{ApiKey, StreamsGroupDescribeRequest};

use super::groups::{STREAMS, describing};
use super::{Admin, AdminError, GroupDescription, GroupMember, GroupState, GroupType, Kind, accept, decode, required};
use crate::consumer::TopicPartition;

/// Version 0 of the response does not name the assignor, because there was only one.
const ASSIGNOR: &str = "sticky";

/// The group of a Kafka Streams application that runs with `group.protocol=streams`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StreamsGroup {
    /// Each member is a stream thread. Its assignment has the input partitions of its active tasks.
    pub group: GroupDescription,
    pub topology_epoch: i32,
    pub subtopologies: Vec<Subtopology>,
    /// In the order of the group's members.
    pub threads: Vec<StreamThread>,
    /// Why the application cannot run, such as a missing source topic. Apache Kafka does not report it.
    pub statuses: Vec<String>,
}

/// A part of a topology. It has one task for each partition of its largest input.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Subtopology {
    pub id: String,
    pub source_topics: Vec<String>,
    pub repartition_sources: Vec<String>,
    pub repartition_sinks: Vec<String>,
    /// A source topic may double as a changelog.
    pub changelogs: Vec<String>,
}

/// The process and the tasks of a member.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StreamThread {
    /// The same for all threads of an instance.
    pub process_id: String,
    /// The instance's `application.server`.
    pub endpoint: Option<String>,
    pub tasks: StreamTasks,
    /// The thread's tasks once other threads have released theirs.
    pub target: StreamTasks,
    /// How many changelog offsets a task had yet to restore at the thread's last report, by subtopology id and partition.
    pub task_lags: BTreeMap<(String, i32), i64>,
}

/// Tasks, as partitions by subtopology id.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct StreamTasks {
    pub active: BTreeMap<String, BTreeSet<i32>>,
    pub standby: BTreeMap<String, BTreeSet<i32>>,
    pub warmup: BTreeMap<String, BTreeSet<i32>>,
}

impl StreamsGroup {
    /// Each member with its process and tasks.
    pub fn members(&self) -> impl Iterator<Item = (&GroupMember, &StreamThread)> {
        self.group.members.iter().zip(&self.threads)
    }

    /// The topics that the application reads but does not own.
    pub fn source_topics(&self) -> BTreeSet<&str> {
        let sources = self.subtopologies.iter().flat_map(|part| &part.source_topics);
        sources.map(String::as_str).collect()
    }

    /// The repartition topics and changelogs, without the source topics that double as changelogs.
    pub fn internal_topics(&self) -> BTreeSet<&str> {
        let (sources, parts) = (self.source_topics(), self.subtopologies.iter());
        let topics = parts.flat_map(|part| part.repartition_sources.iter().chain(&part.changelogs));
        let topics = topics.map(String::as_str);
        topics.filter(|topic| !sources.contains(topic)).collect()
    }
}

impl Subtopology {
    /// The source topics and repartition topics that the tasks read.
    pub fn inputs(&self) -> impl Iterator<Item = &str> {
        let inputs = self.source_topics.iter().chain(&self.repartition_sources);
        inputs.map(String::as_str)
    }
}

impl Admin {
    /// A streams group with its topology and tasks.
    ///
    /// ```no_run
    /// # async fn example(client: klamm_client::Client) -> Result<(), klamm_client::admin::AdminError> {
    /// let application = client.admin().describe_streams_group("word-count").await?;
    /// for (member, thread) in application.members() {
    ///     println!("{} runs {:?}", member.client_id, thread.tasks.active);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// `GROUP_ID_NOT_FOUND`, also for other kinds of group, or the coordinator can't be reached for `api_timeout`.
    pub async fn describe_streams_group(&self, group_id: &str) -> Result<StreamsGroup, AdminError> {
        self.retry(Kind::Read, || self.describe_streams(group_id)).await
    }

    pub(super) async fn describe_streams(&self, group_id: &str) -> Result<StreamsGroup, AdminError> {
        let request = StreamsGroupDescribeRequest {
            group_ids: vec![group_id],
            include_statuses: true,
            ..Default::default()
        };
        let reply = self.call_coordinator(group_id, &request).await?;
        let response = decode::<StreamsGroupDescribeRequest<'_>>(&reply)?;
        let group = required(response.groups.first(), ApiKey::StreamsGroupDescribe, group_id)?;
        accept(&describing(group_id), group.error_code, group.error_message)?;
        let mut described = streams_group(group);
        self.drop_absent_partitions(&mut described).await?;
        Ok(described)
    }

    /// If a subtopology's inputs differ in size, its last tasks have no partition of the smaller ones.
    async fn drop_absent_partitions(&self, described: &mut StreamsGroup) -> Result<(), AdminError> {
        let parts = described.subtopologies.iter();
        let merging = parts.filter(|part| part.inputs().nth(1).is_some());
        let names = Vec::from_iter(BTreeSet::from_iter(merging.flat_map(Subtopology::inputs)));
        if names.is_empty() || described.threads.is_empty() {
            return Ok(());
        }
        let topics = self.describe_topics(&names).await?;
        let counts = BTreeMap::from_iter(topics.iter().map(|topic| (topic.name.as_str(), topic.partitions.len())));
        let exists = |one: &TopicPartition| {
            let count = counts.get(&*one.topic);
            count.is_none_or(|&count| usize::try_from(one.partition.0).is_ok_and(|number| number < count))
        };
        for member in &mut described.group.members {
            member.assignment.retain(exists);
            member.target.iter_mut().for_each(|target| target.retain(exists));
        }
        Ok(())
    }
}

fn streams_group(group: &DescribedGroup<'_>) -> StreamsGroup {
    let topology = group.topology.as_ref();
    let parts = topology.into_iter().flat_map(|one| one.subtopologies.iter().flatten());
    let mut subtopologies: Vec<Subtopology> = parts.map(subtopology).collect();
    // The ids are numbers.
    subtopologies.sort_by(|one, other| (one.id.len(), &one.id).cmp(&(other.id.len(), &other.id)));
    let mut members = Vec::from_iter(&group.members);
    members.sort_by_key(|member| member.member_id);
    let threads: Vec<StreamThread> = members.iter().copied().map(thread).collect();
    let members = members.iter().zip(&threads);
    let members = members.map(|(one, thread)| member(one, thread, &subtopologies));
    let statuses = group.statuses.iter().map(|status| status.status_detail.to_owned());
    StreamsGroup {
        group: GroupDescription {
            group_id: group.group_id.to_owned(),
            group_type: GroupType::Unknown(STREAMS.to_owned()),
            state: GroupState::from_wire(group.group_state),
            protocol_type: STREAMS.to_owned(),
            assignor: group.assignor_name.unwrap_or(ASSIGNOR).to_owned(),
            group_epoch: Some(group.group_epoch),
            assignment_epoch: Some(group.assignment_epoch),
            members: members.collect(),
        },
        topology_epoch: topology.map_or(0, |topology| topology.epoch),
        subtopologies,
        threads,
        statuses: statuses.collect(),
    }
}

fn subtopology(part: &wire::Subtopology<'_>) -> Subtopology {
    let names = |names: &[&str]| names.iter().map(|&name| name.to_owned()).collect();
    let topics = |topics: &[wire::TopicInfo<'_>]| topics.iter().map(|topic| topic.name.to_owned()).collect();
    Subtopology {
        id: part.subtopology_id.to_owned(),
        source_topics: names(&part.source_topics),
        repartition_sources: topics(&part.repartition_source_topics),
        repartition_sinks: names(&part.repartition_sink_topics),
        changelogs: topics(&part.state_changelog_topics),
    }
}

fn thread(member: &wire::Member<'_>) -> StreamThread {
    let endpoint = member.user_endpoint.as_ref();
    StreamThread {
        process_id: member.process_id.to_owned(),
        endpoint: endpoint.map(|endpoint| format!("{}:{}", endpoint.host, endpoint.port)),
        tasks: tasks(&member.assignment),
        target: tasks(&member.target_assignment),
        task_lags: task_lags(member),
    }
}

/// Kafka Streams reports an unknown offset as the highest number.
fn task_lags(member: &wire::Member<'_>) -> BTreeMap<(String, i32), i64> {
    let known = |offsets: &[wire::TaskOffset<'_>]| -> BTreeMap<(String, i32), i64> {
        let known = offsets.iter().filter(|one| (0..i64::MAX).contains(&one.offset));
        known
            .map(|one| ((one.subtopology_id.to_owned(), one.partition), one.offset))
            .collect()
    };
    let offsets = known(&member.task_offsets);
    let lag = |(task, end): (_, i64)| offsets.get(&task).map(|offset| (task, (end - offset).max(0)));
    known(&member.task_end_offsets).into_iter().filter_map(lag).collect()
}

fn tasks(assignment: &wire::Assignment<'_>) -> StreamTasks {
    let by_subtopology = |lists: &[wire::TaskIds<'_>]| {
        let lists = lists.iter();
        lists
            .map(|list| {
                (
                    list.subtopology_id.to_owned(),
                    list.partitions.iter().copied().collect(),
                )
            })
            .collect()
    };
    StreamTasks {
        active: by_subtopology(&assignment.active_tasks),
        standby: by_subtopology(&assignment.standby_tasks),
        warmup: by_subtopology(&assignment.warmup_tasks),
    }
}

fn member(member: &wire::Member<'_>, thread: &StreamThread, parts: &[Subtopology]) -> GroupMember {
    GroupMember {
        member_id: member.member_id.to_owned(),
        group_instance_id: member.instance_id.map(str::to_owned),
        client_id: member.client_id.to_owned(),
        client_host: member.client_host.to_owned(),
        rack: member.rack_id.map(str::to_owned),
        epoch: Some(member.member_epoch),
        topics: parts.iter().flat_map(Subtopology::inputs).map(Arc::from).collect(),
        topic_regex: None,
        assignment: input_partitions(&thread.tasks, parts),
        target: Some(input_partitions(&thread.target, parts)),
    }
}

fn input_partitions(tasks: &StreamTasks, parts: &[Subtopology]) -> BTreeSet<TopicPartition> {
    let mut partitions = BTreeSet::new();
    for part in parts {
        let Some(numbers) = tasks.active.get(&part.id) else {
            continue;
        };
        for topic in part.inputs().map(Arc::<str>::from) {
            let partition = |&number| TopicPartition::new(Arc::clone(&topic), number);
            partitions.extend(numbers.iter().map(partition));
        }
    }
    partitions
}
