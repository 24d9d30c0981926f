//! The records of streams groups, to and from bytes. All but the description have Kafka's format.

mod topology;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use klamm_wire::{
    EncodeError, RecordKey, StreamsGroupCurrentMemberAssignmentKey as ProgressKey,
    StreamsGroupCurrentMemberAssignmentValue as ProgressValue, StreamsGroupDescriptionKey as DescriptionKey,
    StreamsGroupDescriptionValue as DescriptionValue, StreamsGroupMemberMetadataKey as ProfileKey,
    StreamsGroupMemberMetadataValue as ProfileValue, StreamsGroupMetadataKey as EpochKey,
    StreamsGroupMetadataValue as EpochValue, StreamsGroupTargetAssignmentMemberKey as TargetKey,
    StreamsGroupTargetAssignmentMemberValue as TargetValue, StreamsGroupTargetAssignmentMetadataKey as TargetEpochKey,
    StreamsGroupTargetAssignmentMetadataValue as TargetEpochValue, StreamsGroupTopologyKey as TopologyKey,
    decode_record_key, record_type, streams_group_current_member_assignment_value as progress_parts,
    streams_group_member_metadata_value as profile_parts, streams_group_metadata_value as epoch_parts,
    streams_group_target_assignment_member_value as target_parts,
};

use super::call::{Endpoint, Profile};
use super::member::{Grant, Grants, Progress, Role, Target, Task};
use super::topology::Topology;
use crate::call::Client;
use crate::consumer::group::FIRST_GROUP_EPOCH;
use crate::consumer::member::MemberState;
use crate::record::{ConsumerTargetEpoch, Unreadable, decoded, encoded};

const VERSION: i16 = 0;
const STANDBY_REPLICAS: &str = "num.standby.replicas";
const WARMUP_REPLICAS: &str = "num.warmup.replicas";
const RACK_TAGS: &str = "rack.aware.assignment.tags";
/// The validated topology epoch of a group that is not ready.
pub(super) const NOT_VALIDATED: i32 = -1;

/// A record without its group id. A `None` value is a tombstone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// Type 17.
    Epoch(Option<Epoch>),
    /// Type 19.
    Profile(String, Option<Profile>),
    /// Type 20.
    TargetEpoch(Option<ConsumerTargetEpoch>),
    /// Type 21.
    Target(String, Option<Target>),
    /// Type 22.
    Progress(String, Option<Progress>),
    /// Type 23.
    Topology(Option<Topology>),
    /// Type 10005.
    Description(Option<Bytes>),
}

/// The group's epoch, and the inputs that the epoch is based on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Epoch {
    pub epoch: i32,
    pub metadata_hash: i64,
    pub validated_topology_epoch: i32,
    pub standby_replicas: Option<usize>,
    pub warmup_replicas: usize,
    pub rack_tags: Vec<String>,
    /// Kafka does not store this field.
    pub shutdown_requested_by: Option<String>,
}

impl Default for Epoch {
    fn default() -> Epoch {
        Epoch {
            epoch: FIRST_GROUP_EPOCH,
            metadata_hash: 0,
            validated_topology_epoch: NOT_VALIDATED,
            standby_replicas: None,
            warmup_replicas: 0,
            rack_tags: Vec::new(),
            shutdown_requested_by: None,
        }
    }
}

impl Record {
    pub(super) fn of(self, group: &str) -> crate::Record {
        let group = group.to_owned();
        crate::Record::Streams { group, record: self }
    }

    pub(crate) fn is_tombstone(&self) -> bool {
        matches!(
            self,
            Record::Epoch(None)
                | Record::Profile(_, None)
                | Record::TargetEpoch(None)
                | Record::Target(_, None)
                | Record::Progress(_, None)
                | Record::Topology(None)
                | Record::Description(None)
        )
    }

    pub(crate) fn encode(&self, group_id: &str) -> Result<(Bytes, Option<Bytes>), EncodeError> {
        let version = Some(VERSION);
        match self {
            Record::Epoch(value) => {
                let configs = value.as_ref().map(assignment_configs).unwrap_or_default();
                let value = value.as_ref().map(|value| epoch_value(value, &configs));
                encoded(&EpochKey { group_id }, value.zip(version))
            }
            Record::Profile(member_id, value) => {
                let value = value.as_ref().map(profile_value);
                encoded(&ProfileKey { group_id, member_id }, value.zip(version))
            }
            Record::TargetEpoch(value) => {
                let value = value.as_ref().map(|value| TargetEpochValue {
                    assignment_epoch: value.epoch,
                    assignment_timestamp: value.timestamp,
                });
                encoded(&TargetEpochKey { group_id }, value.zip(version))
            }
            Record::Target(member_id, value) => {
                let value = value.as_ref().map(target_value);
                encoded(&TargetKey { group_id, member_id }, value.zip(version))
            }
            Record::Progress(member_id, value) => {
                let value = value.as_ref().map(progress_value);
                encoded(&ProgressKey { group_id, member_id }, value.zip(version))
            }
            Record::Description(value) => {
                let value = value.clone().map(|description| DescriptionValue { description });
                encoded(&DescriptionKey { group_id }, value.zip(version))
            }
            Record::Topology(value) => {
                let value = value.as_ref().map(topology::to_value);
                encoded(&TopologyKey { group_id }, value.zip(version))
            }
        }
    }
}

