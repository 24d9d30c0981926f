//! Records the clients' writes and commits in the order in which the nodes report them. It does no I/O.

use std::collections::VecDeque;

use klamm_control::{OffsetRange, TraceEntry};
use klamm_kafka::FaultStage::{After, Before};
use klamm_kafka::{FaultStage, FaultSubject};
use klamm_wire::ApiKey;

const ENTRIES_MAX: usize = 100_000;

const TRACED: [(ApiKey, &[FaultStage]); 7] = [
    (ApiKey::Produce, &[After]),
    (ApiKey::InitProducerId, &[After]),
    (ApiKey::OffsetCommit, &[Before, After]),
    (ApiKey::TxnOffsetCommit, &[Before, After]),
    (ApiKey::EndTxn, &[Before, After]),
    (ApiKey::ShareAcknowledge, &[Before, After]),
    (ApiKey::ShareFetch, &[Before, After]),
];

/// The latest entries, oldest first.
#[derive(Default)]
pub struct Tracer(VecDeque<TraceEntry>);

impl Tracer {
    /// The requests that [`Tracer::note`] must see.
    pub fn watched() -> impl Iterator<Item = (FaultStage, i16)> {
        let apis = TRACED.into_iter();
        apis.flat_map(|(api, stages)| stages.iter().map(move |&stage| (stage, api.code())))
    }

    pub fn note(&mut self, at_ms: u64, stage: FaultStage, subject: &FaultSubject) {
        let mut apis = TRACED.into_iter();
        let Some((api, _)) = apis.find(|(api, stages)| api.code() == subject.api_key && stages.contains(&stage)) else {
            return;
        };
        if api == ApiKey::ShareFetch && subject.records.is_empty() {
            return;
        }
        let mut entry = TraceEntry::default();
        entry.id = self.0.back().map_or(1, |last| last.id + 1);
        entry.at_ms = at_ms;
        entry.api = api.name().to_owned();
        entry.request = subject.request.clone();
        entry.succeeded = stage == After;
        entry.group = subject.groups.first().cloned();
        entry.transactional_id = subject.transactional_ids.first().cloned();
        entry.producer = subject.producer;
        entry.acks = subject.acks;
        entry.commits = subject.commits;
        for (topic, partition, offsets) in subject.records.iter().cloned() {
            entry.records.push(OffsetRange {
                topic,
                partition,
                offsets,
            });
        }
        if self.0.len() == ENTRIES_MAX {
            self.0.pop_front();
        }
        self.0.push_back(entry);
    }

    pub fn after(&self, id: u64) -> Vec<TraceEntry> {
        let first = self.0.partition_point(|entry| entry.id <= id);
        self.0.range(first..).cloned().collect()
    }
}
