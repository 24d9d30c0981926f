//! The check's own Kafka clients: they create the topics, write the inputs and read the committed outputs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use klamm_client::admin::{GroupState, NewTopic};
use klamm_client::{
    Client, ClientConfig, Consumer, ConsumerConfig, DeliveryFuture, ErrorCode, IsolationLevel, Offset, Producer,
    ProducerConfig, Security, Start, TransactionalProducerConfig,
};
use klamm_control::{Info, OWN_CLIENT_ID};
use klamm_verify::application::{History, Input, Output};

use super::{Args, records};
use crate::command_config::CommandConfig;
use crate::dev::{Positions, positions};
use crate::failure::Failure;

const OFFSETS_TIMEOUT: Duration = Duration::from_millis(500);
pub const TRANSACTIONAL_ID: &str = "klamm-check-inputs";
const POLL: Duration = Duration::from_millis(10);
const READ_MAX: Duration = Duration::from_secs(60);

/// The two topics, and the history of what was written to them.
pub struct Topics<'a> {
    args: &'a Args,
    pub client: Client,
    producer: Producer,
    consumer: Consumer,
    started: Instant,
    pub history: History,
    /// The offset of each input.
    offsets: Vec<Offset>,
    /// The inputs that have an output.
    pub answered: BTreeSet<usize>,
    /// For each partition with inputs, the latest input that has an output.
    pub reached: BTreeMap<i32, Option<usize>>,
}