/// Whether the record type belongs to streams groups.
pub(crate) fn has_type(kind: i16) -> bool {
    kind == EpochKey::TYPE || kind == DescriptionKey::TYPE || (ProfileKey::TYPE..=TopologyKey::TYPE).contains(&kind)
}

pub(crate) fn decode(key: &Bytes, value: Option<&Bytes>) -> Result<crate::Record, Unreadable> {
    Ok(match record_type(key)? {
        EpochKey::TYPE => {
            let key: EpochKey<'_> = decode_record_key(key)?;
            Record::Epoch(decoded(value, epoch)?).of(key.group_id)
        }
        ProfileKey::TYPE => {
            let key: ProfileKey<'_> = decode_record_key(key)?;
            Record::Profile(key.member_id.to_owned(), decoded(value, profile)?).of(key.group_id)
        }
        TargetEpochKey::TYPE => {
            let key: TargetEpochKey<'_> = decode_record_key(key)?;
            let value = decoded(value, |value: TargetEpochValue| ConsumerTargetEpoch {
                epoch: value.assignment_epoch,
                timestamp: value.assignment_timestamp,
            });
            Record::TargetEpoch(value?).of(key.group_id)
        }
        TargetKey::TYPE => {
            let key: TargetKey<'_> = decode_record_key(key)?;
            Record::Target(key.member_id.to_owned(), decoded(value, target)?).of(key.group_id)
        }
        ProgressKey::TYPE => {
            let key: ProgressKey<'_> = decode_record_key(key)?;
            Record::Progress(key.member_id.to_owned(), decoded(value, progress)?).of(key.group_id)
        }
        TopologyKey::TYPE => {
            let key: TopologyKey<'_> = decode_record_key(key)?;
            Record::Topology(decoded(value, topology::from_value)?).of(key.group_id)
        }
        DescriptionKey::TYPE => {
            let key: DescriptionKey<'_> = decode_record_key(key)?;
            Record::Description(decoded(value, |value: DescriptionValue| value.description)?).of(key.group_id)
        }
        unknown => return Err(Unreadable::UnknownType(unknown)),
    })
}

/// Leaves out the features that are off, so that the record stays the same as in earlier versions.
fn assignment_configs(epoch: &Epoch) -> Vec<(&'static str, String)> {
    let standbys = epoch
        .standby_replicas
        .map(|count| (STANDBY_REPLICAS, count.to_string()));
    let warmups = (epoch.warmup_replicas > 0).then(|| (WARMUP_REPLICAS, epoch.warmup_replicas.to_string()));
    let tags = (!epoch.rack_tags.is_empty()).then(|| (RACK_TAGS, epoch.rack_tags.join(",")));
    [standbys, warmups, tags].into_iter().flatten().collect()
}

fn epoch_value<'a>(epoch: &'a Epoch, configs: &'a [(&str, String)]) -> EpochValue<'a> {
    let pairs = configs
        .iter()
        .map(|(key, value)| epoch_parts::LastAssignmentConfig { key, value });
    EpochValue {
        epoch: epoch.epoch,
        metadata_hash: epoch.metadata_hash,
        validated_topology_epoch: epoch.validated_topology_epoch,
        last_assignment_configs: (!configs.is_empty()).then(|| pairs.collect()),
        shutdown_requested_by: epoch.shutdown_requested_by.as_deref(),
        ..EpochValue::default()
    }
}

fn epoch(value: EpochValue<'_>) -> Epoch {
    let configs = value.last_assignment_configs.unwrap_or_default();
    let config = |key: &str| {
        configs
            .iter()
            .find(|config| config.key == key)
            .map(|config| config.value)
    };
    let number = |key: &str| config(key)?.parse().ok();
    Epoch {
        epoch: value.epoch,
        metadata_hash: value.metadata_hash,
        validated_topology_epoch: value.validated_topology_epoch,
        standby_replicas: number(STANDBY_REPLICAS),
        warmup_replicas: number(WARMUP_REPLICAS).unwrap_or(0),
        rack_tags: config(RACK_TAGS)
            .unwrap_or("")
            .split_terminator(',')
            .map(str::to_owned)
            .collect(),
        shutdown_requested_by: value.shutdown_requested_by.map(str::to_owned),
    }
}

fn profile_value(profile: &Profile) -> ProfileValue<'_> {
    let tags = profile.tags.iter();
    ProfileValue {
        instance_id: profile.instance.as_deref(),
        rack_id: profile.rack.as_deref(),
        client_id: &profile.client.id,
        client_host: &profile.client.host,
        rebalance_timeout_ms: profile.rebalance_timeout_ms,
        topology_epoch: profile.topology_epoch,
        process_id: &profile.process,
        user_endpoint: profile.endpoint.as_ref().map(|endpoint| profile_parts::Endpoint {
            host: &endpoint.host,
            port: endpoint.port,
        }),
        reports_offsets: profile.reports_offsets,
        client_tags: tags
            .map(|(key, value)| profile_parts::KeyValue { key, value })
            .collect(),
    }
}

