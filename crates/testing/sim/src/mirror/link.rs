//! The operator's commands, and the shell around the promotion checks of the link's task.

use std::time::Duration;

use klamm_metadata::Image;
use klamm_metadata::mirror::{MirroredTopic, Phase};
use klamm_metadata_records::id_bytes;
use klamm_metadata_records::metadata::MirrorLink;
use klamm_metadata_records::requests::alter_mirror_request::Change;
use klamm_metadata_records::requests::controller_request::Request;
use klamm_metadata_records::requests::{
    AlterMirrorRequest, MirrorTopicStep, NewMirrorTopic, SealMirrorTopic, SourceTopic, TopicSetting,
    UpdateMirrorRequest, mirror_topic_step,
};
use klamm_mirroring::promotion::{Candidates, Observed, Promotion, Step, Waits, candidates, last_copied_epoch};
use klamm_types::{BrokerEpoch, NodeId, Offset};

use super::workload::LULL_MAX;
use super::{TICK_MAX, first_source_topic};
use crate::metadata::TOPIC;
use crate::plan::{MS, Setup, Time};
use crate::rng::Rng;
use crate::world::World;

const LINK: &str = "old";
const LINK_ID: u64 = 1;
const WAITS: Waits = Waits {
    quiet: Duration::from_micros(LULL_MAX + 2 * TICK_MAX),
    blocked_max: Duration::from_millis(150),
};

#[derive(Debug)]
pub struct Operator {
    /// From this step on, the operator tries to make the topic writable.
    pub cutover_step: u64,
    /// Otherwise the operator promotes, and fails over only if the mirror has failed.
    pub fails_over: bool,
    next_at: Time,
}

/// One promotion's checks, in one run of a broker's process.
#[derive(Debug)]
pub struct Task {
    life: u32,
    candidates: Candidates,
    promotion: Promotion,
    /// The observation in flight; `None` if it has failed.
    observed: Option<Vec<Observed>>,
    arrives_at: Time,
}

impl Operator {
    pub fn draw(rng: &mut Rng) -> Operator {
        Operator {
            cutover_step: rng.between(50, 3000),
            fails_over: rng.per_mille(350),
            next_at: 0,
        }
    }

    pub fn is_about_to_fail_over(&self, step: u64) -> bool {
        self.fails_over && step + 100 >= self.cutover_step
    }
}

pub fn create_link() -> Request {
    alter(Change::Create(Box::new(MirrorLink {
        id: LINK_ID,
        bootstrap_servers: "source:9092".to_owned(),
        topic_pattern: TOPIC.to_owned(),
        ..MirrorLink::default()
    })))
}

/// The request with which the link's task creates the topic; `None` if no broker runs the task.
pub fn create_mirrored_topic(image: &Image, setup: &Setup) -> Option<Request> {
    // A compacted topic cannot be tiered.
    let policy = if setup.tiering { "delete" } else { "compact,delete" };
    let node = image.mirror_task_broker(LINK)?;
    let source = SourceTopic {
        topic_id: id_bytes(first_source_topic().as_bytes()),
        partitions: setup.partitions as i32,
        configs: vec![TopicSetting {
            name: "cleanup.policy".to_owned(),
            value: Some(policy.to_owned()),
        }],
    };
    Some(Request::UpdateMirror(UpdateMirrorRequest {
        new_topics: vec![NewMirrorTopic {
            name: TOPIC.to_owned(),
            source: Some(source),
            ..NewMirrorTopic::default()
        }],
        ..update(node, image.broker(node)?.epoch)
    }))
}

fn alter(change: Change) -> Request {
    Request::AlterMirror(AlterMirrorRequest {
        name: LINK.to_owned(),
        change: Some(change),
        ..AlterMirrorRequest::default()
    })
}

fn update(node: NodeId, epoch: BrokerEpoch) -> UpdateMirrorRequest {
    UpdateMirrorRequest {
        broker: node.0,
        broker_epoch: epoch.0,
        link: LINK.to_owned(),
        link_id: LINK_ID,
        ..UpdateMirrorRequest::default()
    }
}

