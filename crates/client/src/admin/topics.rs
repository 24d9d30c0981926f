//! Lists, describes, creates and deletes topics, and adds partitions.

use std::collections::BTreeMap;

use futures_util::future::BoxFuture;
use klamm_types::{ErrorCode, NodeId, TopicId, Uuid};
use klamm_wire::create_partitions_request::{CreatePartitionsAssignment, CreatePartitionsTopic};
use klamm_wire::create_topics_request::{CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig};
use klamm_wire::delete_topics_request::DeleteTopicState;
use klamm_wire::metadata_request::MetadataRequestTopic;
use klamm_wire::metadata_response::{MetadataResponsePartition, MetadataResponseTopic};
use klamm_wire::{
    ApiKey, CreatePartitionsRequest, CreateTopicsRequest, CreateTopicsResponse, DeleteTopicsRequest, MetadataRequest,
};
use tokio::time::Instant;

use super::{Admin, AdminError, Kind, accept, decode, refused, required};
use crate::error::code_from_wire;
use crate::metadata::node;
use crate::net::Reply;
use crate::runtime::sleep;

/// A topic to create. The cluster's defaults apply to everything that is not set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewTopic {
    name: String,
    partitions: Option<i32>,
    replication_factor: Option<i16>,
    assignments: Vec<Vec<i32>>,
    configs: BTreeMap<String, String>,
}

impl NewTopic {
    /// A topic of this name.
    pub fn new(name: impl Into<String>) -> NewTopic {
        NewTopic {
            name: name.into(),
            ..NewTopic::default()
        }
    }

    /// The number of partitions. The default is `num.partitions`.
    pub fn partitions(mut self, count: i32) -> NewTopic {
        self.partitions = Some(count);
        self
    }

    /// The number of replicas of each partition. The default is `default.replication.factor`.
    pub fn replication_factor(mut self, count: i16) -> NewTopic {
        self.replication_factor = Some(count);
        self
    }

    /// The brokers of each partition, starting with the preferred leader. Replaces `partitions` and
    /// `replication_factor`.
    pub fn assignments(mut self, brokers: Vec<Vec<i32>>) -> NewTopic {
        self.assignments = brokers;
        self
    }

    /// A setting by its Kafka name, such as `retention.ms`.
    pub fn config(mut self, name: impl Into<String>, value: impl Into<String>) -> NewTopic {
        self.configs.insert(name.into(), value.into());
        self
    }

    fn to_wire(&self) -> CreatableTopic<'_> {
        let by_hand = !self.assignments.is_empty();
        let default = |given: Option<i32>| given.unwrap_or(-1);
        let assignments =
            self.assignments
                .iter()
                .zip(0..)
                .map(|(brokers, partition_index)| CreatableReplicaAssignment {
                    partition_index,
                    broker_ids: brokers.clone(),
                });
        let configs = self.configs.iter();
        CreatableTopic {
            name: &self.name,
            num_partitions: if by_hand { -1 } else { default(self.partitions) },
            replication_factor: if by_hand {
                -1
            } else {
                self.replication_factor.unwrap_or(-1)
            },
            assignments: assignments.collect(),
            configs: configs
                .map(|(name, value)| CreatableTopicConfig {
                    name,
                    value: Some(value),
                })
                .collect(),
        }
    }
}

/// Whether to create topics or only check the request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CreateMode {
    #[default]
    Create,
    /// Makes all checks, but creates nothing.
    ValidateOnly,
}

/// A topic after its creation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CreatedTopic {
    pub name: String,
    /// Zero if the cluster is too old to report it.
    pub id: TopicId,
    /// -1 if the cluster is too old to report it.
    pub partitions: i32,
    pub replication_factor: i16,
}

impl Admin {
    /// Creates a topic. Returns when the cluster has created it.
    ///
    /// # Errors
    /// The cluster refuses the request (`TOPIC_ALREADY_EXISTS`, `INVALID_CONFIG`, …) or can't be reached.
    pub async fn create_topic(&self, topic: NewTopic) -> Result<CreatedTopic, AdminError> {
        let topics = std::slice::from_ref(&topic);
        let mut results = self.create_topics(topics, CreateMode::Create).await?;
        required(results.pop(), ApiKey::CreateTopics, &topic.name)?
    }

    /// Creates several topics, or checks whether they can be created. Returns a result for each, in the same order.
    ///
    /// # Errors
    /// The request as a whole failed. Errors of single topics are in their results.
    pub async fn create_topics(
        &self,
        topics: &[NewTopic],
        mode: CreateMode,
    ) -> Result<Vec<Result<CreatedTopic, AdminError>>, AdminError> {
        self.create_topics_boxed(topics, mode).await
    }