fn profile(value: ProfileValue<'_>) -> Profile {
    let tags = value.client_tags.iter();
    Profile {
        instance: value.instance_id.map(str::to_owned),
        rack: value.rack_id.map(str::to_owned),
        client: Client {
            id: value.client_id.to_owned(),
            host: value.client_host.to_owned(),
        },
        rebalance_timeout_ms: value.rebalance_timeout_ms,
        topology_epoch: value.topology_epoch,
        process: value.process_id.to_owned(),
        endpoint: value.user_endpoint.map(|endpoint| Endpoint {
            host: endpoint.host.to_owned(),
            port: endpoint.port,
        }),
        reports_offsets: value.reports_offsets,
        tags: tags.map(|tag| (tag.key.to_owned(), tag.value.to_owned())).collect(),
    }
}

fn target_value(target: &Target) -> TargetValue<'_> {
    let list = |wanted: Role| {
        let mut by_subtopology: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
        for (task, _) in target.iter().filter(|(_, role)| **role == wanted) {
            by_subtopology
                .entry(&task.subtopology)
                .or_default()
                .push(task.partition);
        }
        let lists = by_subtopology
            .into_iter()
            .map(|(id, partitions)| target_parts::TaskIds {
                subtopology_id: id,
                partitions,
            });
        lists.collect()
    };
    TargetValue {
        active_tasks: list(Role::Active),
        standby_tasks: list(Role::Standby),
        warmup_tasks: list(Role::Warmup),
    }
}

fn target(value: TargetValue<'_>) -> Target {
    let mut target = Target::new();
    for (lists, role) in [
        (value.warmup_tasks, Role::Warmup),
        (value.standby_tasks, Role::Standby),
        (value.active_tasks, Role::Active),
    ] {
        for list in lists {
            target.extend(tasks(list.subtopology_id, list.partitions).map(|task| (task, role)));
        }
    }
    target
}

/// The states of a streams member have the numbers of a consumer's states, plus one.
fn progress_value(progress: &Progress) -> ProgressValue<'_> {
    ProgressValue {
        member_epoch: progress.epoch,
        previous_member_epoch: progress.previous_epoch,
        state: progress.state.number().wrapping_add(1),
        active_tasks: grant_lists(&progress.assigned, Role::Active),
        standby_tasks: grant_lists(&progress.assigned, Role::Standby),
        warmup_tasks: grant_lists(&progress.assigned, Role::Warmup),
        active_tasks_pending_revocation: grant_lists(&progress.pending, Role::Active),
        standby_tasks_pending_revocation: grant_lists(&progress.pending, Role::Standby),
        warmup_tasks_pending_revocation: grant_lists(&progress.pending, Role::Warmup),
    }
}

fn grant_lists(grants: &Grants, role: Role) -> Vec<progress_parts::TaskIds<'_>> {
    let mut lists: BTreeMap<&str, progress_parts::TaskIds<'_>> = BTreeMap::new();
    for (task, grant) in grants.iter().filter(|(_, grant)| grant.role() == role) {
        let list = lists
            .entry(&task.subtopology)
            .or_insert_with(|| progress_parts::TaskIds {
                subtopology_id: &task.subtopology,
                partitions: Vec::new(),
                assignment_epochs: None,
            });
        list.partitions.push(task.partition);
        if let Grant::Active(since) = grant {
            list.assignment_epochs.get_or_insert_default().push(*since);
        }
    }
    lists.into_values().collect()
}

fn progress(value: ProgressValue<'_>) -> Progress {
    let grants = |[active, standby, warmup]: [Vec<progress_parts::TaskIds<'_>>; 3]| {
        let mut grants = Grants::new();
        for (lists, grant) in [(warmup, Grant::Warmup), (standby, Grant::Standby)] {
            for list in lists {
                grants.extend(tasks(list.subtopology_id, list.partitions).map(|task| (task, grant)));
            }
        }
        for list in active {
            // Before Kafka 4.2 a task had no epoch of its own.
            let epochs = list.assignment_epochs.into_iter().flatten();
            let epochs = epochs.chain(std::iter::repeat(value.member_epoch));
            grants.extend(tasks(list.subtopology_id, list.partitions).zip(epochs.map(Grant::Active)));
        }
        grants
    };
    Progress {
        epoch: value.member_epoch,
        previous_epoch: value.previous_member_epoch,
        state: MemberState::from_number(value.state.wrapping_sub(1)),
        assigned: grants([value.active_tasks, value.standby_tasks, value.warmup_tasks]),
        pending: grants([
            value.active_tasks_pending_revocation,
            value.standby_tasks_pending_revocation,
            value.warmup_tasks_pending_revocation,
        ]),
    }
}

fn tasks(subtopology: &str, partitions: Vec<i32>) -> impl Iterator<Item = Task> + use<> {
    let subtopology: Arc<str> = Arc::from(subtopology);
    partitions.into_iter().map(move |partition| Task {
        subtopology: subtopology.clone(),
        partition,
    })
}