impl World {
    pub(super) fn operate_mirror(&mut self, topic: &MirroredTopic) {
        let (operator, rng) = (&mut self.mirror.operator, &mut self.mirror.rng);
        if self.now < operator.next_at || !topic.follows_source() {
            return;
        }
        operator.next_at = self.now + rng.between(5 * MS, 60 * MS);
        let is_due = self.counts.steps >= operator.cutover_step || self.healed_at.is_some();
        let change = if is_due && (operator.fails_over || topic.failure().is_some()) {
            Change::Failover(String::new())
        } else if self
            .controller
            .image()
            .mirror_link(LINK)
            .is_some_and(|link| link.paused)
        {
            Change::SetPaused(false)
        } else if self.healed_at.is_none() && rng.per_mille(40) {
            Change::SetPaused(true)
        } else if is_due && topic.phase == Phase::Copying {
            Change::Promote(String::new())
        } else {
            return;
        };
        self.say(format_args!("operator"), format_args!("{change:?}"));
        self.ask_as_operator(alter(change));
    }

    pub(super) fn run_link_task(&mut self, index: usize) {
        let broker = &self.brokers[index];
        let Some(process) = broker.process.as_ref().filter(|_| !broker.paused) else {
            return;
        };
        let (image, life) = (&broker.image, broker.life);
        let previous = self.mirror.tasks.remove(&index);
        let due = image.mirror_link(LINK).and_then(|link| candidates(image, link).pop());
        let Some(due) = due.filter(|_| image.mirror_task_broker(LINK) == Some(broker.node)) else {
            return;
        };
        let (now, request) = (
            process.host.moment(self.now),
            update(broker.node, process.host.broker_epoch),
        );
        let mut promotion = Promotion::new(WAITS);
        if let Some(task) = previous.filter(|task| task.life == life && task.candidates == due) {
            if self.now < task.arrives_at {
                self.mirror.tasks.insert(index, task);
                return;
            }
            promotion = task.promotion;
            let step = match &task.observed {
                Some(observed) => promotion.observe(now, observed),
                None => promotion.blocked(now, "a leader does not respond"),
            };
            match step {
                Step::Wait => {}
                Step::Sync => promotion.synced(),
                Step::Seal => {
                    return self.send_link_step(
                        index,
                        request,
                        &due,
                        &mirror_topic_step::Step::Seal(SealMirrorTopic {}),
                    );
                }
                Step::Refuse(reason) => {
                    self.counts.refused_promotions += 1;
                    return self.send_link_step(
                        index,
                        request,
                        &due,
                        &mirror_topic_step::Step::RefusePromotion(reason),
                    );
                }
            }
        }
        let partitions = 0..self.mirror.sources.len();
        let observed: Option<Vec<Observed>> = partitions.map(|partition| self.observe(index, partition)).collect();
        let task = Task {
            life,
            candidates: due,
            promotion,
            observed: observed.filter(|_| self.reaches_source()),
            arrives_at: self.now + self.mirror_delay(),
        };
        self.mirror.tasks.insert(index, task);
    }

    fn send_link_step(
        &mut self,
        broker: usize,
        mut request: UpdateMirrorRequest,
        topics: &Candidates,
        step: &mirror_topic_step::Step,
    ) {
        request
            .steps
            .extend(topics.iter().map(|(topic, revision)| MirrorTopicStep {
                topic_id: id_bytes(topic.as_bytes()),
                revision: *revision,
                step: Some(step.clone()),
            }));
        self.send_mirror_request(broker, Request::UpdateMirror(request), None);
    }

    /// Reads a partition's offsets on both clusters. The local leader may be a deposed one.
    fn observe(&self, broker: usize, partition: usize) -> Option<Observed> {
        let (key, source) = (
            self.controller.partition(partition).id(),
            &self.mirror.sources[partition],
        );
        let leader = self.brokers[self.acting_leader(partition)?].process.as_ref()?;
        let copied = Offset::from(leader.replica(partition)?.high_watermark());
        let producers = leader.replica(partition)?.producers().iter();
        let open = producers.filter_map(|(_, entry)| entry.transaction_start).min();
        let stored = self.brokers[broker].image.mirrored_partition(key)?;
        let epoch_end = match last_copied_epoch(&stored.source_epochs, copied) {
            Some(epoch) => Some(source.end_of_epoch(epoch)?),
            None => None,
        };
        (self.mirror.source_topic == first_source_topic()).then(|| Observed {
            topic: TOPIC.into(),
            partition: key.partition,
            copied,
            source_end: source.end,
            source_stable: source.last_stable_offset(),
            hidden_transaction: open.filter(|_| source.start >= copied),
            epoch_end,
            stored: stored.clone(),
        })
    }
}
