//! The work that waits for a data directory's scrub thread and repair thread, and what they have found.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use klamm_partition::ScrubProgress;
use klamm_partition::repair::{Attempt, GiveUp, Obstacle};
use klamm_types::TopicPartition;
use parking_lot::{Condvar, Mutex};
use tokio::sync::{oneshot, watch};

pub(crate) struct Scrubbing {
    pub state: Mutex<ScrubState>,
    /// Wakes both threads.
    pub changed: Condvar,
    /// Becomes true when the threads must end.
    pub ending: watch::Sender<bool>,
    pub incarnation: i64,
}

#[derive(Default)]
pub(crate) struct ScrubState {
    pub progress: ScrubProgress,
    /// The replicas that an operator wants scrubbed now, with the bytes that are left to read.
    pub requested: BTreeMap<TopicPartition, u64>,
    /// The same for the requested replica that is being read.
    pub reading: Option<u64>,
    pub requested_rate: u64,
    /// The requests cover every replica, so they count as a pass.
    pub is_whole: bool,
    pub bytes_read: u64,
    pub replicas_skipped: u64,
    pub repairs: BTreeMap<TopicPartition, DueRepair>,
    pub orders: VecDeque<GiveUpOrder>,
}

/// A replica that is damaged, or may be.
pub(crate) struct DueRepair {
    pub at: Instant,
    /// The pause before the latest attempt.
    pub delay: Duration,
    /// An attempt is running, or somebody waits for the next one.
    pub is_repairing: bool,
    /// Another read has failed since the attempt began.
    pub has_news: bool,
    pub attempts: Vec<Attempt>,
}

pub(crate) struct GiveUpOrder {
    pub partition: TopicPartition,
    pub order: GiveUp,
    pub reply: oneshot::Sender<Result<Vec<Attempt>, Obstacle>>,
}

impl ScrubState {
    pub fn repair_of(&mut self, partition: TopicPartition) -> &mut DueRepair {
        self.repairs.entry(partition).or_insert_with(|| DueRepair {
            at: Instant::now(),
            delay: Duration::ZERO,
            is_repairing: true,
            has_news: false,
            attempts: Vec::new(),
        })
    }
}

impl Scrubbing {
    pub fn new(progress: ScrubProgress) -> Scrubbing {
        Scrubbing {
            state: Mutex::new(ScrubState {
                progress,
                ..ScrubState::default()
            }),
            changed: Condvar::new(),
            ending: watch::Sender::new(false),
            incarnation: rand::random(),
        }
    }

    /// Asks for a repair. Readers ask at every retry, so a repair that has failed keeps its delay.
    pub fn repair(&self, partition: TopicPartition) {
        let had_news = std::mem::replace(&mut self.state.lock().repair_of(partition).has_news, true);
        if !had_news {
            self.changed.notify_all();
        }
    }

    /// Asks for a repair without a delay.
    pub fn repair_now(&self, partition: TopicPartition) {
        let mut state = self.state.lock();
        let due = state.repair_of(partition);
        (due.at, due.delay) = (Instant::now(), Duration::ZERO);
        (due.has_news, due.is_repairing) = (true, true);
        self.changed.notify_all();
    }

    pub fn end(&self) {
        let mut state = self.state.lock();
        self.ending.send_replace(true);
        state.orders.clear();
        self.changed.notify_all();
    }

    pub fn is_ending(&self) -> bool {
        *self.ending.borrow()
    }
}
