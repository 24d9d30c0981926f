//! Remembers the attempts to create internal topics: which are running, and why the last ones failed. No I/O.
//!
//! Every heartbeat of every member asks for its group's missing topics. Each topic gets one attempt at a time, and a
//! pause after a failure.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_types::Moment;

const TOPICS_MAX: usize = 10_000;
const CAUSE_CHARS_MAX: usize = 300;
const FIRST_PAUSE: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// A running application tries again much sooner, so an older failure belongs to an earlier run.
const FAILURE_LIFETIME: Duration = Duration::from_secs(120);

#[derive(Debug, Default)]
pub(crate) struct Attempts {
    topics: BTreeMap<String, Attempt>,
}

#[derive(Debug, Default)]
struct Attempt {
    is_running: bool,
    failure: Option<Failure>,
}

#[derive(Debug)]
struct Failure {
    cause: String,
    at: Moment,
    pause: Duration,
}

impl Attempts {
    /// Whether the topic has neither a running attempt nor a pause.
    pub(super) fn is_due(&self, now: Moment, topic: &str) -> bool {
        self.topics.get(topic).is_none_or(|attempt| {
            let mut failure = attempt.failure.iter();
            !attempt.is_running && failure.all(|failure| now >= failure.at + failure.pause)
        })
    }

    /// Forgets all failures if there is no room for more topics, so that one group cannot lock out the others.
    pub(super) fn make_room(&mut self) {
        if self.topics.len() >= TOPICS_MAX {
            self.topics.retain(|_, attempt| attempt.is_running);
        }
    }

    /// Starts an attempt, unless too many are running.
    pub(super) fn begin(&mut self, topic: &str) -> bool {
        self.entry(topic).map(|attempt| attempt.is_running = true).is_some()
    }

    pub(super) fn succeed(&mut self, topic: &str) {
        self.topics.remove(topic);
    }

    /// Ends an attempt. Each failure doubles the pause.
    pub(super) fn fail(&mut self, now: Moment, topic: &str, cause: &str) {
        let Some(attempt) = self.entry(topic) else { return };
        let last = attempt.failure.as_ref().filter(|failure| failure.is_recent(now));
        let pause = last.map_or(FIRST_PAUSE, |last| (2 * last.pause).clamp(FIRST_PAUSE, PAUSE_MAX));
        attempt.is_running = false;
        attempt.failure = Some(Failure::new(now, cause, pause));
    }

    /// Notes why no attempt was made. There is no pause, because the next caller may have more rights.
    pub(super) fn refuse(&mut self, now: Moment, topic: &str, cause: &str) {
        if let Some(attempt) = self.entry(topic) {
            attempt.failure = Some(Failure::new(now, cause, Duration::ZERO));
        }
    }

    pub(super) fn cause(&self, now: Moment, topic: &str) -> Option<&str> {
        let failure = self.topics.get(topic)?.failure.as_ref()?;
        failure.is_recent(now).then_some(&failure.cause)
    }

    fn entry(&mut self, topic: &str) -> Option<&mut Attempt> {
        let has_room = self.topics.len() < TOPICS_MAX || self.topics.contains_key(topic);
        has_room.then(|| self.topics.entry(topic.to_owned()).or_default())
    }
}

impl Failure {
    fn new(at: Moment, cause: &str, pause: Duration) -> Failure {
        let cause = cause.chars().take(CAUSE_CHARS_MAX).collect();
        Failure { cause, at, pause }
    }

    fn is_recent(&self, now: Moment) -> bool {
        now < self.at + FAILURE_LIFETIME
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MILLISECOND: Duration = Duration::from_millis(1);

    #[test]
    fn a_topic_has_one_attempt_at_a_time_and_growing_pauses() {
        let (mut attempts, mut now) = (Attempts::default(), Moment::default());
        for pause in [500, 1000, 2000, 4000, 8000, 10_000, 10_000] {
            assert!(attempts.is_due(now, "t") && attempts.begin("t"));
            assert!(!attempts.is_due(now + FAILURE_LIFETIME, "t") && attempts.is_due(now, "other"));
            attempts.fail(now, "t", "too few brokers");
            assert!(!attempts.is_due(now + (pause - 1) * MILLISECOND, "t"));
            now = now + pause * MILLISECOND;
        }
        assert_eq!(attempts.cause(now, "t"), Some("too few brokers"));
        assert_eq!(attempts.cause(now + FAILURE_LIFETIME, "t"), None);
        attempts.succeed("t");
        assert_eq!(attempts.cause(now, "t"), None);
    }

    #[test]
    fn a_refused_caller_does_not_delay_the_next_one() {
        let (mut attempts, now) = (Attempts::default(), Moment::default());
        attempts.refuse(now, "t", "not permitted");
        assert_eq!(attempts.cause(now, "t"), Some("not permitted"));
        assert!(attempts.is_due(now, "t"));
    }

    #[test]
    fn failures_give_way_to_new_topics_but_running_attempts_do_not() {
        let (mut attempts, now) = (Attempts::default(), Moment::default());
        assert!(attempts.begin("running"));
        for number in 0..TOPICS_MAX {
            attempts.refuse(now, &number.to_string(), "not permitted");
        }
        assert_eq!(attempts.topics.len(), TOPICS_MAX);
        assert!(!attempts.begin("new"));
        attempts.make_room();
        assert!(attempts.begin("new") && !attempts.is_due(now, "running"));
    }
}
