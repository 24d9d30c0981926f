//! A new share group on a topic with records, and members that keep track of their session epochs.

use std::collections::BTreeMap;

use anyhow::Result;
use klamm_types::Uuid;
use klamm_wire::describe_configs_request::DescribeConfigsResource;
use klamm_wire::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use klamm_wire::share_acknowledge_request::{self, AcknowledgePartition, AcknowledgeTopic};
use klamm_wire::share_fetch_request::{self, FetchPartition, FetchTopic};
use klamm_wire::{
    DescribeConfigsRequest, FindCoordinatorRequest, IncrementalAlterConfigsRequest, ShareAcknowledgeRequest,
    ShareFetchRequest, ShareGroupHeartbeatRequest, Tree,
};

use crate::batches;
use crate::cases::produce::{part, request as produce};
use crate::cluster::{list, number, text};
use crate::session::Session;

const GROUP_RESOURCE: i8 = 32;

/// The first offset, the last offset and the acknowledgement types.
pub type Batch = (i64, i64, &'static [i8]);

/// Broker 1 leads partition 0, which has three batches of five records, and partition 3, which is empty.
pub struct Queue<'s, 'c> {
    pub session: &'s mut Session<'c>,
    pub version: i16,
    /// The topic, partition and member of the next request.
    pub topic: Uuid,
    pub partition: i32,
    pub member: &'static str,
    group: String,
    epochs: BTreeMap<&'static str, i32>,
}

impl<'s, 'c> Queue<'s, 'c> {
    pub fn new(session: &'s mut Session<'c>, version: i16, settings: &[(&str, &str)]) -> Result<Self> {
        let (topic, is_fresh) = session.shared("queue", 4)?;
        if is_fresh {
            for _ in 0..3 {
                session.set_up(13, &produce(&topic, -1, vec![part(0, batches::plain(5))]))?;
            }
        }
        let group = session.name(format!("v{version}"));
        configure(session, &group, settings)?;
        subscribe(session, &group, &topic.name)?;
        Ok(Queue {
            session,
            version,
            topic: topic.id,
            partition: 0,
            member: "a",
            group,
            epochs: BTreeMap::new(),
        })
    }

    /// Sends the further requests as this member.
    pub fn by(&mut self, member: &'static str) -> &mut Self {
        self.member = member;
        self
    }

    /// Sets the session epoch of the member's next request.
    pub fn in_epoch(&mut self, epoch: i32) -> &mut Self {
        self.epochs.insert(self.member, epoch);
        self
    }

    /// Waits for up to this many records.
    pub fn take(&mut self, what: &str, records: i32) -> Result<()> {
        self.fetch(what, &[], |request| {
            (request.max_records, request.max_wait_ms) = (records, 5000)
        })
    }

    /// Like [`Queue::take`] in a new session, but repeats the fetch until it returns records. Kafka does not always wake
    /// a waiting fetch for records that a disconnect releases.
    pub fn take_eventually(&mut self, what: &str) -> Result<()> {
        self.in_epoch(0);
        let request = self.fetch_request(&self.group, &[]);
        let has_records = |answer: &Tree| !list(answer, "responses").is_empty();
        self.session.ask_until_as(what, self.version, &request, has_records)?;
        self.advance()
    }

    /// Fetches the records that are available, which may be none.
    pub fn poll(&mut self, what: &str) -> Result<()> {
        self.fetch(what, &[], |_| ())
    }

    pub fn fetch(
        &mut self,
        what: &str,
        batches: &[Batch],
        change: impl FnOnce(&mut ShareFetchRequest<'_>),
    ) -> Result<()> {
        let mut request = self.fetch_request(&self.group, batches);
        change(&mut request);
        self.session.ask_as(what, self.version, &request)?;
        self.advance()
    }

    fn fetch_request<'g>(&self, group: &'g str, batches: &[Batch]) -> ShareFetchRequest<'g> {
        let batches =
            batches.iter().map(
                |&(first_offset, last_offset, types)| share_fetch_request::AcknowledgementBatch {
                    first_offset,
                    last_offset,
                    acknowledge_types: types.to_vec(),
                },
            );
        let partitions = vec![FetchPartition {
            partition_index: self.partition,
            acknowledgement_batches: batches.collect(),
        }];
        ShareFetchRequest {
            group_id: Some(group),
            member_id: Some(self.member),
            share_session_epoch: self.epoch(),
            max_wait_ms: 300,
            min_bytes: 1,
            max_records: 500,
            batch_size: 500,
            topics: vec![FetchTopic {
                topic_id: self.topic,
                partitions,
            }],
            ..Default::default()
        }
    }

    pub fn acknowledge(&mut self, what: &str, batches: &[Batch]) -> Result<()> {
        self.acknowledge_with(what, batches, |_| ())
    }

    pub fn acknowledge_with(
        &mut self,
        what: &str,
        batches: &[Batch],
        change: impl FnOnce(&mut ShareAcknowledgeRequest<'_>),
    ) -> Result<()> {
        let batches =
            batches.iter().map(
                |&(first_offset, last_offset, types)| share_acknowledge_request::AcknowledgementBatch {
                    first_offset,
                    last_offset,
                    acknowledge_types: types.to_vec(),
                },
            );
        let partitions = vec![AcknowledgePartition {
            partition_index: self.partition,
            acknowledgement_batches: batches.collect(),
        }];
        let mut request = ShareAcknowledgeRequest {
            group_id: Some(&self.group),
            member_id: Some(self.member),
            share_session_epoch: self.epoch(),
            is_renew_ack: false,
            topics: vec![AcknowledgeTopic {
                topic_id: self.topic,
                partitions,
            }],
        };
        change(&mut request);
        self.session.ask_as(what, self.version, &request)?;
        self.advance()
    }

    fn epoch(&self) -> i32 {
        self.epochs.get(self.member).copied().unwrap_or(0)
    }

    fn advance(&mut self) -> Result<()> {
        if number(self.session.answer()?, "error_code") == 0 {
            self.in_epoch(self.epoch() + 1);
        }
        Ok(())
    }
}

/// Makes the group start at the earliest offset, and waits until broker 1 knows the settings.
fn configure(session: &mut Session<'_>, group: &str, settings: &[(&str, &str)]) -> Result<()> {
    let settings = [("share.auto.offset.reset", "earliest")].iter().chain(settings);
    let configs = settings.map(|&(name, value)| AlterableConfig {
        name,
        config_operation: 0,
        value: Some(value),
    });
    let resources = vec![AlterConfigsResource {
        resource_type: GROUP_RESOURCE,
        resource_name: group,
        configs: configs.collect(),
    }];
    let altered = session.set_up(
        1,
        &IncrementalAlterConfigsRequest {
            resources,
            validate_only: false,
        },
    )?;
    anyhow::ensure!(
        number(&list(&altered, "responses")[0], "error_code") == 0,
        "{altered:?}"
    );
    let resources = vec![DescribeConfigsResource {
        resource_type: GROUP_RESOURCE,
        resource_name: group,
        configuration_keys: None,
    }];
    session.wait(
        4,
        &DescribeConfigsRequest {
            resources,
            ..Default::default()
        },
        |tree| {
            let mut configs = list(tree, "results").iter().flat_map(|result| list(result, "configs"));
            configs.any(|config| text(config, "value") == "earliest")
        },
    )
}

/// Joins the group, and waits for an assignment. Leaders don't check membership, so one member is enough.
fn subscribe(session: &mut Session<'_>, group: &str, topic: &str) -> Result<()> {
    let find = FindCoordinatorRequest {
        key: group,
        ..Default::default()
    };
    let found = session
        .cluster
        .until(1, 3, &find, |tree| number(tree, "error_code") == 0)?;
    let join = ShareGroupHeartbeatRequest {
        group_id: group,
        member_id: "a",
        subscribed_topic_names: Some(vec![topic]),
        ..Default::default()
    };
    let has_partitions = |assignment: &Tree| !list(assignment, "topic_partitions").is_empty();
    let is_assigned = |tree: &Tree| tree.field("assignment").is_some_and(has_partitions);
    session
        .cluster
        .until(number(&found, "node_id"), 1, &join, is_assigned)?;
    Ok(())
}
