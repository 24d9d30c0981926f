//! Records the history: creates the topics, writes the inputs, and reads the committed outputs, the sink and the trace.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use klamm_client::admin::{GroupDescription, GroupState, NewTopic};
use klamm_client::{
    Client, ClientConfig, Consumer, ConsumerConfig, DeliveryFuture, ErrorCode, IsolationLevel, Offset, Producer,
    ProducerConfig, Security, Start, TransactionalProducerConfig,
};
use klamm_control::{Code, Control, Info, OWN_CLIENT_ID, ReadTrace};
use klamm_verify::application::{Destination, History, Input, Listing, Output};
use tokio::time::sleep;

use super::sink::Sink;
use super::{Args, records};
use crate::command_config::CommandConfig;
use crate::dev::{Positions, positions, unix_ms};
use crate::failure::Failure;

const OFFSETS_TIMEOUT: Duration = Duration::from_millis(500);
pub const TRANSACTIONAL_ID: &str = "klamm-check-inputs";
const POLL: Duration = Duration::from_millis(10);
const READ_MAX: Duration = Duration::from_secs(60);
const TRACE_INTERVAL: Duration = Duration::from_millis(100);
/// Bounds the memory, if a program commits in a loop.
const TRACE_ENTRIES_MAX: usize = 2_000_000;

/// The topics and the sink, and the history of what was written to them.
pub struct Topics<'a> {
    args: &'a Args,
    pub client: Client,
    producer: Producer,
    consumer: Consumer,
    sink: Option<Sink<'a>>,
    input_partitions: usize,
    started: Instant,
    /// `None` if the cluster has no trace.
    tracing: Option<&'a Control>,
    traced_at: Instant,
    /// The id of the latest trace entry that has been read.
    pub moment: u64,
    /// A moment before the latest listing of the sink.
    listed_at: u64,
    pub history: History,
    /// The number of outputs of each input in each destination.
    counts: BTreeMap<(usize, Destination), usize>,
    /// The partitions of the inputs that have got their outputs since the last [`Topics::read`].
    advanced: BTreeSet<i32>,
    /// The inputs that have their outputs or a dead letter.
    pub answered: BTreeSet<usize>,
    /// For each partition with inputs, the latest input that has its outputs. A dead letter is no progress.
    pub reached: BTreeMap<i32, Option<usize>>,
}

impl<'a> Topics<'a> {
    pub async fn open(args: &'a Args, cluster: &Info, sink: Option<Sink<'a>>) -> Result<Topics<'a>, Failure> {
        let config = ClientConfig {
            client_id: OWN_CLIENT_ID.to_owned(),
            ..ClientConfig::new(&cluster.bootstrap)
        };
        let security = match &cluster.security.properties_file {
            Some(path) => CommandConfig::from(path.clone().into_os_string()).security()?,
            None => Security::default(),
        };
        let client = Client::connect_with(config, security).await.context("connecting")?;
        let input_partitions = prepare(&client, &args.input, args.partitions).await?;
        let mut consumer = client.consumer(ConsumerConfig {
            isolation: IsolationLevel::ReadCommitted,
            ..ConsumerConfig::default()
        });
        for topic in args.output_topic.iter().chain(&args.dead_letter) {
            prepare(&client, topic, args.partitions).await?;
            let assigned = consumer.assign_topic(topic, Start::Earliest).await;
            assigned.with_context(|| format!("reading topic {topic}"))?;
        }
        Ok(Topics {
            args,
            producer: client
                .producer(ProducerConfig::default())
                .context("creating a producer")?,
            client,
            consumer,
            sink,
            input_partitions,
            started: Instant::now(),
            tracing: None,
            traced_at: Instant::now(),
            moment: 0,
            listed_at: 0,
            history: History {
                route: args.route(),
                instances: 1,
                ..History::default()
            },
            counts: BTreeMap::new(),
            advanced: BTreeSet::new(),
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
            let (record, key) = records::input(self.args, id, self.input_partitions);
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
            let (record, key) = records::input(self.args, id, self.input_partitions);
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
            let offset = delivery.offset.0;
            self.reached.entry(partition).or_default();
            self.history.inputs.push(Input {
                partition,
                offset,
                key,
                at_ms,
            });
        }
        Ok(())
    }

    /// Whether any input has its outputs.
    pub fn has_output(&self) -> bool {
        self.reached.values().any(Option::is_some)
    }

    /// Waits briefly for outputs. Returns the partitions of the inputs that got their outputs.
    pub async fn read(&mut self) -> anyhow::Result<BTreeSet<i32>> {
        self.poll().await?;
        if self.sink.as_ref().is_some_and(Sink::is_due) {
            self.list().await?;
        } else if self.traced_at.elapsed() >= TRACE_INTERVAL {
            self.read_trace().await?;
        }
        Ok(std::mem::take(&mut self.advanced))
    }

    async fn poll(&mut self) -> anyhow::Result<()> {
        for record in self.consumer.poll(POLL).await.context("reading the output topic")? {
            let destination = self
                .history
                .route
                .destination(&record.topic)
                .unwrap_or(Destination::Topic);
            let input = match destination {
                Destination::DeadLetters(_) => records::dead_letter_id(self.args, &record),
                _ => self.args.id.read(&record),
            };
            let input = input.filter(|&id| id < self.sent());
            if input.is_none() {
                let example = &mut self.history.unmatched_example;
                example.get_or_insert_with(|| records::describe(&record));
            }
            self.note_output(Output {
                input,
                destination,
                partition: record.partition.0,
                offset: record.offset.0,
                absent_at: 0,
                at_ms: self.now_ms(),
            });
        }
        Ok(())
    }

