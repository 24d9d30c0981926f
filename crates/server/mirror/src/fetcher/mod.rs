//! Copies the partitions of one link that this broker leads.
//!
//! One task owns the copiers. Every operation runs in a task of its own and returns an event, so a slow partition or
//! source broker does not block the others. Each source broker has one fetch in flight, which is sent while the
//! previous response is still being written.

pub(crate) mod partition;
mod remote;
mod requests;
mod writer;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use klamm_broker::api::PartitionError;
use klamm_broker::mirror_port::MirrorPort;
use klamm_client::{Cluster, RawConnection};
use klamm_metadata::Image;
use klamm_metadata::mirror::Link;
use klamm_mirroring::copier::{Report, Settings};
use klamm_mirroring::pacer::Pacer;
use klamm_types::{Moment, NodeId, PartitionId, TopicPartition};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use crate::leadership::{self, REPORTS_MAX, led_partitions};
use crate::progress::Progress;
use crate::source::describe;
use partition::{CopierId, Partition, Written};
use remote::{Exchanged, Remote, RemoteError};
use requests::BrokerQueries;
pub(crate) use requests::wall_clock;
pub(crate) use writer::Writer;

/// Interval between checks of high watermarks and suspended partitions, and between updates of the progress.
const TICK: Duration = Duration::from_millis(100);
const FETCH_WAIT_MS: i32 = 500;
/// How long a fetch waits for partitions that are still writing, before it leaves them out.
const STRAGGLER_WAIT: Duration = Duration::from_millis(50);
/// An exchange without records takes at least this long, so that the fetcher never spins.
const EMPTY_EXCHANGE_MIN: Duration = Duration::from_millis(10);
/// Responses of one source broker that may be in memory.
const RESPONSES_MAX: usize = 3;
/// Regular lookups find the successor of a leader that has silently stopped serving.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(5);
const LOOKUP_BACKOFF_MAX: Duration = Duration::from_secs(1);
const LOG_INTERVAL: Duration = Duration::from_secs(60);

struct Fetcher {
    port: MirrorPort,
    writer: Writer,
    progress: Progress,
    link: Arc<Link>,
    remote: Remote,
    partitions: BTreeMap<TopicPartition, Partition>,
    brokers: BTreeMap<NodeId, SourceBroker>,
    operations: JoinSet<Event>,
    pacer: Pacer,
    started: Instant,
    ticked_at: Instant,
    logged_at: Option<Instant>,
    /// `None` during a lookup.
    looked_up_at: Option<Instant>,
    lookup_backoff: Duration,
    is_reporting: bool,
}

struct SourceBroker {
    connection: Option<RawConnection>,
    /// `None` while a request is in flight.
    idle_since: Option<Instant>,
    responses: Arc<Semaphore>,
}

enum Event {
    LookedUp(Remote, Result<Cluster, RemoteError>),
    Exchanged(
        NodeId,
        BrokerQueries,
        OwnedSemaphorePermit,
        Result<Exchanged, RemoteError>,
    ),
    Written(CopierId, Result<Written, PartitionError>),
    /// The reports that the controller has committed.
    Reported(Vec<(CopierId, Report)>),
}

/// Runs until the link is deleted.
pub(crate) async fn run(writer: Writer, progress: Progress, link: Arc<Link>) {
    let port = writer.port.clone();
    let mut fetcher = Fetcher::new(writer, progress, link);
    loop {
        let image = port.image();
        match image.mirror_link(&fetcher.link.name) {
            Some(link) if link.id == fetcher.link.id => fetcher.on_image(&image, link),
            _ => return,
        }
        let mut changed = std::pin::pin!(port.newer_image(image.applied_index()));
        loop {
            let wake_at = fetcher.start_operations();
            let mut finished = tokio::select! {
                () = &mut changed => break,
                () = sleep_until(wake_at), if !fetcher.partitions.is_empty() => continue,
                Some(finished) = fetcher.operations.join_next() => Some(finished),
            };
            while let Some(result) = finished {
                // A lost result would block its partitions for good, so the supervisor starts a new fetcher.
                let Ok(event) = result else { return };
                fetcher.on_event(event);
                finished = fetcher.operations.try_join_next();
            }
        }
    }
}

