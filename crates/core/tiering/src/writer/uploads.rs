//! Decides when to upload which offsets. Objects are built one after another, because each continues its predecessor's
//! producer state, and are stored in parallel.
//!
//! An object ends at the last stable offset at the latest, so the outcome of each of its transactions is known. It also
//! ends with the leader's segment, so retention is at least as fine as in an untiered log.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use klamm_types::{EpochStarts, Offset, Timestamp};

use super::Writer;
use super::event::{
    BuildOrder, CopyRules, Effect, LogView, ProducerSource, RequestId, Span, StoreError, StoreReply, StoreRequest,
    millis,
};
use super::lane::{self, Lane};
use super::waiting::Waiting;
use crate::format::{Address, BuiltObject, KeyName, ObjectEntry, ProducerState};

#[derive(Debug)]
pub(super) struct Uploads {
    /// Builds an object, or fetches the producer state that the build needs.
    pub lane: Lane,
    /// The first offset of the next object.
    pub next: Offset,
    /// The producers at that offset; `None` until they are fetched.
    producers: Option<ProducerSource>,
    /// The objects that no manifest lists yet, in order.
    pending: VecDeque<Upload>,
    waiting: Waiting,
    has_seen_log: bool,
}

#[derive(Debug)]
pub(super) struct Upload {
    pub entry: ObjectEntry,
    pub epochs: EpochStarts,
    /// `None` once the object is stored.
    request: Option<RequestId>,
    /// Where to begin again if the PUT fails.
    before: (Offset, Option<ProducerSource>),
}

impl Uploads {
    pub fn new(next: Offset, pause: Duration) -> Uploads {
        Uploads {
            lane: Lane::new(pause),
            next,
            producers: None,
            pending: VecDeque::new(),
            waiting: Waiting::default(),
            has_seen_log: false,
        }
    }

    /// The end of the objects that [`Uploads::take_stored`] would return.
    pub fn stored_end(&self) -> Option<Offset> {
        let stored = self.pending.iter().take_while(|upload| upload.request.is_none());
        stored.last().map(|upload| upload.entry.end)
    }

    /// Removes the next object for a manifest.
    pub fn take_stored(&mut self) -> Option<Upload> {
        self.pending.pop_front_if(|upload| upload.request.is_none())
    }
}

impl Writer {
    pub(super) fn note_waiting(&mut self) {
        let Some(log) = &self.log else { return };
        let (tiered_end, uploads) = (log.tiered_end, &mut self.uploads);
        // Frequent elections must not restart the wait each time.
        if !std::mem::replace(&mut uploads.has_seen_log, true)
            && let Some(first) = log.segments.first().filter(|first| !first.newest_time.is_none())
        {
            let end = first.end.min(log.high_watermark);
            uploads.waiting.note(end, first.newest_time.min(self.now.wall));
        }
        uploads.waiting.note(log.high_watermark, self.now.wall);
        uploads.waiting.forget_below(tiered_end);
    }

    /// The bytes above the tiered end, and since when the oldest of them has waited against the topic's wishes.
    pub(super) fn copy_lag(&self) -> (u64, Option<Timestamp>) {
        let (Some(log), Some(rules)) = (&self.log, self.policy.copy) else {
            return (0, None);
        };
        let (end, segments) = (self.tiered_end(), segments_from(log, self.tiered_end()));
        let bytes = segments.iter().map(|span| bytes_between(span, end, span.end)).sum();
        let since = self.uploads.waiting.since(end);
        (bytes, since.filter(|_| !self.is_held_back(segments, rules, end)))
    }

    /// Describes offsets that neither the bucket nor the leader has. Uploads cannot continue past them.
    pub(super) fn hole(&self) -> Option<String> {
        let (end, local_start) = (self.uploads.next.max(self.wanted_start), self.log.as_ref()?.local_start);
        (end < local_start && !self.loader.is_adopting()).then(|| {
            format!(
                "offsets {end} to {} are neither in the bucket nor on the leader; uploads resume if a replica that \
                 has them leads, or if the records below {local_start} are deleted",
                local_start.0 - 1
            )
        })
    }

