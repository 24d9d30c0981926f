//! In some seeds, the producers' topic begins as a mirror of a modelled cluster, and is promoted or failed over during
//! the faults. Plain producers try to write from the start. Transactional producers start after the promotion.
//!
//! `source` and `workload` model the other cluster. `copying` and `link` drive the real cores of `klamm-mirroring`, and
//! `watch` checks the results. The copying of settings, group offsets and ACLs is not simulated.

mod copying;
mod link;
mod source;
mod workload;

use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_metadata::mirror::{MirroredTopic, Phase};
use klamm_metadata_records::requests::controller_request::Request;
use klamm_types::TopicId;

pub use copying::{AtCopier, Copying};
pub use link::{create_link, create_mirrored_topic};

use crate::checks::MirrorWatch as Watch;
use crate::metadata::TOPIC;
use crate::plan::{MS, Plan, Time};
use crate::rng::Rng;
use crate::world::{SimEvent, World};
use link::{Operator, Task};
use source::SourceLog;
pub use source::digests;
use workload::Workload;

const TICK_MAX: Time = 6 * MS;

/// The source cluster, the operator, and the observer's state. Without mirroring, there are no partitions.
#[derive(Debug)]
pub struct Mirror {
    /// A separate random stream, so that mirroring does not shift other seeds.
    rng: Rng,
    source_topic: TopicId,
    pub sources: Vec<SourceLog>,
    pub watches: Vec<Watch>,
    pub workload: Workload,
    operator: Operator,
    /// By broker. Brokers with outdated metadata may run the link's task at the same time.
    tasks: BTreeMap<usize, Task>,
}

/// A broker's request on its way to the controllers.
#[derive(Debug)]
pub struct MirrorRequest {
    pub broker: usize,
    pub life: u32,
    pub request: Request,
    /// The partition and the attempt, if a copier waits for the reply.
    pub copier: Option<(usize, u64)>,
}

fn first_source_topic() -> TopicId {
    TopicId::from_u128(1 << 100)
}

impl Mirror {
    pub fn new(plan: &Plan) -> Mirror {
        let mut rng = Rng::new(plan.seed ^ 0x50_c0b1_ed00);
        let count = if plan.setup.mirroring { plan.setup.partitions } else { 0 };
        let operator = Operator::draw(&mut rng);
        Mirror {
            source_topic: first_source_topic(),
            sources: (0..count).map(|_| SourceLog::draw(&mut rng)).collect(),
            watches: (0..count).map(|_| Watch::default()).collect(),
            workload: Workload::draw(&operator, &mut rng),
            operator,
            tasks: BTreeMap::new(),
            rng,
        }
    }
}

impl World {
    /// Advances everything that concerns the mirror, until the topic is promoted.
    pub fn tick_mirror(&mut self) {
        let Some(topic) = self.mirrored_topic().cloned() else {
            return;
        };
        self.checks().check_mirror_failures(&topic);
        if topic.phase == Phase::Promoted {
            self.checks().check_promoted(&topic);
            return self.begin_transactions();
        }
        self.run_source(topic.phase);
        self.operate_mirror(&topic);
        for broker in 0..self.brokers.len() {
            self.run_link_task(broker);
            self.wake_copiers(broker);
        }
        let delay = self.mirror.rng.between(MS, TICK_MAX);
        self.after(delay, SimEvent::MirrorTick);
    }

    fn mirrored_topic(&self) -> Option<&Arc<MirroredTopic>> {
        self.controller.image().mirrored_topic_by_name(TOPIC)
    }

    /// Some delays outlast a timeout, or a whole promotion.
    fn mirror_delay(&mut self) -> Time {
        let worst = if self.healed_at.is_some() { 5 * MS } else { 150 * MS };
        self.mirror.rng.delay(600, worst)
    }

    fn send_mirror_request(&mut self, broker: usize, request: Request, copier: Option<(usize, u64)>) {
        self.say_of(broker, format_args!("sends {request:?}"));
        let (life, delay) = (self.brokers[broker].life, self.mirror_delay());
        let at = self.held_up_until(broker, self.now + delay);
        self.at(
            at,
            SimEvent::MirrorRequest(Box::new(MirrorRequest {
                broker,
                life,
                request,
                copier,
            })),
        );
    }
}
