//! The brokers that were fenced or demoted without closing their connections, and the clients that may still wait for
//! them.
//!
//! Everything here is a decision over values. A connection is described by the index of the newest metadata that its
//! client is known to have.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_metadata::Image;
use klamm_metadata::config::OFFSETS_TOPIC;
use klamm_metadata::image::Topic;
use klamm_metadata_records::metadata::Cause;
use klamm_types::{Moment, NodeId, PartitionId, TopicId, TopicPartition};

use super::Role;

/// The shortest time between two rounds of prompts for one broker.
const ROUND_INTERVAL_MIN: Duration = Duration::from_secs(30);
/// By then every client has refreshed its metadata by itself, unless it has raised `metadata.max.age.ms`.
const LIFETIME: Duration = Duration::from_secs(300);
/// A broker with a hung disk gives up its leaderships first, and is fenced or demoted within this time.
const HANDOVER_AGE_MAX: Duration = Duration::from_secs(30);

/// The partitions that a silent broker led, and whether the broker was a group coordinator.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Duties {
    led: BTreeSet<TopicPartition>,
    topics: BTreeSet<TopicId>,
    coordinated_groups: bool,
}

#[derive(Debug)]
struct Silence {
    /// The first metadata that show the fence or the demotion.
    index: u64,
    prompts_from: Moment,
    /// `None` once the broker is back.
    duties: Option<Duties>,
}

#[derive(Debug, Default)]
pub(super) struct Silences {
    /// The latest silence of each broker.
    latest: BTreeMap<NodeId, Silence>,
    /// The partitions that each broker has recently stopped leading, and when it lost the first of them.
    lost: BTreeMap<NodeId, (Moment, Duties)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Prompt,
    /// A later request of this connection may need a prompt.
    NotYet,
    /// The connection needs no prompt for any silence so far.
    Settled,
}

impl Duties {
    fn add(&mut self, topic: &Topic, partition: PartitionId) {
        self.coordinated_groups |= &*topic.name == OFFSETS_TOPIC;
        self.topics.insert(topic.id);
        self.led.insert(TopicPartition {
            topic: topic.id,
            partition,
        });
    }

    /// A fetch does not name its group, so every consumer may have lost its coordinator.
    fn concern(&self, role: Role, partitions: &[TopicPartition]) -> bool {
        (role == Role::Consumer && self.coordinated_groups)
            || partitions.iter().any(|asked| self.topics.contains(&asked.topic))
    }
}

impl Silences {
    /// Notes the brokers that have gone silent or returned between two images. Returns whether one has gone silent.
    pub fn observe(&mut self, now: Moment, before: &Image, after: &Image) -> bool {
        self.latest
            .retain(|_, silence| now.since(silence.prompts_from) < LIFETIME);
        self.note_lost_leaderships(now, before, after);
        let mut has_news = false;
        for (&node, broker) in after.brokers() {
            let is_unresponsive = matches!(broker.cause, Cause::SessionTimeout | Cause::NoAnswer | Cause::Blocked);
            let goes_silent = if broker.fenced {
                before.is_alive(node) && is_unresponsive
            } else {
                after.is_demoted(node) && !before.is_demoted(node)
            };
            if goes_silent && let Some((_, duties)) = self.lost.remove(&node) {
                self.begin(now, node, after.applied_index(), duties);
                has_news = true;
            } else if !broker.fenced && (!after.is_demoted(node) || !before.is_alive(node)) {
                self.end(node);
            }
        }
        has_news
    }

    fn note_lost_leaderships(&mut self, now: Moment, before: &Image, after: &Image) {
        self.lost.retain(|_, (since, _)| now.since(*since) < HANDOVER_AGE_MAX);
        for change in after.changes_since(before).partitions {
            let former = change.before.and_then(|state| state.leader);
            if let Some(former) = former.filter(|&former| Some(former) != change.after.leader)
                && let Some(topic) = after.topic(change.topic)
            {
                let (_, duties) = self.lost.entry(former).or_insert((now, Duties::default()));
                duties.add(topic, change.partition);
            }
        }
    }

