//! The total retention. It sees one log: the objects up to the committed tiered end, and the leader's segments from there
//! on. Local copies of tiered records and uploads that are not committed never count.

use klamm_types::{Offset, Timestamp};

use super::Writer;
use super::event::{LogView, Retention, Span};
use crate::format::{Manifest, ObjectEntry, PageEntry};

impl Writer {
    /// Decides the log start to commit. Needs a view of the log that is as new as the pointer.
    pub(super) fn retain(&mut self) {
        let Some(log) = self.log.as_ref().filter(|_| !self.loader.is_adopting()) else {
            return;
        };
        let mut wanted = self.wanted_start.max(log.log_start);
        if self.pointer.end <= self.pointer.log_start && self.uploads.next == self.pointer.end {
            // The bucket has nothing, so no record below the leader's own exists.
            wanted = wanted.max(log.local_start);
        }
        if self.policy.retention != Retention::default() {
            let mut spans = self.tiered_spans();
            spans.extend_from_slice(&log.segments);
            let expired = expired_end(&spans, self.policy.retention, log, self.now.wall);
            wanted = wanted.max(expired.unwrap_or(wanted));
        }
        let is_noted = |manifest: &Manifest| manifest.log_start >= self.wanted_start;
        if log.log_start > self.wanted_start {
            self.start_waits_until = self.now.moment;
        } else if self.manifest.as_deref().is_some_and(is_noted) {
            self.start_waits_until = self.now.moment + self.limits.delete_delay / 10;
        }
        self.wanted_start = wanted;
    }

    /// As fine as the loaded manifest and page allow. Without the store, the whole tier is one span.
    fn tiered_spans(&self) -> Vec<Span> {
        let start = self.pointer.log_start;
        if self.replacement.is_pending {
            return Vec::new();
        }
        let Some(manifest) = &self.manifest else {
            let whole = Span {
                base: start,
                end: self.pointer.end,
                bytes: self.pointer.bytes,
                newest_time: self.pointer.max_timestamp,
            };
            return Vec::from_iter((whole.end > start).then_some(whole));
        };
        let front = self.first_page(manifest, start);
        let paged = front.map_or(&[][..], |page| page.objects_from(start));
        let pages = manifest.listing.pages_from(start).iter();
        let pages = pages.skip(usize::from(front.is_some())).map(page_span);
        let newest = manifest.listing.objects_from(start).iter().map(object_span);
        paged.iter().map(object_span).chain(pages).chain(newest).collect()
    }
}

/// The end of the last span that retention deletes. A span goes for its size only if the spans after it reach the limit,
/// so the first span's size does not matter, and may include records that have expired already.
fn expired_end(spans: &[Span], retention: Retention, log: &LogView, now: Timestamp) -> Option<Offset> {
    let mut later_bytes: u64 = spans.iter().map(|span| span.bytes).sum();
    let is_expired = |span: &&Span| {
        later_bytes -= span.bytes;
        let age = now.0.saturating_sub(span.newest_time.0);
        let is_old = !span.newest_time.is_none() && retention.ms.is_some_and(|max| age > max);
        // As in an untiered log, the size limit spares the open segment.
        let is_surplus = span.end <= log.open_segment && retention.bytes.is_some_and(|max| later_bytes >= max);
        span.end <= log.high_watermark && (is_old || is_surplus)
    };
    spans.iter().take_while(is_expired).last().map(|span| span.end)
}

fn object_span(object: &ObjectEntry) -> Span {
    Span {
        base: object.base,
        end: object.end,
        bytes: object.bytes,
        newest_time: object.newest_time(),
    }
}

fn page_span(page: &PageEntry) -> Span {
    Span {
        base: page.base,
        end: page.end,
        bytes: page.bytes,
        newest_time: page.newest_time,
    }
}