impl Fetcher {
    fn new(writer: Writer, progress: Progress, link: Arc<Link>) -> Fetcher {
        let now = Instant::now();
        Fetcher {
            port: writer.port.clone(),
            writer,
            progress,
            remote: Remote::new(link.clone()),
            link,
            partitions: BTreeMap::new(),
            brokers: BTreeMap::new(),
            operations: JoinSet::new(),
            pacer: Pacer::default(),
            started: now,
            ticked_at: now,
            logged_at: None,
            looked_up_at: Some(now),
            lookup_backoff: Duration::ZERO,
            is_reporting: false,
        }
    }

    fn moment(&self) -> Moment {
        Moment(0) + self.started.elapsed()
    }

    fn on_image(&mut self, image: &Image, link: &Link) {
        let (mut previous, mut copying) = (std::mem::take(&mut self.partitions), 0);
        if previous.is_empty() {
            self.ticked_at = Instant::now();
        }
        for topic in image
            .topics_of_mirror(&link.name)
            .filter(|topic| topic.follows_source())
        {
            let count = image.topic(topic.id).map_or(0, |topic| topic.partitions.len());
            let keys = (0..).take(count).map(|number| TopicPartition {
                topic: topic.id,
                partition: PartitionId(number),
            });
            copying += keys.filter(|&key| image.is_copying(key)).count();
            let settings = Settings::of(image, topic);
            let led = led_partitions(image, topic.id, self.port.node());
            for (key, leader_epoch) in led.filter(|&(key, _)| image.is_copying(key)) {
                let running = previous
                    .remove(&key)
                    .filter(|known| known.id.leader_epoch == leader_epoch);
                let mut partition = running.unwrap_or_else(|| {
                    let id = CopierId {
                        key,
                        leader_epoch,
                        since: image.applied_index(),
                    };
                    let mut partition = Partition::new(id, topic, settings, self.progress.clone());
                    start_write(&mut partition, &self.writer, &mut self.operations, Idle::ReadPosition);
                    self.lookup_backoff = Duration::ZERO;
                    partition
                });
                partition.copier.configure(settings);
                self.partitions.insert(key, partition);
            }
        }
        if self.partitions.is_empty() {
            self.remote.drop_old_client();
        }
        let share = self.partitions.len() as f64 / copying.max(1) as f64;
        self.pacer.set_rate(self.moment(), link.rate, share);
        self.writer.set_rate(link.rate);
    }

    /// Starts all operations that are due. Returns when more may become due.
    fn start_operations(&mut self) -> Instant {
        let now = Instant::now();
        if now >= self.ticked_at + TICK {
            self.tick(now);
        }
        for partition in self.partitions.values_mut() {
            start_write(partition, &self.writer, &mut self.operations, Idle::Rest);
        }
        self.start_lookup(now);
        self.start_report();
        let fetch_at = match self.pacer.delay(self.moment()) {
            Duration::ZERO => self.start_exchanges(now),
            delay => now + delay,
        };
        fetch_at.min(self.ticked_at + TICK)
    }

    fn tick(&mut self, now: Instant) {
        let elapsed = now - std::mem::replace(&mut self.ticked_at, now);
        for partition in self.partitions.values_mut() {
            start_write(partition, &self.writer, &mut self.operations, Idle::ReadPosition);
            partition.publish(elapsed);
            if let Some(cause) = partition.copier.obstacle()
                && self.logged_at.is_none_or(|at| now >= at + LOG_INTERVAL)
            {
                self.logged_at = Some(now);
                tracing::info!(
                    mirror = self.link.name,
                    topic = &*partition.topic,
                    cause,
                    "copying is interrupted"
                );
            }
        }
    }