    fn begin(&mut self, now: Moment, broker: NodeId, index: u64, duties: Duties) {
        let prompts_from = match self.latest.get(&broker) {
            None => now,
            // The previous round has not begun, so this one takes its turn.
            Some(previous) if previous.prompts_from >= now => previous.prompts_from,
            Some(previous) => now.max(previous.prompts_from + ROUND_INTERVAL_MIN),
        };
        let silence = Silence {
            index,
            prompts_from,
            duties: Some(duties),
        };
        self.latest.insert(broker, silence);
    }

    fn end(&mut self, broker: NodeId) {
        if let Some(silence) = self.latest.get_mut(&broker) {
            silence.duties = None;
        }
    }

    /// Judges a request for these partitions, from a client that has the metadata of `known_index`.
    pub fn judge(&self, now: Moment, known_index: u64, role: Role, partitions: &[TopicPartition]) -> Verdict {
        let mut verdict = Verdict::Settled;
        for silence in self.latest.values() {
            let Some(duties) = &silence.duties else { continue };
            // A client that asks this broker for one of the silent broker's partitions has found the new leader.
            let is_known = silence.index <= known_index || partitions.iter().any(|asked| duties.led.contains(asked));
            if is_known || now.since(silence.prompts_from) >= LIFETIME {
                continue;
            }
            if now >= silence.prompts_from && !partitions.is_empty() && duties.concern(role, partitions) {
                return Verdict::Prompt;
            }
            verdict = Verdict::NotYet;
        }
        verdict
    }
}

#[cfg(test)]
mod tests {
    use klamm_broker::api::topic_partition;

    use super::*;

    const SILENT: NodeId = NodeId(2);

    fn partition(topic: u128, number: i32) -> TopicPartition {
        topic_partition(TopicId::from_u128(topic), number)
    }

    fn at(seconds: u64) -> Moment {
        Moment::default() + Duration::from_secs(seconds)
    }

    /// The broker has led partition 1 of topic 1.
    fn duties(coordinated_groups: bool) -> Duties {
        Duties {
            led: [partition(1, 1)].into(),
            topics: [TopicId::from_u128(1)].into(),
            coordinated_groups,
        }
    }

    #[test]
    fn only_an_affected_client_with_old_metadata_is_prompted() {
        use Verdict::{NotYet, Prompt, Settled};
        let mut silences = Silences::default();
        silences.begin(at(0), SILENT, 10, duties(true));
        let producer = |seconds, known_index, partitions: &[TopicPartition]| {
            silences.judge(at(seconds), known_index, Role::IdempotentProducer, partitions)
        };
        assert_eq!(producer(0, 9, &[partition(1, 0)]), Prompt);
        assert_eq!(producer(0, 10, &[partition(1, 0)]), Settled);
        assert_eq!(producer(0, 9, &[partition(1, 0), partition(1, 1)]), Settled);
        assert_eq!(producer(0, 9, &[partition(2, 0)]), NotYet);
        assert_eq!(producer(300, 9, &[partition(1, 0)]), Settled);
        assert_eq!(silences.judge(at(0), 9, Role::Consumer, &[partition(2, 0)]), Prompt);
        assert_eq!(silences.judge(at(0), 9, Role::Consumer, &[]), NotYet);
        silences.end(SILENT);
        assert_eq!(silences.judge(at(0), 9, Role::Consumer, &[partition(1, 0)]), Settled);
    }

    #[test]
    fn a_flapping_broker_causes_one_prompt_in_thirty_seconds() {
        let (mut silences, mut known_index, mut prompted_at) = (Silences::default(), 0, Vec::new());
        for second in (0..100).step_by(2) {
            let index = second + 1;
            silences.begin(at(second), SILENT, index, duties(false));
            for second in [second, second + 1] {
                if silences.judge(at(second), known_index, Role::Consumer, &[partition(1, 0)]) == Verdict::Prompt {
                    prompted_at.push(second);
                    known_index = index;
                }
            }
            silences.end(SILENT);
        }
        assert_eq!(prompted_at, [0, 30, 60, 90]);
    }
}