impl<'a> Topics<'a> {
    pub async fn open(args: &'a Args, cluster: &Info) -> Result<Topics<'a>, Failure> {
        let config = ClientConfig {
            client_id: OWN_CLIENT_ID.to_owned(),
            ..ClientConfig::new(&cluster.bootstrap)
        };
        let security = match &cluster.security.properties_file {
            Some(path) => CommandConfig::from(path.clone().into_os_string()).security()?,
            None => Security::default(),
        };
        let client = Client::connect_with(config, security).await.context("connecting")?;
        prepare(&client, &args.input, args.partitions).await?;
        prepare(&client, &args.output_topic, args.partitions).await?;
        let mut consumer = client.consumer(ConsumerConfig {
            isolation: IsolationLevel::ReadCommitted,
            ..ConsumerConfig::default()
        });
        let assigned = consumer.assign_topic(&args.output_topic, Start::Earliest).await;
        assigned.context("reading the output topic")?;
        Ok(Topics {
            args,
            producer: client
                .producer(ProducerConfig::default())
                .context("creating a producer")?,
            client,
            consumer,
            started: Instant::now(),
            history: History::default(),
            offsets: Vec::new(),
            answered: BTreeSet::new(),
            reached: BTreeMap::new(),
        })
    }

    pub fn now_ms(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// The id of the next input.
    pub fn sent(&self) -> usize {
        self.history.inputs.len()
    }

    /// Writes more inputs, and waits for their acknowledgement.
    pub async fn send(&mut self, count: usize) -> anyhow::Result<()> {
        let (at_ms, mut deliveries) = (self.now_ms(), Vec::new());
        for id in self.sent()..self.sent() + count {
            let (record, key) = records::input(self.args, id);
            deliveries.push((key, self.producer.send(record).await.context("writing an input")?));
        }
        self.note_inputs(at_ms, deliveries).await
    }

    /// Writes more inputs in a transaction, and aborts the transaction.
    pub async fn send_aborted(&mut self, count: usize) -> anyhow::Result<()> {
        let config = TransactionalProducerConfig::new(TRANSACTIONAL_ID);
        let mut producer = self.client.transactional_producer(config).await?;
        let transaction = producer.begin().await?;
        let (at_ms, mut deliveries) = (self.now_ms(), Vec::new());
        for id in self.sent()..self.sent() + count {
            let (record, key) = records::input(self.args, id);
            self.history.aborted.insert(id);
            deliveries.push((key, transaction.send(record).await?));
        }
        self.note_inputs(at_ms, deliveries).await?;
        Ok(transaction.abort().await?)
    }

    async fn note_inputs(&mut self, at_ms: u64, deliveries: Vec<(usize, DeliveryFuture)>) -> anyhow::Result<()> {
        for (key, delivery) in deliveries {
            let delivery = delivery.await.context("writing an input")?;
            let partition = delivery.partition.0;
            self.offsets.push(delivery.offset);
            self.reached.entry(partition).or_default();
            self.history.inputs.push(Input { partition, key, at_ms });
        }
        Ok(())
    }

    /// Waits briefly for outputs. Returns the partitions of the inputs that got their first output.
    pub async fn read(&mut self) -> anyhow::Result<BTreeSet<i32>> {
        let mut advanced = BTreeSet::new();
        for record in self.consumer.poll(POLL).await.context("reading the output topic")? {
            let id = self.args.id.read(&record).filter(|&id| id < self.sent());
            match id {
                Some(id) if self.answered.insert(id) => {
                    let partition = self.history.inputs[id].partition;
                    let reached = self.reached.entry(partition).or_default();
                    *reached = Some(id).max(*reached);
                    advanced.insert(partition);
                }
                Some(_) => {}
                None => {
                    let example = &mut self.history.unmatched_example;
                    example.get_or_insert_with(|| records::describe(&record));
                }
            }
            let at_ms = self.now_ms();
            self.history.outputs.push(Output {
                input: id,
                partition: record.partition.0,
                at_ms,
            });
        }
        Ok(advanced)
    }

    /// Reads everything that is committed now.
    pub async fn read_to_end(&mut self) -> anyhow::Result<()> {
        let ends = self.consumer.end_offsets().await.context("reading the output topic")?;
        let began = Instant::now();
        while !self.consumer.has_reached(&ends) {
            ensure!(
                began.elapsed() < READ_MAX,
                "reading the output topic took over {READ_MAX:?}"
            );
            self.read().await?;
        }
        Ok(())
    }

    /// Returns the history so far. The ids of further inputs start at 0 again.
    pub fn start_over(&mut self) -> History {
        self.offsets.clear();
        self.answered.clear();
        self.reached.clear();
        std::mem::take(&mut self.history)
    }

    /// The groups that have members.
    pub async fn active_groups(&self) -> anyhow::Result<BTreeSet<String>> {
        let groups = self.client.admin().list_groups().await?.into_iter();
        let active = groups.filter(|group| !matches!(group.state, GroupState::Empty | GroupState::Dead));
        Ok(active.map(|group| group.group_id).collect())
    }

    /// The inputs from `first` on that one of these groups has committed; `None` if no group can have offsets.
    pub async fn committed(&self, groups: &BTreeSet<String>, first: usize) -> Option<Vec<usize>> {
        let mut ends: Option<BTreeMap<i32, Offset>> = None;
        for group in groups {
            let Some(offsets) = self.group_offsets(group).await else {
                continue;
            };
            let ends = ends.get_or_insert_default();
            for (key, offset) in offsets.into_iter().filter(|(key, _)| *key.topic == self.args.input) {
                let end = ends.entry(key.partition.0).or_insert(offset);
                *end = offset.max(*end);
            }
        }
        let ends = ends?;
        let is_committed = |&id: &usize| ends.get(&self.history.inputs[id].partition) > Some(&self.offsets[id]);
        Some((first..self.sent()).filter(is_committed).collect())
    }

    async fn group_offsets(&self, group: &str) -> Option<Positions> {
        let group = self.client.admin().describe_group(group).await.ok()?;
        // The lookup waits while a transaction has pending offsets, and during an outage that transaction cannot end.
        let lookup = tokio::time::timeout(OFFSETS_TIMEOUT, positions(&self.client, &group));
        lookup.await.map_or_else(|_| Some(Positions::default()), Result::ok)
    }
}

/// Creates a topic, or accepts one that has never had a record.
async fn prepare(client: &Client, topic: &str, partitions: i32) -> Result<(), Failure> {
    match client
        .admin()
        .create_topic(NewTopic::new(topic).partitions(partitions))
        .await
    {
        Ok(_) => return Ok(()),
        Err(error) if error.code() == Some(ErrorCode::TopicAlreadyExists) => {}
        Err(error) => return Err(error.into()),
    }
    let mut consumer = client.consumer(ConsumerConfig {
        isolation: IsolationLevel::ReadUncommitted,
        ..ConsumerConfig::default()
    });
    let doing = || format!("reading topic {topic}");
    consumer
        .assign_topic(topic, Start::Earliest)
        .await
        .with_context(doing)?;
    let ends = consumer.end_offsets().await.with_context(doing)?;
    if ends.values().all(|end| end.0 == 0) {
        Ok(())
    } else {
        Err(Failure::refused(format!(
            "topic {topic} has records already, which would spoil the verdict: delete the topic, or choose another"
        )))
    }
}
