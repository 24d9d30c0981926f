//! Gives the tasks of tiered storage access to the partitions.

use std::sync::{Arc, Weak};

use futures_util::future::BoxFuture;
use klamm_hosting::tier::Term;
use klamm_log::{Bookmark, Log};
use klamm_metadata::Image;
use klamm_partition::ReadFailure;
use klamm_partition::tier::{log_view, start_build};
use klamm_replication::{Event, Replica};
use klamm_tiering::BuiltObject;
use klamm_tiering::writer::{BuildOrder, LogView};
use klamm_types::{BrokerEpoch, LeaderEpoch, Offset, TopicPartition};
use tokio::sync::{oneshot, watch};

use super::Partitions;
use super::state::command::{Command, Visitor};
use super::state::health::HangTolerance;
use super::state::shared::Shared;
use crate::controllers::Controllers;
use crate::tier::{Replicas, Tier};

struct Port(Weak<Shared>);

impl Partitions {
    /// `None` on a broker without a bucket.
    pub fn tier(&self) -> Option<&Tier> {
        self.shared.tier.as_ref()
    }

    /// Starts the tier's tasks, if the broker has a bucket. `images` changes with each new image.
    pub fn start_tier(&self, controllers: Arc<dyn Controllers>, images: watch::Receiver<u64>) {
        if let Some(tier) = self.tier() {
            tier.start(Box::new(Port(Arc::downgrade(&self.shared))), controllers, images);
        }
    }
}

impl Replicas for Port {
    fn image(&self) -> Option<Arc<Image>> {
        Some(self.0.upgrade()?.hosting.image.load_full())
    }

    fn broker_epoch(&self) -> Option<BrokerEpoch> {
        let shared = self.0.upgrade()?;
        let identity = *shared.streams.identity.read();
        Some(identity?.broker_epoch)
    }

    fn tell(&self, partition: TopicPartition, event: Event) {
        if let Some(shared) = self.0.upgrade() {
            shared.workers.send(partition, Command::event(partition, event));
        }
    }

    fn downloaded(&self, partition: TopicPartition) {
        if let Some(shared) = self.0.upgrade() {
            shared.workers.send(partition, Command::Downloaded(partition));
        }
    }

    fn log_view(
        &self,
        term: Term,
        tiered_end: Offset,
        mut bookmark: Bookmark,
    ) -> BoxFuture<'_, Option<(LogView, Bookmark)>> {
        Box::pin(self.visit(term.prefix.partition, move |replica| {
            Some((log_view(replica, term.epoch, tiered_end, &mut bookmark)?, bookmark))
        }))
    }

    fn build(
        &self,
        partition: TopicPartition,
        epoch: LeaderEpoch,
        order: BuildOrder,
    ) -> BoxFuture<'_, Option<Result<BuiltObject, ReadFailure>>> {
        Box::pin(async move {
            let job = self.visit(partition, move |replica| Some(start_build(replica, epoch, order)));
            let job = job.await?;
            let (reply, built) = oneshot::channel();
            let now = self.0.upgrade()?.clock.wall().time;
            let run = move || {
                if !reply.is_closed() {
                    let _ = reply.send(job.and_then(|job| job.run(now)));
                }
            };
            let directory = Arc::clone(self.0.upgrade()?.directory_of(partition));
            directory.threads.background.submit(run).ok()?;
            drop(directory);
            let built = built.await.ok()?;
            if let Some(event) = built
                .as_ref()
                .err()
                .and_then(|failure| failure.report(&partition.to_string()))
            {
                self.tell(partition, event);
            }
            Some(built)
        })
    }
}

impl Port {
    async fn visit<T: Send + 'static>(
        &self,
        partition: TopicPartition,
        look: impl FnOnce((&Replica, &Log)) -> Option<T> + Send + 'static,
    ) -> Option<T> {
        let (shared, (reply, answer)) = (self.0.upgrade()?, oneshot::channel());
        let visitor: Visitor = Box::new(move |replica, log| drop(reply.send(look((replica, log)))));
        let worker = shared.workers.owner(partition);
        shared.workers.send(partition, Command::Visit(partition, visitor));
        shared.workers.reply(worker, HangTolerance::Write, answer).await?
    }
}
