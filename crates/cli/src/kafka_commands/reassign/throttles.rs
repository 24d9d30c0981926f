//! Sets and clears the topic and broker settings that throttle reassignments.

use std::collections::{BTreeMap, BTreeSet};

use klamm_client::admin::{Admin, AlterConfig, ConfigResource, Reassignment};
use klamm_client::{ErrorCode, NodeId, TopicPartition};

use super::super::text::{join, outln};
use super::file::Replicas;
use super::{live_brokers, plural, topics_of};
use crate::failure::Failure;

const LEADER_RATE: &str = "leader.replication.throttled.rate";
const FOLLOWER_RATE: &str = "follower.replication.throttled.rate";
const LOG_DIR_RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";
const LEADER_REPLICAS: &str = "leader.replication.throttled.replicas";
const FOLLOWER_REPLICAS: &str = "follower.replication.throttled.replicas";

/// The replicas and brokers that take part in reassignments.
#[derive(Default)]
pub struct Participants {
    topics: BTreeMap<String, Sides>,
    brokers: BTreeSet<NodeId>,
}

/// The throttled replicas of one topic, as `PARTITION:BROKER`.
#[derive(Default)]
struct Sides {
    senders: BTreeSet<String>,
    receivers: BTreeSet<String>,
}

impl Participants {
    /// Includes the active reassignments, because new lists replace a topic's previous lists.
    pub fn of(active: &BTreeMap<TopicPartition, Reassignment>, current: &Replicas, targets: &Replicas) -> Self {
        let mut participants = Self::default();
        for (key, moving) in active {
            participants.add(key, &moving.original(), targets.get(key).unwrap_or(&moving.adding));
        }
        for (key, original) in current.iter().filter(|(key, _)| !active.contains_key(key)) {
            participants.add(key, original, targets.get(key).unwrap_or(original));
        }
        participants
    }

    fn add(&mut self, key: &TopicPartition, original: &[NodeId], target: &[NodeId]) {
        let sides = self.topics.entry(key.topic.to_string()).or_default();
        for broker in original.iter().chain(target) {
            let side = if original.contains(broker) {
                &mut sides.senders
            } else {
                &mut sides.receivers
            };
            side.insert(format!("{}:{broker}", key.partition));
            self.brokers.insert(*broker);
        }
    }

    pub async fn throttle(self, admin: &Admin, rate: i64) -> Result<(), Failure> {
        for (topic, sides) in self.topics {
            let lists = [
                set(LEADER_REPLICAS, join(sides.senders, ",")),
                set(FOLLOWER_REPLICAS, join(sides.receivers, ",")),
            ];
            admin.alter_configs(&ConfigResource::Topic(topic), &lists).await?;
        }
        let rates = [LEADER_RATE, FOLLOWER_RATE].map(|name| set(name, rate.to_string()));
        alter_brokers(admin, &self.brokers, &rates).await?;
        Ok(outln!("The inter-broker throttle limit was set to {rate} B/s")?)
    }
}

pub async fn throttle_log_dirs(admin: &Admin, brokers: &BTreeSet<NodeId>, rate: i64) -> Result<(), Failure> {
    alter_brokers(admin, brokers, &[set(LOG_DIR_RATE, rate.to_string())]).await?;
    Ok(outln!("The replica-alter-dir throttle limit was set to {rate} B/s")?)
}

pub async fn clear(admin: &Admin, targets: &Replicas) -> Result<(), Failure> {
    let delete = |name: &str| AlterConfig::Delete { name: name.to_owned() };
    let live = live_brokers(admin).await?.into_keys();
    let brokers: BTreeSet<_> = live.chain(targets.values().flatten().copied()).collect();
    outln!(
        "Clearing broker-level throttles on broker{} {}",
        plural(brokers.len()),
        join(&brokers, ",")
    )?;
    alter_brokers(admin, &brokers, &[LEADER_RATE, FOLLOWER_RATE, LOG_DIR_RATE].map(delete)).await?;
    let topics = topics_of(targets);
    outln!(
        "Clearing topic-level throttles on topic{} {}",
        plural(topics.len()),
        join(&topics, ",")
    )?;
    let lists = [LEADER_REPLICAS, FOLLOWER_REPLICAS].map(delete);
    for topic in topics {
        match admin.alter_configs(&ConfigResource::Topic(topic), &lists).await {
            // A deleted topic has no throttle.
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {}
            other => other?,
        }
    }
    Ok(())
}

async fn alter_brokers(admin: &Admin, brokers: &BTreeSet<NodeId>, changes: &[AlterConfig]) -> Result<(), Failure> {
    for &broker in brokers {
        admin.alter_configs(&ConfigResource::Broker(broker), changes).await?;
    }
    Ok(())
}

fn set(name: &str, value: String) -> AlterConfig {
    AlterConfig::Set {
        name: name.to_owned(),
        value,
    }
}
