//! Fetches the copies for a repair: from other brokers, from the tier, and from the newest restore point.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use klamm_log::Log;
use klamm_partition::repair::{Copied, CopyRequest, Site, Source, from_bucket};
use klamm_partition::{ReadFailure, Reader};
use klamm_proto::repair::v1::repair_client::RepairClient;
use klamm_record::Batch;
use klamm_replication::{Event, Replica};
use klamm_types::{NodeId, Timestamp, TopicPartition};
use tonic::transport::Channel;

use super::Place;
use super::messages::{REPLY_BYTES_MAX, from_reply, to_request};
use crate::grpc;

/// The time for one reply. A silent broker fails sooner, by its pings.
const TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct Sources<'a> {
    place: &'a Place,
    partition: TopicPartition,
    clients: BTreeMap<NodeId, RepairClient<Channel>>,
}

impl Sources<'_> {
    pub fn new(place: &Place, partition: TopicPartition) -> Sources<'_> {
        Sources {
            place,
            partition,
            clients: BTreeMap::new(),
        }
    }

    fn ask_broker(&mut self, node: NodeId, request: &CopyRequest) -> Option<Copied> {
        let config = &self.place.shared.config;
        if !self.clients.contains_key(&node) {
            let image = self.place.shared.hosting.image.load();
            let address = &image.broker(node).filter(|broker| !broker.fenced)?.grpc_address;
            let _runtime = config.data_threads.first().enter();
            let channel = grpc::data_channel(&config.dialer, node, address).ok()?;
            self.clients.insert(
                node,
                RepairClient::new(channel).max_decoding_message_size(REPLY_BYTES_MAX),
            );
        }
        let (mut client, request) = (
            self.clients.get(&node)?.clone(),
            to_request(node, self.partition, request),
        );
        match self.run(async move { client.fetch(request).await })? {
            Ok(reply) => from_reply(reply.into_inner()),
            Err(status) => (status.code() == tonic::Code::Unimplemented).then_some(Copied::Unsupported),
        }
    }

    fn ask_tier(&self, request: &CopyRequest) -> Option<Copied> {
        let (partition, offsets) = (self.partition, request.offsets.clone());
        let read = self.place.with_log(partition, move |replica, log| {
            (Reader::new(replica, log).tiered_copy(partition, offsets), None)
        })?;
        let Some(read) = read else { return Some(Copied::Absent) };
        let tier = self.place.shared.tier.clone()?;
        match self.run(async move { tier.read(&read).await })? {
            Ok(records) => Some(from_bucket(records.batches.chunks, request)),
            Err(ReadFailure::Tier(failure)) if failure.is_damage() => self.confirm_absence(),
            Err(_) => None,
        }
    }

    fn ask_backup(&self, request: &CopyRequest) -> Option<Copied> {
        let image = self.place.shared.hosting.image.load_full();
        if image.last_restore_point().is_none() && image.backup_config().is_none() {
            return Some(Copied::Absent);
        }
        let backups = self.place.shared.backups.get()?.upgrade()?;
        let (partition, offsets) = (self.partition, request.offsets.clone());
        let batches = self
            .run(async move { backups.batches(partition, offsets).await })?
            .ok()?;
        if batches.is_empty() {
            return self.confirm_absence();
        }
        Some(from_bucket(
            batches.into_iter().map(Batch::into_bytes).collect(),
            request,
        ))
    }

    /// A bucket that is wrong or not mounted has no copy either.
    fn confirm_absence(&self) -> Option<Copied> {
        let tier = self.place.shared.tier.clone()?;
        let is_doubtful =
            self.run(async move { tier.is_other_bucket().await.unwrap_or(true) || tier.has_lost_claim() })?;
        (!is_doubtful).then_some(Copied::Absent)
    }

    fn run<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> Option<T> {
        let runtime = self.place.shared.config.data_threads.first();
        let task = runtime.spawn(async move { tokio::time::timeout(TIMEOUT, work).await.ok() });
        self.place.wait(async { task.await.ok()? })
    }
}

impl Site for Sources<'_> {
    fn with_log<T: Send + 'static>(
        &mut self,
        work: impl FnOnce(&Replica, &mut Log) -> (T, Option<Event>) + Send + 'static,
    ) -> Option<T> {
        let directory = Arc::clone(&self.place.directory);
        self.place.with_log(self.partition, move |replica, log| {
            let outcome = work(replica, log);
            if let Some(remove) = log.take_replaced() {
                directory.remove_later(Duration::ZERO, move |directory| directory.remove_segments(remove));
            }
            outcome
        })
    }

    fn ask(&mut self, source: Source, request: &CopyRequest) -> Copied {
        let copied = match source {
            Source::Replica(node) => self.ask_broker(node, request),
            Source::Bucket => match self.ask_tier(request) {
                Some(Copied::Absent) => self.ask_backup(request),
                copied => copied,
            },
        };
        copied.unwrap_or(Copied::Unavailable)
    }

    fn has_room(&self, bytes: u64) -> bool {
        let room = self.place.directory.space.room();
        room.thresholds.for_compaction(room.available) >= bytes
    }

    fn is_cancelled(&self) -> bool {
        self.place.directory.scrubbing.is_ending()
    }

    fn now(&self) -> Timestamp {
        self.place.shared.clock.wall().time
    }
}