    #[inline(never)]
    fn create_topics_boxed<'a>(
        &'a self,
        topics: &'a [NewTopic],
        mode: CreateMode,
    ) -> BoxFuture<'a, Result<Vec<Result<CreatedTopic, AdminError>>, AdminError>> {
        Box::pin(async move {
            let began = Instant::now();
            let mut results = BTreeMap::new();
            let mut pending: Vec<usize> = (0..topics.len()).collect();
            loop {
                let request = CreateTopicsRequest {
                    topics: pending.iter().map(|&index| topics[index].to_wire()).collect(),
                    timeout_ms: self.timeout_ms(),
                    validate_only: mode == CreateMode::ValidateOnly,
                };
                let reply = self.call_any(Kind::Change, &request).await?;
                let response = decode::<CreateTopicsRequest<'_>>(&reply)?;
                results.extend(pending.iter().map(|&index| (index, created(&topics[index], &response))));
                pending.retain(|index| exceeds_quota(&results[index]));
                if pending.is_empty() || !self.wait_for_quota(began, &reply).await {
                    return Ok(results.into_values().collect());
                }
            }
        })
    }

    /// Deletes a topic and all its records. Klamm may keep the topic for a while; see [`Admin::restore_topic`].
    ///
    /// # Errors
    /// The topic is unknown, deletion is disabled, or the cluster can't be reached.
    pub async fn delete_topic(&self, name: &str) -> Result<(), AdminError> {
        self.delete_named_topic(name).await.map(drop)
    }

    /// Returns the id of the deleted topic.
    pub(super) async fn delete_named_topic(&self, name: &str) -> Result<TopicId, AdminError> {
        let topic = DeleteTopicState {
            name: Some(name),
            topic_id: Uuid::ZERO,
        };
        let request = DeleteTopicsRequest {
            topics: vec![topic],
            timeout_ms: self.timeout_ms(),
            ..Default::default()
        };
        let began = Instant::now();
        loop {
            let reply = self.call_any(Kind::Change, &request).await?;
            let response = decode::<DeleteTopicsRequest<'_>>(&reply)?;
            let found = response.responses.iter().find(|result| result.name == Some(name));
            let found = required(found, ApiKey::DeleteTopics, name)?;
            let result = accept(&format!("deleting topic {name}"), found.error_code, found.error_message);
            if !exceeds_quota(&result) || !self.wait_for_quota(began, &reply).await {
                return result.map(|()| TopicId(found.topic_id));
            }
        }
    }

    /// Increases the number of partitions to `count`.
    ///
    /// # Errors
    /// The topic is unknown, already has that many partitions or more (`INVALID_PARTITIONS`), or the cluster can't be
    /// reached.
    pub async fn create_partitions(&self, topic: &str, count: i32) -> Result<(), AdminError> {
        self.create_partitions_on(topic, count, &[]).await
    }

    /// Like [`Admin::create_partitions`], with the broker ids of each new partition. With an empty list, the cluster
    /// chooses the brokers.
    ///
    /// # Errors
    /// See [`Admin::create_partitions`]; also `INVALID_REPLICA_ASSIGNMENT`.
    pub async fn create_partitions_on(&self, topic: &str, count: i32, brokers: &[Vec<i32>]) -> Result<(), AdminError> {
        let assignments = brokers.iter().map(|ids| CreatePartitionsAssignment {
            broker_ids: ids.clone(),
        });
        let request = CreatePartitionsRequest {
            topics: vec![CreatePartitionsTopic {
                name: topic,
                count,
                assignments: (!brokers.is_empty()).then(|| assignments.collect()),
            }],
            timeout_ms: self.timeout_ms(),
            validate_only: false,
        };
        let began = Instant::now();
        loop {
            let reply = self.call_any(Kind::Change, &request).await?;
            let response = decode::<CreatePartitionsRequest<'_>>(&reply)?;
            let found = response.results.iter().find(|result| result.name == topic);
            let found = required(found, ApiKey::CreatePartitions, topic)?;
            let result = accept(
                &format!("adding partitions to topic {topic}"),
                found.error_code,
                found.error_message,
            );
            if !exceeds_quota(&result) || !self.wait_for_quota(began, &reply).await {
                return result;
            }
        }
    }

    /// Waits for the throttle time before a retry. Returns false at once if the wait would exceed `api_timeout`.
    async fn wait_for_quota(&self, began: Instant, reply: &Reply) -> bool {
        let delay = reply.throttle.remaining().max(self.client.config().retry_backoff);
        let fits = began.elapsed().saturating_add(delay) < self.timeout();
        if fits {
            sleep(delay).await;
        }
        fits
    }
}

fn exceeds_quota<T>(result: &Result<T, AdminError>) -> bool {
    matches!(result, Err(error) if error.code() == Some(ErrorCode::ThrottlingQuotaExceeded))
}

fn created(topic: &NewTopic, response: &CreateTopicsResponse<'_>) -> Result<CreatedTopic, AdminError> {
    let found = response.topics.iter().find(|result| result.name == topic.name);
    let found = required(found, ApiKey::CreateTopics, &topic.name)?;
    accept(
        &format!("creating topic {}", topic.name),
        found.error_code,
        found.error_message,
    )?;
    Ok(CreatedTopic {
        name: topic.name.clone(),
        id: TopicId(found.topic_id),
        partitions: found.num_partitions,
        replication_factor: found.replication_factor,
    })
}

