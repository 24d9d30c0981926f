//! Creates the cluster's internal topics when they are first needed.
//!
//! Meanwhile, the Kafka listener holds the clients' requests for a limited time.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use klamm_metadata::Image;
use klamm_metadata_records::requests::controller_reply::Reply;
use klamm_metadata_records::requests::controller_request::Request;
use klamm_metadata_records::requests::{CreatableTopic, CreateTopicsRequest, ReplicaAssignment, TopicSetting};
use klamm_types::{BrokerEpoch, ErrorCode, NodeId};
use parking_lot::Mutex;
use tokio::runtime::Handle;

use super::{CoordinatorConfig, HISTORY_TOPIC, OFFSETS_TOPIC, Parts, TRANSACTIONS_TOPIC};
use crate::controllers::Controllers;

const CREATE_TIMEOUT: Duration = Duration::from_secs(10);
/// For this long after its start, a broker waits for the other brokers of its cluster, so that the coordinators
/// are spread over all brokers.
const OTHERS_AWAITED: Duration = Duration::from_secs(10);
/// The pause after a refusal, which lasts until more brokers have started. Clients retry much faster.
const REFUSED_PAUSE: Duration = Duration::from_secs(1);
/// Segments are small, because only closed ones are compacted, and a new coordinator reads them all.
const SEGMENT_BYTES: &str = "104857600";

pub(super) struct InternalTopics {
    node: NodeId,
    controllers: Arc<dyn Controllers>,
    runtime: Handle,
    config: CoordinatorConfig,
    brokers_expected: usize,
    started: Instant,
    /// The topics that are being created.
    under_way: Arc<Mutex<BTreeSet<String>>>,
}

impl InternalTopics {
    pub fn new(parts: &Parts) -> InternalTopics {
        InternalTopics {
            node: parts.node,
            controllers: parts.controllers.clone(),
            runtime: parts.data_runtime.clone(),
            brokers_expected: parts.config.brokers_expected,
            config: parts.config.clone(),
            started: Instant::now(),
            under_way: Arc::default(),
        }
    }

    /// Starts to create `__consumer_offsets`, unless a creation is in progress or it is too early.
    pub fn create_offsets_topic(&self, image: &Image) {
        let (partitions, replicas) = (self.config.offsets_partitions, self.config.offsets_replication_factor);
        self.create_when_ready(image, OFFSETS_TOPIC, partitions, replicas);
    }

    /// The same for `__transaction_state`.
    pub fn create_transactions_topic(&self, image: &Image) {
        let partitions = self.config.transactions_partitions;
        let replicas = self.config.transactions_replication_factor;
        self.create_when_ready(image, TRANSACTIONS_TOPIC, partitions, replicas);
    }

    fn create_when_ready(&self, image: &Image, name: &str, partitions: i32, replicas: i32) {
        let wanted = usize::try_from(replicas).unwrap_or(1);
        // A broker that has only registered would be left out of the first ISR.
        let brokers = image.brokers().values();
        let joined = brokers
            .filter(|one| one.last_unfenced_epoch != BrokerEpoch::NONE)
            .count();
        let awaited = wanted.min(self.brokers_expected);
        if joined < awaited && self.started.elapsed() < OTHERS_AWAITED {
            return;
        }
        let available = image.brokers().keys().filter(|&&id| !image.is_cordoned(id)).count();
        // The controller knows the configured factor once this broker has reported it, and adds missing replicas later.
        let is_reported = image
            .node_defaults(self.node)
            .is_some_and(|own| own.replication.is_some());
        let replication_factor = if is_reported {
            -1
        } else {
            i32::try_from(wanted.min(available).max(1)).unwrap_or(1)
        };
        self.create(CreatableTopic {
            name: name.to_owned(),
            num_partitions: partitions,
            replication_factor,
            assignments: Vec::new(),
            configs: configs(),
            ..CreatableTopic::default()
        });
    }

    /// Starts to create `__klamm_group_history` on the replicas of `__consumer_offsets`, in the same order, so that a
    /// group's coordinator leads its history too.
    pub fn create_history_topic(&self, image: &Image) {
        let Some(offsets) = image.topic_by_name(OFFSETS_TOPIC) else {
            return;
        };
        let assignments = (0..)
            .zip(&offsets.partitions)
            .map(|(partition, state)| ReplicaAssignment {
                partition,
                replicas: state.original().iter().map(|node| node.0).collect(),
            });
        self.create(CreatableTopic {
            name: HISTORY_TOPIC.to_owned(),
            num_partitions: -1,
            replication_factor: -1,
            assignments: assignments.collect(),
            configs: configs(),
            ..CreatableTopic::default()
        });
    }

    fn create(&self, topic: CreatableTopic) {
        let name = topic.name.clone();
        if !self.under_way.lock().insert(name.clone()) {
            return;
        }
        let request = Request::CreateTopics(CreateTopicsRequest {
            topics: vec![topic],
            validate_only: false,
        });
        let creation = self.controllers.submit(request, CREATE_TIMEOUT);
        let under_way = self.under_way.clone();
        self.runtime.spawn(async move {
            let outcome = creation.await.map(|decided| decided.reply);
            match outcome {
                Ok(Reply::CreateTopics(reply)) => {
                    let codes = reply
                        .topics
                        .iter()
                        .map(|topic| (topic.error_code, &topic.error_message));
                    let exists = i32::from(ErrorCode::TopicAlreadyExists.code());
                    for (code, message) in codes.filter(|(code, _)| *code != 0 && *code != exists) {
                        tracing::warn!(code, message, "creating {name} was refused");
                        tokio::time::sleep(REFUSED_PAUSE).await;
                    }
                }
                Ok(_) => tracing::warn!("unexpected response to the creation of {name}"),
                Err(error) => tracing::info!(%error, "creating {name} failed; the next request will retry"),
            }
            under_way.lock().remove(&name);
        });
    }
}

fn configs() -> Vec<TopicSetting> {
    let setting = |name: &str, value: &str| TopicSetting {
        name: name.to_owned(),
        value: Some(value.to_owned()),
    };
    vec![
        setting("cleanup.policy", "compact"),
        setting("compression.type", "producer"),
        setting("segment.bytes", SEGMENT_BYTES),
    ]
}
