//! In some seeds, a share group consumes the producers' topic.
//!
//! `consumer` models the members, `leader` is the shell around the real core of `klamm-sharing`, and `watch` checks the
//! results. Members and delivery state live in the real group coordinator. The dead-letter topic is modelled, and
//! offset resets are not simulated.

mod consumer;
mod leader;
mod reported;

use std::ops::Range;
use std::time::Duration;

use klamm_coordinator::{Call, Reply};
use klamm_replication::Isolation;
use klamm_sharing::{Backoff, Settings, StoreError};
use klamm_types::{ErrorCode, Offset};

pub use consumer::AtConsumer;
pub use leader::{AtLeader, Leading};

use crate::broker::ReplicaId;
use crate::checks::ShareWatch as Watch;
use crate::plan::{MS, Plan, Time};
use crate::rng::Rng;
use crate::world::{AtReplica, CallAsked, GroupCaller, SimEvent, World};
use consumer::Consumer;

const GROUP: &str = "queue";

/// The share group and the observer's state. In seeds without a share group, both lists are empty.
#[derive(Debug)]
pub struct Shares {
    /// A separate random stream, so that share groups do not shift other seeds.
    rng: Rng,
    pub settings: Settings,
    /// `share.auto.offset.reset`
    starts_at_latest: bool,
    consumers: Vec<Consumer>,
    /// By partition.
    pub watches: Vec<Watch>,
    pub stranded: Option<Stranded>,
    /// An ambush keeps other faults away until this time, so its steps do not count towards the length of the run.
    pub ambush_until: Time,
}

/// The victim of an ambush. Fetches to this leader fail at first; later, stale metadata lead consumers back.
#[derive(Clone, Debug)]
pub struct Stranded {
    pub leader: ReplicaId,
    pub reachable: Range<Time>,
}

/// Who waits for the coordinator's reply.
#[derive(Clone, Copy, Debug)]
pub enum ShareCaller {
    Consumer { consumer: usize, attempt: u64 },
    Leader { replica_id: ReplicaId, attempt: u64 },
}

impl Shares {
    pub fn new(plan: &Plan) -> Shares {
        let mut rng = Rng::new(plan.seed ^ 0x5a_a2ed_0000);
        let partitions = if plan.setup.sharing && plan.setup.groups > 0 {
            plan.setup.partitions
        } else {
            0
        };
        let starts_at_latest = rng.per_mille(500);
        let (backoff, waiting_max) = draw_waits(plan);
        let mut watches: Vec<Watch> = (0..partitions).map(|_| Watch::new(backoff)).collect();
        if !starts_at_latest {
            watches
                .iter_mut()
                .for_each(|watch| watch.deliveries.started_by(Offset(0)));
        }
        Shares {
            settings: Settings {
                lock_duration: Duration::from_millis(rng.between(40, 200)),
                delivery_limit: rng.between(2, 5) as i16,
                record_locks_max: rng.between(10, 80) as u32,
                read_committed: rng.per_mille(500),
                renew_enabled: true,
                dead_letters: rng.per_mille(600),
                backoff,
                key_order: plan.setup.key_order,
                waiting_max,
            },
            starts_at_latest,
            consumers: (0..3 * partitions).map(|_| Consumer::default()).collect(),
            watches,
            stranded: None,
            ambush_until: 0,
            rng,
        }
    }

    pub fn isolation(&self) -> Isolation {
        if self.settings.read_committed {
            Isolation::ReadCommitted
        } else {
            Isolation::ReadUncommitted
        }
    }
}

/// The key of a record in a topic with key order. One key is hot, and some records have no key.
pub fn draw_queue_key(rng: &mut Rng) -> Option<[u8; 1]> {
    match rng.below(24) as u8 {
        0..4 => None,
        4..7 => Some([0]),
        key => Some([key]),
    }
}

/// The backoff, and the limit on waiting records.
fn draw_waits(plan: &Plan) -> (Option<Backoff>, u32) {
    let mut rng = Rng::new(plan.seed ^ 0x3a17_0000);
    let first = Duration::from_millis(rng.between(20, 100));
    let max = first * rng.between(1, 3) as u32;
    (
        plan.setup.backoff.then_some(Backoff { first, max }),
        rng.between(5, 60) as u32,
    )
}

impl World {
    pub fn begin_share_group(&mut self) {
        for consumer in 0..self.shares.consumers.len() {
            self.restart_consumer(consumer);
            let delay = self.shares.rng.between(20 * MS, 250 * MS);
            self.tell_consumer(consumer, delay, AtConsumer::Poll);
        }
    }

    /// Sends a reply from the coordinator on this broker.
    pub fn answer_share_caller(&mut self, broker: usize, caller: ShareCaller, result: Result<Reply, ErrorCode>) {
        let delay = self.share_delay();
        match (caller, result) {
            (ShareCaller::Consumer { consumer, attempt }, Ok(Reply::Share(response))) => {
                self.tell_consumer(consumer, delay, AtConsumer::Heartbeat(attempt, *response));
            }
            (ShareCaller::Leader { replica_id, attempt }, result) if self.reaches(broker, replica_id.broker) => {
                let (result, pause) = match result {
                    Ok(Reply::ShareStore(result)) => (result, 0),
                    _ => (Err(StoreError::Unavailable), 15 * MS),
                };
                self.tell_share_leader(replica_id, delay + pause, AtLeader::Stored(attempt, result));
            }
            _ => {}
        }
    }

    fn call_share_coordinator(&mut self, caller: ShareCaller, call: Call) {
        let partition = self.controller.offsets_partition();
        let broker = self.guess_target(partition);
        let is_cut_off =
            matches!(caller, ShareCaller::Leader { replica_id, .. } if !self.reaches(replica_id.broker, broker));
        if !is_cut_off && !self.is_lost_now() {
            let (at, caller) = (self.now + self.share_delay(), GroupCaller::Share(caller));
            self.tell_replica(
                ReplicaId { broker, partition },
                at,
                AtReplica::Called(Box::new(CallAsked { caller, call })),
            );
        }
    }

    fn tell_consumer(&mut self, consumer: usize, delay: Time, what: AtConsumer) {
        self.after(delay, SimEvent::ShareConsumer(consumer, Box::new(what)));
    }

    fn tell_share_leader(&mut self, replica_id: ReplicaId, delay: Time, what: AtLeader) {
        self.tell_replica(replica_id, self.now + delay, AtReplica::Share(Box::new(what)));
    }

    /// Some delays outlast the lease, a lock or a timeout.
    fn share_delay(&mut self) -> Time {
        let worst = if self.healed_at.is_some() { 5 * MS } else { 150 * MS };
        self.shares.rng.delay(400, worst)
    }

    /// Whether a fault with this probability happens now.
    fn share_fault(&mut self, per_mille: u64) -> bool {
        self.healed_at.is_none() && self.shares.rng.per_mille(per_mille)
    }

    fn next_share_attempt(&mut self) -> u64 {
        self.attempts += 1;
        self.attempts
    }
}
