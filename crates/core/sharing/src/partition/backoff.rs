//! Delays the next delivery of a failed record (KIP-1395).
//!
//! Only the delivery count is stored, and not the time of the failure. A new leader therefore starts each wait again.

use klamm_types::Moment;
use klamm_types::planted::{Bug, is_planted};

use super::SharePartition;
use crate::Settings;
use crate::window::{Span, State};

impl SharePartition {
    /// Lets the loaded records wait if any of their deliveries has failed.
    pub(super) fn restart_waits(&mut self) {
        for span in self.window.spans.iter_mut().filter(|span| span.delivery_count > 0) {
            if let State::Available { after } = span.state
                && !is_planted(Bug::SkipBackoffOnLoad)
            {
                span.state = State::after_failure(self.now, after, &self.settings);
            }
        }
    }

    pub(super) fn end_waits(&mut self) {
        for span in &mut self.window.spans {
            if let State::Waiting { after, .. } = span.state
                && wait_end(span, &self.settings) <= Some(self.now)
            {
                span.state = State::Available { after };
            }
        }
    }
}

/// The current settings decide, so a shorter backoff also helps the records that are already waiting.
pub(super) fn wait_end(span: &Span, settings: &Settings) -> Option<Moment> {
    let State::Waiting { since, .. } = span.state else {
        return None;
    };
    let wait = settings.backoff.map(|backoff| backoff.after(span.delivery_count));
    Some(since + wait.unwrap_or_default())
}