    pub(super) fn upload(&mut self) {
        let is_ready = !self.publisher.must_probe && !self.loader.is_adopting() && self.hole().is_none();
        // The objects of a replacement wait for a manifest, however many they are.
        let counts = |upload: &&Upload| upload.request.is_some() || !self.replacement.is_pending;
        let has_room = self.uploads.pending.iter().filter(counts).count() < self.limits.uploads_max;
        // The log may have lost the offsets below a log start that is not committed yet.
        if !is_ready
            || !has_room
            || self.uploads.next < self.wanted_start
            || !self.uploads.lane.is_free(self.now.moment)
        {
            return;
        }
        let Some((up_to, bytes_max)) = self.due_range() else {
            self.uploads.lane.problem = None;
            return;
        };
        let producers = match (self.uploads.producers.clone(), self.previous_object().cloned()) {
            (Some(producers), _) => producers,
            (None, Some(previous)) => {
                let (range, address) = (previous.producers_range(), previous.address);
                self.uploads.lane.request = Some(self.ask(StoreRequest::GetRange { address, range }));
                return;
            }
            (None, None) => ProducerSource::Log,
        };
        let order = BuildOrder {
            offsets: self.uploads.next..up_to,
            bytes_max,
            block_bytes: self.limits.block_bytes,
            producers,
            producer_expiration: self.policy.producer_expiration,
        };
        let id = self.next_request();
        self.uploads.lane.request = Some(id);
        self.effects.push(Effect::Build { id, order });
    }

    /// The listed object that ends where the next one begins.
    fn previous_object(&self) -> Option<&ObjectEntry> {
        let last = self.manifest.as_ref()?.last_object()?;
        (last.end == self.uploads.next).then_some(last)
    }

    /// The end and the largest size of the next object, if one is due.
    fn due_range(&self) -> Option<(Offset, usize)> {
        let (log, rules, next) = (self.log.as_ref()?, self.policy.copy?, self.uploads.next);
        let segments = segments_from(log, next);
        let first = segments.first()?;
        let up_to = first.end.min(log.last_stable_offset);
        if up_to <= next || self.is_held_back(segments, rules, next) {
            return None;
        }
        let is_closed = up_to == first.end && first.end <= log.open_segment;
        let is_full = bytes_between(first, next, up_to) >= self.limits.object_bytes as u64;
        let wait_max = millis(self.limits.upload_interval).min(rules.local_retention_ms.unwrap_or(i64::MAX));
        let bytes_max = usize::try_from(first.bytes).ok().filter(|&bytes| bytes > 0);
        let bytes_max = bytes_max.unwrap_or(usize::MAX).min(self.limits.object_bytes);
        let holds_up_others = self.replacement.is_pending && next < self.replacement_end();
        (is_closed || is_full || holds_up_others || self.waited_ms(next) >= wait_max).then_some((up_to, bytes_max))
    }

    fn waited_ms(&self, offset: Offset) -> i64 {
        let since = self.uploads.waiting.since(offset);
        since.map_or(0, |since| self.now.wall.0.saturating_sub(since.0).max(0))
    }

    /// Whether the first segment has reached neither of the topic's copy lags.
    fn is_held_back(&self, segments: &[Span], rules: CopyRules, from: Offset) -> bool {
        let Some((first, later)) = segments.split_first() else {
            return false;
        };
        // A timestamp in the future must not keep a segment local for ever.
        let age = if first.newest_time.is_none() || first.newest_time > self.now.wall {
            self.waited_ms(from)
        } else {
            self.now.wall.0 - first.newest_time.0
        };
        let is_old = rules.lag_ms.is_some_and(|lag| age >= lag);
        let later_bytes = || later.iter().map(|span| span.bytes).sum::<u64>();
        let is_limited = rules.lag_ms.is_some() || rules.lag_bytes.is_some();
        is_limited && !is_old && rules.lag_bytes.is_none_or(|lag| later_bytes() < lag)
    }

    pub(super) fn on_producers(&mut self, result: Result<StoreReply, StoreError>) {
        let key = self.previous_object().map(|last| Arc::clone(&last.address.key));
        self.uploads.producers = match lane::decode(&key.unwrap_or_default(), result, ProducerState::decode) {
            Ok(state) => Some(ProducerSource::Previous(state)),
            // The old cluster's retention may have deleted an inherited object.
            Err(StoreError::Lost(_)) => Some(ProducerSource::Log),
            // Another cluster's bucket may be closed for good, which must not stop this cluster's uploads.
            Err(_) if self.previous_object().is_some_and(|last| last.address.bucket.is_some()) => {
                Some(ProducerSource::Log)
            }
            Err(error) => return self.uploads.lane.fail(self.now.moment, error),
        };
    }