    fn note_output(&mut self, output: Output) {
        self.history.outputs.push(output);
        let Some(id) = output.input else { return };
        *self.counts.entry((id, output.destination)).or_default() += 1;
        if output.is_dead_letter() {
            self.answered.insert(id);
        } else if self
            .history
            .route
            .required()
            .all(|place| self.counts.contains_key(&(id, place)))
            && self.answered.insert(id)
        {
            let partition = self.history.inputs[id].partition;
            let reached = self.reached.entry(partition).or_default();
            *reached = Some(id).max(*reached);
            self.advanced.insert(partition);
        }
    }

    /// Lists the sink once, and notes its new rows. `None` if the command has failed.
    pub async fn list(&mut self) -> anyhow::Result<Option<Listing>> {
        // A row that the listing lacks is younger than every commit that was read before.
        self.read_trace().await?;
        let Some(sink) = &mut self.sink else {
            return Ok(Some(Listing::new()));
        };
        let Some(listing) = sink.list(self.history.inputs.len()).await? else {
            return Ok(None);
        };
        let absent_at = std::mem::replace(&mut self.listed_at, self.moment);
        for (&id, &count) in &listing {
            for _ in self.counts.get(&(id, Destination::Sink)).copied().unwrap_or(0)..count {
                self.note_output(Output {
                    input: Some(id),
                    destination: Destination::Sink,
                    partition: 0,
                    offset: 0,
                    absent_at,
                    at_ms: self.now_ms(),
                });
            }
        }
        Ok(Some(listing))
    }

    /// Repeats the sink's command until it succeeds, or has failed for too long.
    pub async fn await_listing(&mut self) -> anyhow::Result<Listing> {
        loop {
            if let Some(listing) = self.list().await? {
                return Ok(listing);
            }
            sleep(TRACE_INTERVAL).await;
        }
    }

    pub async fn start_trace(&mut self, control: &'a Control) -> anyhow::Result<()> {
        match control.start_trace().await {
            Ok(()) => self.tracing = Some(control),
            Err(error) if error.code() == Some(Code::NotFound) => {
                self.history
                    .limit("the order of commits and outputs (this `klamm dev` is too old)".to_owned());
            }
            Err(error) => return Err(error).context("starting the trace"),
        }
        Ok(())
    }

    pub fn has_trace(&self) -> bool {
        self.tracing.is_some()
    }

    pub async fn stop_trace(&mut self) -> anyhow::Result<()> {
        if let Some(control) = self.tracing.take() {
            control.stop_trace().await.context("stopping the trace")?;
        }
        Ok(())
    }

    pub async fn read_trace(&mut self) -> anyhow::Result<()> {
        let Some(control) = self.tracing else { return Ok(()) };
        let entries = control
            .read_trace(ReadTrace {
                after: self.moment,
                wait: false,
            })
            .await;
        let started_ms = unix_ms().saturating_sub(self.now_ms());
        for mut entry in entries.context("reading the trace")? {
            let fits = entry.id == self.moment + 1 && self.history.trace.len() < TRACE_ENTRIES_MAX;
            ensure!(
                fits,
                "the program sends more writes and commits than the trace can hold"
            );
            self.moment = entry.id;
            entry.at_ms = entry.at_ms.saturating_sub(started_ms);
            self.history.trace.push(entry);
        }
        self.traced_at = Instant::now();
        Ok(())
    }

    /// Reads everything that is committed now. Returns the sink's listing.
    pub async fn read_to_end(&mut self) -> anyhow::Result<Listing> {
        let ends = self.consumer.end_offsets().await.context("reading the output topic")?;
        let began = Instant::now();
        while !self.consumer.has_reached(&ends) {
            ensure!(
                began.elapsed() < READ_MAX,
                "reading the output topic took over {READ_MAX:?}"
            );
            self.poll().await?;
        }
        self.await_listing().await
    }

    /// Returns the history so far. The ids of further inputs start at 0 again.
    pub fn start_over(&mut self) -> History {
        self.counts.clear();
        self.answered.clear();
        self.reached.clear();
        let next = History {
            route: self.args.route(),
            instances: self.history.instances,
            ..History::default()
        };
        std::mem::replace(&mut self.history, next)
    }

    pub async fn describe_group(&self, group: &str) -> anyhow::Result<GroupDescription> {
        let described = self.client.admin().describe_group(group).await;
        described.with_context(|| format!("describing group {group}"))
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
        let inputs = &self.history.inputs;
        let is_committed = |&id: &usize| ends.get(&inputs[id].partition) > Some(&Offset(inputs[id].offset));
        Some((first..self.sent()).filter(is_committed).collect())
    }

    async fn group_offsets(&self, group: &str) -> Option<Positions> {
        let group = self.describe_group(group).await.ok()?;
        // The lookup waits while a transaction has pending offsets, and during an outage that transaction cannot end.
        let may_be_pending = !self.has_trace() || self.history.trace.iter().any(|entry| entry.api == "TxnOffsetCommit");
        let time = if may_be_pending {
            OFFSETS_TIMEOUT
        } else {
            OFFSETS_TIMEOUT * 20
        };
        let lookup = tokio::time::timeout(time, positions(&self.client, &group));
        lookup.await.map_or_else(|_| Some(Positions::default()), Result::ok)
    }
}

/// Creates a topic, or accepts one that has never had a record. Returns the number of its partitions.
async fn prepare(client: &Client, topic: &str, partitions: i32) -> Result<usize, Failure> {
    match client
        .admin()
        .create_topic(NewTopic::new(topic).partitions(partitions))
        .await
    {
        Ok(_) => return Ok(partitions.unsigned_abs() as usize),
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
        Ok(ends.len())
    } else {
        Err(Failure::refused(format!(
            "topic {topic} has records already, which would spoil the verdict: delete the topic, or choose another"
        )))
    }
}
