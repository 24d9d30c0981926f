//! Copies the partitions that this broker leads from a link's bucket. Each partition has a task of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use klamm_broker::mirror_port::MirrorPort;
use klamm_bucket::Buckets;
use klamm_metadata::mirror::{Link, Phase};
use klamm_metadata_records::requests::MirrorPartitionReport;
use klamm_mirroring::pacer::Pacer;
use klamm_types::{Moment, TopicId, TopicPartition};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::copier;
use super::source::Source;
use crate::fetcher::Writer;
use crate::fetcher::partition::CopierId;
use crate::leadership::{self, REPORTS_MAX, led_partitions};
use crate::progress::Progress;

/// The downloads of one link that may be in memory.
const DOWNLOADS_MAX: usize = 8;

type PendingReport = (MirrorPartitionReport, oneshot::Sender<bool>);

/// What the copiers of one link share.
pub(super) struct Shared {
    pub writer: Writer,
    pub progress: Progress,
    pub source: Source,
    pub downloads: Semaphore,
    pub pacer: Mutex<Pacer>,
    started: Instant,
    pub reports: mpsc::Sender<PendingReport>,
}

/// The link, and its topics that are being promoted. A change wakes the copiers.
pub(super) type Goal = (Arc<Link>, BTreeSet<TopicId>);

/// Removes the partition's progress when its copier stops.
struct Running {
    id: CopierId,
    progress: Progress,
    task: AbortOnDropHandle<()>,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.task.abort();
        self.progress.remove(self.id.key);
    }
}

impl Shared {
    pub fn moment(&self) -> Moment {
        Moment(0) + self.started.elapsed()
    }
}

/// Runs until the link is deleted.
pub(crate) async fn run(writer: Writer, progress: Progress, buckets: Buckets, link: Arc<Link>) {
    // The link's task reports a bad URL.
    let Ok(source) = Source::of(&writer.port, &buckets, &link) else {
        return;
    };
    let (port, (reports, pending)) = (writer.port.clone(), mpsc::channel(REPORTS_MAX));
    let _reporter = AbortOnDropHandle::new(tokio::spawn(report(port.clone(), pending)));
    let shared = Arc::new(Shared {
        writer,
        progress,
        source,
        downloads: Semaphore::new(DOWNLOADS_MAX),
        pacer: Mutex::default(),
        started: Instant::now(),
        reports,
    });
    let goal = watch::Sender::<Goal>::new((Arc::clone(&link), BTreeSet::new()));
    let mut running = BTreeMap::<TopicPartition, Running>::new();
    loop {
        let image = port.image();
        let Some(link) = image.mirror_link(&link.name).filter(|current| current.id == link.id) else {
            return;
        };
        let (mut led, mut promoting, mut count) = (BTreeMap::new(), BTreeSet::new(), 0);
        for topic in image
            .topics_of_mirror(&link.name)
            .filter(|topic| topic.follows_source())
        {
            led.extend(led_partitions(&image, topic.id, port.node()).filter(|&(key, _)| image.is_copying(key)));
            promoting.extend((topic.phase == Phase::Promoting).then_some(topic.id));
            count += image.topic(topic.id).map_or(0, |topic| topic.partitions.len());
        }
        let next = (Arc::clone(link), promoting);
        goal.send_if_modified(|known| std::mem::replace(known, next) != *known);
        let share = led.len() as f64 / count.max(1) as f64;
        shared.pacer.lock().set_rate(shared.moment(), link.rate, share);
        running.retain(|key, known| led.get(key) == Some(&known.id.leader_epoch) && !known.task.is_finished());
        for (key, leader_epoch) in led {
            let id = CopierId {
                key,
                leader_epoch,
                since: image.applied_index(),
            };
            running.entry(key).or_insert_with(|| Running {
                id,
                progress: shared.progress.clone(),
                task: AbortOnDropHandle::new(tokio::spawn(copier::run(Arc::clone(&shared), id, goal.subscribe()))),
            });
        }
        port.newer_image(image.applied_index()).await;
    }
}

/// Sends the copiers' reports in batches, and tells each copier whether its report is committed.
async fn report(port: MirrorPort, mut pending: mpsc::Receiver<PendingReport>) {
    let mut batch = Vec::new();
    while pending.recv_many(&mut batch, REPORTS_MAX).await > 0 {
        let (reports, replies): (Vec<_>, Vec<_>) = batch.drain(..).unzip();
        for (reply, is_committed) in replies.into_iter().zip(leadership::report(&port, reports).await) {
            // The copier may have stopped.
            let _ = reply.send(is_committed);
        }
    }
}