    pub(super) fn on_built(&mut self, id: RequestId, result: Result<Box<BuiltObject>, String>) {
        if !self.uploads.lane.accepts(id) {
            return;
        }
        let built = match result.and_then(|built| self.check_built(&built).map(|()| built)) {
            Ok(built) => *built,
            Err(problem) => return self.uploads.lane.fail(self.now.moment, problem),
        };
        let (epoch, base, end) = (self.epoch, built.base, built.end);
        let key = self.new_key(KeyName::Data { epoch, base, end });
        let entry = built.entry(Address::own(Arc::clone(&key)), self.now.wall);
        let request = Some(self.ask(StoreRequest::Put {
            key,
            bytes: built.bytes,
        }));
        let uploads = &mut self.uploads;
        let before = (
            std::mem::replace(&mut uploads.next, end),
            uploads.producers.replace(ProducerSource::Previous(built.producers)),
        );
        uploads.pending.push_back(Upload {
            entry,
            epochs: built.epochs,
            request,
            before,
        });
    }

    /// Only the first object after a jump of the log start may begin early, because that offset may lie inside a batch.
    fn check_built(&self, built: &BuiltObject) -> Result<(), String> {
        let next = self.uploads.next;
        let listed = self.publisher.draft_manifest().or(self.manifest.as_deref());
        let listed = listed.filter(|_| !self.replacement.is_pending);
        let previous = self.uploads.pending.back().map(|upload| &upload.entry);
        let previous = previous.or_else(|| listed?.listing.objects.last());
        let overlaps = previous.is_some_and(|previous| built.base < previous.end);
        if built.base <= next && next < built.end && !overlaps {
            Ok(())
        } else {
            Err(format!(
                "the leader's log has no batch that begins at the tiered end, {next}"
            ))
        }
    }

    pub(super) fn on_object_stored(&mut self, id: RequestId, result: Result<StoreReply, StoreError>) {
        let pending = &mut self.uploads.pending;
        let Some(number) = pending.iter().position(|upload| upload.request == Some(id)) else {
            return;
        };
        match result {
            Ok(_) => {
                (pending[number].request, pending[number].before.1) = (None, None);
                self.uploads.lane.succeed();
            }
            Err(error) => {
                // The bytes are built again later, so that an outage does not tie up the broker's buffers.
                let (next, producers) = pending[number].before.clone();
                self.restart_uploads(number, next, producers);
                self.uploads.lane.fail(self.now.moment, error);
                self.publisher.must_probe = true;
            }
        }
    }

    /// Continues at the committed tiered end after a jump of the log start, or after an adoption.
    pub(super) fn follow_pointer(&mut self, was_adopted: bool) {
        if was_adopted || self.uploads.next < self.tiered_end() {
            self.restart_uploads(0, self.tiered_end(), None);
            self.uploads.lane.succeed();
        }
    }

    /// Gives up the build in progress, and all pending objects but the first `kept`.
    pub(super) fn restart_uploads(&mut self, kept: usize, next: Offset, producers: Option<ProducerSource>) {
        for upload in self.uploads.pending.split_off(kept) {
            self.delete_later(upload.entry.address);
        }
        self.uploads.lane.request = None;
        (self.uploads.next, self.uploads.producers) = (next, producers);
        if next < self.tiered_end() {
            self.restart_uploads(0, self.tiered_end(), None);
        }
    }
}

fn segments_from(log: &LogView, offset: Offset) -> &[Span] {
    &log.segments[log.segments.partition_point(|span| span.end <= offset)..]
}

/// Estimates the size of a part of a segment from its share of the offsets.
fn bytes_between(span: &Span, from: Offset, to: Offset) -> u64 {
    let count = |from: Offset, to: Offset| u128::try_from(to.0 - from.0).unwrap_or(0);
    let share = u128::from(span.bytes) * count(from.max(span.base), to) / count(span.base, span.end).max(1);
    u64::try_from(share).unwrap_or(u64::MAX)
}
