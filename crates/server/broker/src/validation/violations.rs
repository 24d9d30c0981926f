//! Counts schema violations by topic, and remembers the clients behind the latest ones. A restart forgets both.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use klamm_metadata::Image;
use klamm_proto::metrics::v1::{ClientViolations, ViolationsReply};
use klamm_types::{Timestamp, TopicId};
use klamm_validation::{Cause, shortened};
use parking_lot::Mutex;

use crate::api::Sender;
use crate::metrics::{Family, Value};

crate::definitions! {
    "klamm_schema_";
    /// Records that failed schema validation at this broker. The action is refused, or reported if the record was stored.
    VIOLATIONS = "violations": Counter, "records", ["topic", "cause", "action"];
}

/// Per topic.
pub const CLIENTS_MAX: usize = 20;
/// For all topics together. Beyond this, a topic's new client replaces its oldest one.
const ALL_CLIENTS_MAX: usize = 2000;

/// The violations in one batch.
#[derive(Debug)]
pub(crate) struct Finding {
    pub topic: TopicId,
    pub sender: Arc<Sender>,
    pub at: Timestamp,
    pub counts: BTreeMap<Cause, u64>,
    /// The cause and the message of the first violation.
    pub first: (Cause, String),
    pub is_refused: bool,
}

#[derive(Debug, Default)]
pub struct Violations(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    topics: BTreeMap<TopicId, OfTopic>,
    clients: usize,
}

#[derive(Debug, Default)]
struct OfTopic {
    /// By cause, and by whether the records were refused.
    counts: BTreeMap<(Cause, bool), u64>,
    /// The latest comes first.
    clients: VecDeque<ClientViolations>,
}

impl Violations {
    pub(crate) fn record(&self, finding: Finding) {
        let mut new = ClientViolations {
            client_id: shortened(finding.sender.client_id.clone()),
            principal: shortened(finding.sender.principal.to_string()),
            address: finding.sender.address.to_string(),
            records: finding.counts.values().sum(),
            at_ms: finding.at.0,
            cause: finding.first.0.name().to_owned(),
            message: finding.first.1,
            refused: finding.is_refused,
        };
        let State { topics, clients } = &mut *self.0.lock();
        let topic = topics.entry(finding.topic).or_default();
        for (cause, count) in finding.counts {
            *topic.counts.entry((cause, finding.is_refused)).or_default() += count;
        }
        *clients -= topic.clients.len();
        let is_same = |old: &ClientViolations| {
            (&old.client_id, &old.principal, &old.address) == (&new.client_id, &new.principal, &new.address)
        };
        let old = topic
            .clients
            .iter()
            .position(is_same)
            .and_then(|at| topic.clients.remove(at));
        new.records += old.map_or(0, |old| old.records);
        topic.clients.push_front(new);
        topic
            .clients
            .truncate(ALL_CLIENTS_MAX.saturating_sub(*clients).clamp(1, CLIENTS_MAX));
        *clients += topic.clients.len();
    }

    pub(crate) fn forget(&self, topic: TopicId) {
        let mut state = self.0.lock();
        state.clients -= state.topics.remove(&topic).map_or(0, |topic| topic.clients.len());
    }

    pub fn of(&self, topic: TopicId) -> ViolationsReply {
        let state = self.0.lock();
        let Some(topic) = state.topics.get(&topic) else {
            return ViolationsReply::default();
        };
        let total = |refused| {
            topic
                .counts
                .iter()
                .filter(|(key, _)| key.1 == refused)
                .map(|(_, count)| count)
                .sum()
        };
        ViolationsReply {
            refused: total(true),
            reported: total(false),
            clients: topic.clients.iter().cloned().collect(),
        }
    }

    /// `None` before the first violation.
    pub fn family(&self, image: &Image) -> Option<Family> {
        let mut family = Family::new(&VIOLATIONS);
        for (id, of_topic) in &self.0.lock().topics {
            let Some(topic) = image.live_topic(*id) else { continue };
            for (&(cause, is_refused), &count) in &of_topic.counts {
                let labels = [
                    &*topic.name,
                    cause.name(),
                    if is_refused { "refused" } else { "reported" },
                ];
                family.push(labels.map(str::to_owned).into(), Value::Count(count));
            }
        }
        Some(family).filter(|family| !family.samples.is_empty())
    }
}