    fn start_lookup(&mut self, now: Instant) {
        let Some(last) = self.looked_up_at.filter(|_| !self.partitions.is_empty()) else {
            return;
        };
        let lacks_leader = self
            .partitions
            .values()
            .any(|partition| partition.copier.leader().is_none());
        if now
            < last
                + if lacks_leader {
                    self.lookup_backoff
                } else {
                    LOOKUP_INTERVAL
                }
        {
            return;
        }
        let mut remote = self.remote.clone();
        if lacks_leader {
            remote.drop_old_client();
            self.lookup_backoff = (self.lookup_backoff + TICK / 2).min(LOOKUP_BACKOFF_MAX);
        } else {
            self.lookup_backoff = Duration::ZERO;
        }
        let topics: BTreeSet<&str> = self.partitions.values().map(|partition| &*partition.topic).collect();
        let topics: Vec<String> = topics.into_iter().map(str::to_owned).collect();
        self.looked_up_at = None;
        self.operations.spawn(async move {
            let result = remote.look_up(&topics).await;
            Event::LookedUp(remote, result)
        });
    }

    fn start_report(&mut self) {
        if self.is_reporting {
            return;
        }
        let now = wall_clock();
        let due = |partition: &Partition| Some((partition.id, partition.copier.report(now)?));
        let reports: Vec<_> = self.partitions.values().filter_map(due).take(REPORTS_MAX).collect();
        if reports.is_empty() {
            return;
        }
        let mut messages = Vec::new();
        for (id, report) in &reports {
            if let Some(cause) = &report.failure {
                let partition = format!("{}-{}", self.partitions[&id.key].topic, id.key.partition);
                tracing::warn!(mirror = self.link.name, partition, %cause, "a mirrored partition has failed");
            }
            messages.push(report.to_message(id.key, id.leader_epoch));
        }
        self.is_reporting = true;
        let port = self.port.clone();
        self.operations.spawn(async move {
            let results = reports.into_iter().zip(leadership::report(&port, messages).await);
            Event::Reported(
                results
                    .filter_map(|(report, is_committed)| is_committed.then_some(report))
                    .collect(),
            )
        });
    }

    /// Sends the due queries to each idle source broker. Returns when to try again.
    fn start_exchanges(&mut self, now: Instant) -> Instant {
        let (mut retry_at, mut by_leader) = (now + TICK, BTreeMap::<NodeId, Vec<&Partition>>::new());
        for partition in self.partitions.values() {
            if let Some(leader) = partition.copier.leader() {
                by_leader.entry(leader.node).or_default().push(partition);
            }
        }
        self.brokers.retain(|node, broker| {
            by_leader.contains_key(node) || broker.responses.available_permits() < RESPONSES_MAX
        });
        for (node, mut partitions) in by_leader {
            let broker = self.brokers.entry(node).or_insert_with(|| SourceBroker {
                connection: None,
                idle_since: Some(now),
                responses: Arc::new(Semaphore::new(RESPONSES_MAX)),
            });
            let (Some(idle_since), Ok(permit)) = (broker.idle_since, broker.responses.clone().try_acquire_owned())
            else {
                continue;
            };
            // A fetch of only idle partitions would wait at the source, and so delay the busy partitions.
            let has_stragglers = partitions.iter().any(|partition| partition.copier.is_full());
            let has_backlog = partitions.iter().any(|partition| partition.copier.can_fetch_records());
            if has_stragglers && !has_backlog && now < idle_since + STRAGGLER_WAIT {
                retry_at = retry_at.min(idle_since + STRAGGLER_WAIT);
                continue;
            }
            partitions.sort_by_key(|partition| partition.served_at);
            let queries = BrokerQueries {
                parts: partitions.into_iter().filter_map(Partition::part).collect(),
                wait_ms: if has_stragglers { 0 } else { FETCH_WAIT_MS },
                bytes_max: self.pacer.fetch_bytes().min(self.writer.fetch_bytes_max()),
            };
            if queries.parts.is_empty() {
                continue;
            }
            broker.idle_since = None;
            let (remote, connection) = (self.remote.clone(), broker.connection.take());
            self.operations.spawn(async move {
                let result = remote.exchange(node, connection, &queries).await;
                // Kafka may answer at once without records, for example before a gap at the end of its log.
                if result.as_ref().is_ok_and(|exchanged| exchanged.answers.bytes == 0) {
                    sleep_until(now + EMPTY_EXCHANGE_MIN).await;
                }
                Event::Exchanged(node, queries, permit, result)
            });
        }
        retry_at
    }