/// A topic in a list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicListing {
    pub name: String,
    pub id: TopicId,
    pub internal: bool,
    pub partitions: usize,
    /// The largest number of replicas of any of its partitions.
    pub replication_factor: usize,
}

/// A topic with its partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicDescription {
    pub name: String,
    pub id: TopicId,
    pub internal: bool,
    /// In order of their ids.
    pub partitions: Vec<PartitionDescription>,
}

/// One partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionDescription {
    pub partition: i32,
    pub leader: Option<NodeId>,
    pub leader_epoch: i32,
    pub replicas: Vec<NodeId>,
    pub isr: Vec<NodeId>,
    pub offline: Vec<NodeId>,
}

impl Admin {
    /// All topics, in order of their names.
    ///
    /// # Errors
    /// The cluster can't be reached.
    pub async fn list_topics(&self) -> Result<Vec<TopicListing>, AdminError> {
        let topics = self.topics_from_metadata(None).await?;
        let mut listed: Vec<_> = topics.into_iter().filter_map(Result::ok).map(listing).collect();
        listed.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(listed)
    }

    /// A topic with its partitions, leaders and in-sync replicas. Never creates the topic.
    ///
    /// # Errors
    /// The topic is unknown, or the cluster can't be reached.
    pub async fn describe_topic(&self, name: &str) -> Result<TopicDescription, AdminError> {
        let mut topics = self.topics_from_metadata(Some(&[name])).await?;
        required(topics.pop(), ApiKey::Metadata, name)?
    }

    /// Several topics with their partitions, leaders and in-sync replicas, by one request. Topics that are unknown are left
    /// out. Never creates a topic.
    ///
    /// ```no_run
    /// # async fn example(client: klamm_client::Client) -> Result<(), klamm_client::admin::AdminError> {
    /// for topic in client.admin().describe_topics(&["orders", "payments"]).await? {
    ///     println!("{} has {} partitions", topic.name, topic.partitions.len());
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The cluster can't be reached.
    pub async fn describe_topics(&self, names: &[&str]) -> Result<Vec<TopicDescription>, AdminError> {
        let topics = self.topics_from_metadata(Some(names)).await?;
        Ok(topics.into_iter().filter_map(Result::ok).collect())
    }

    /// All topics with their partitions, leaders and in-sync replicas, in order of their names.
    ///
    /// # Errors
    /// The cluster can't be reached.
    pub async fn describe_all_topics(&self) -> Result<Vec<TopicDescription>, AdminError> {
        let topics = self.topics_from_metadata(None).await?;
        let mut described: Vec<_> = topics.into_iter().filter_map(Result::ok).collect();
        described.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(described)
    }

    #[inline(never)]
    fn topics_from_metadata<'a>(
        &'a self,
        names: Option<&'a [&'a str]>,
    ) -> BoxFuture<'a, Result<Vec<Result<TopicDescription, AdminError>>, AdminError>> {
        Box::pin(async move {
            let topic = |name: &&'a str| MetadataRequestTopic {
                name: Some(*name),
                ..Default::default()
            };
            let topics = names.map(|names| names.iter().map(topic).collect());
            let request = MetadataRequest {
                topics,
                allow_auto_topic_creation: false,
                ..Default::default()
            };
            let reply = self.call_any(Kind::Read, &request).await?;
            let response = decode::<MetadataRequest<'_>>(&reply)?;
            Ok(response.topics.iter().map(description).collect())
        })
    }
}

fn listing(topic: TopicDescription) -> TopicListing {
    let replicas = topic.partitions.iter().map(|partition| partition.replicas.len());
    TopicListing {
        replication_factor: replicas.max().unwrap_or(0),
        partitions: topic.partitions.len(),
        name: topic.name,
        id: topic.id,
        internal: topic.internal,
    }
}

fn description(topic: &MetadataResponseTopic<'_>) -> Result<TopicDescription, AdminError> {
    let name = topic.name.unwrap_or_default().to_owned();
    let code = code_from_wire(topic.error_code);
    if code.is_error() {
        return Err(refused(&format!("describing topic {name}"), code, None));
    }
    let mut partitions: Vec<_> = topic.partitions.iter().map(partition).collect();
    partitions.sort_by_key(|partition| partition.partition);
    Ok(TopicDescription {
        name,
        id: TopicId(topic.topic_id),
        internal: topic.is_internal,
        partitions,
    })
}

fn partition(partition: &MetadataResponsePartition) -> PartitionDescription {
    let nodes = |ids: &[i32]| ids.iter().map(|&id| NodeId(id)).collect();
    PartitionDescription {
        partition: partition.partition_index,
        leader: node(partition.leader_id),
        leader_epoch: partition.leader_epoch,
        replicas: nodes(&partition.replica_nodes),
        isr: nodes(&partition.isr_nodes),
        offline: nodes(&partition.offline_replicas),
    }
}
