//! The parts of the write path that the workers of one data directory share.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use klamm_hosting::syncs::{Limits, Saturation, SyncGroups};
use klamm_log::FlushJob;
use klamm_partition::SharedJournal;
use klamm_types::{Moment, TopicPartition};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::clock::Clock;
use crate::partitions::state::workers::BusyTimer;

pub(crate) struct BackgroundSync {
    pub worker: usize,
    pub partition: TopicPartition,
    pub job: FlushJob,
}

pub(crate) struct DiskWrites {
    pub journal: Arc<SharedJournal>,
    pub journal_write: BusyTimer,
    /// The number that the last checkpoint has put into the mark of an external journal.
    pub marked_number: AtomicU64,
    pub sync_groups: Mutex<SyncGroups<BackgroundSync>>,
    saturation: Mutex<Saturation>,
    /// Writers are admitted in the order of their arrival.
    turn: tokio::sync::Mutex<()>,
    /// Only one producer at a time queues for `turn`, so that many producers cannot make a follower lag.
    producer_turn: tokio::sync::Mutex<()>,
    may_have_room: Notify,
}

impl DiskWrites {
    pub fn new(sync_threads: usize) -> DiskWrites {
        DiskWrites {
            journal: Arc::new(SharedJournal::new(Limits::default())),
            journal_write: BusyTimer::default(),
            marked_number: 0.into(),
            sync_groups: Mutex::new(SyncGroups::new(sync_threads)),
            saturation: Mutex::default(),
            turn: Default::default(),
            producer_turn: Default::default(),
            may_have_room: Notify::new(),
        }
    }

    /// Waits until the journal's drain allows this many more bytes.
    pub async fn admit(&self, clock: &Clock, bytes: usize) {
        let _turn = self.turn.lock().await;
        let began = clock.moment();
        while !self.journal.admit(clock.moment(), bytes) {
            // Nothing announces that a drain is stuck, or that the journal has closed.
            let _ = tokio::time::timeout(Limits::default().retry_interval, self.may_have_room.notified()).await;
        }
        let now = clock.moment();
        self.waited(now, now.since(began));
    }

    pub async fn admit_produced(&self, clock: &Clock, bytes: usize) {
        let _turn = self.producer_turn.lock().await;
        self.admit(clock, bytes).await;
    }

    pub fn drained(&self) {
        self.may_have_room.notify_one();
    }

    /// Notes how long a writer has just waited for the disk.
    pub fn waited(&self, now: Moment, took: Duration) {
        if took >= Saturation::WAIT_MIN {
            self.saturation.lock().waited(now, took);
        }
    }

    pub fn saturation_percent(&self, now: Moment) -> u8 {
        (100.0 * self.saturation.lock().share(now)).round() as u8
    }
}