    fn on_event(&mut self, event: Event) {
        match event {
            Event::LookedUp(remote, result) => {
                (self.remote, self.looked_up_at) = (remote, Some(Instant::now()));
                match result {
                    Ok(cluster) => self
                        .partitions
                        .values_mut()
                        .for_each(|partition| partition.on_metadata(&cluster)),
                    Err(error) => self.on_unreachable(None, &error),
                }
            }
            Event::Exchanged(node, queries, permit, result) => {
                if let Some(broker) = self.brokers.get_mut(&node) {
                    broker.idle_since = Some(Instant::now());
                    broker.connection = result.as_ref().ok().map(|exchanged| exchanged.connection.clone());
                }
                match result {
                    Ok(exchanged) => self.on_exchanged(queries, &Arc::new(permit), exchanged),
                    Err(error) => self.on_unreachable(Some(node), &error),
                }
            }
            Event::Written(id, result) => {
                if let Some(partition) = self.partition(id) {
                    partition.on_written(result);
                }
            }
            Event::Reported(reports) => {
                self.is_reporting = false;
                for (id, report) in reports {
                    if let Some(partition) = self.partition(id) {
                        partition.copier.on_reported(wall_clock(), report);
                    }
                }
            }
        }
    }

    fn on_exchanged(&mut self, queries: BrokerQueries, response: &Arc<OwnedSemaphorePermit>, exchanged: Exchanged) {
        let Exchanged {
            mut answers, cluster, ..
        } = exchanged;
        self.pacer.charge(self.moment(), answers.bytes);
        for part in queries.parts {
            if let Some(partition) = self.partitions.get_mut(&part.key)
                && let Some(answer) = answers.partitions.remove(&part.key)
            {
                partition.on_metadata(&cluster);
                partition.on_answer(part.query, answer, response);
            }
        }
    }

    /// Passes the error to the partitions with this leader.
    fn on_unreachable(&mut self, node: Option<NodeId>, error: &RemoteError) {
        let obstacle = describe(error);
        for Partition { copier, .. } in self.partitions.values_mut() {
            if copier.leader().map(|leader| leader.node) == node {
                copier.lose_leader(obstacle.clone());
            }
        }
    }

    fn partition(&mut self, id: CopierId) -> Option<&mut Partition> {
        self.partitions.get_mut(&id.key).filter(|partition| partition.id == id)
    }
}

/// The action of a partition that has nothing to append.
#[derive(PartialEq)]
enum Idle {
    Rest,
    ReadPosition,
}

fn start_write(partition: &mut Partition, writer: &Writer, operations: &mut JoinSet<Event>, idle: Idle) {
    if partition.is_busy {
        return;
    }
    let append = partition.copier.take_append();
    let last_record_before = partition.copier.wants_last_record();
    let wants_read = partition.copier.wants_position() || last_record_before.is_some();
    if append.is_some() || (idle == Idle::ReadPosition && wants_read) {
        partition.is_busy = true;
        let (writer, id) = (writer.clone(), partition.id);
        operations
            .spawn(async move { Event::Written(id, partition::write(&writer, id, append, last_record_before).await) });
    }
}
