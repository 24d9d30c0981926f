//! The topics that a member uses, and the subscribed topics that the cluster refuses.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use klamm_types::{ErrorCode, Moment};

use super::{Core, LOOK_INTERVAL, Subscription};

/// The cluster creates a topic in less time than this.
const MISSING_LOG_AFTER: Duration = Duration::from_secs(3);
const MISSING_LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Reports a subscribed topic that is forbidden or has an invalid name. The group would treat it as missing for ever.
#[derive(Debug, Default)]
pub(super) struct Refusals {
    unreported: Option<(Arc<str>, ErrorCode)>,
    quiet_until: Moment,
    /// A missing topic is logged from this time on.
    missing_log_at: Moment,
}

impl Refusals {
    /// The metadata may still show a refusal from before the subscription, so the first report waits for a refresh.
    pub fn after_subscribing(now: Moment) -> Refusals {
        Refusals {
            unreported: None,
            quiet_until: now + LOOK_INTERVAL,
            missing_log_at: now + MISSING_LOG_AFTER,
        }
    }
}

impl Core {
    /// Whether the program has a turn to carry out or an error to learn of.
    pub fn has_news(&self) -> bool {
        !self.turns.is_empty() || self.failure.is_some() || self.refusals.unreported.is_some()
    }

    pub fn take_refused_topic(&mut self) -> Option<(Arc<str>, ErrorCode)> {
        self.refusals.unreported.take()
    }

    /// The topics that must stay in the client's metadata.
    pub fn topics_in_use(&self) -> BTreeSet<Arc<str>> {
        let mut topics = self.subscribed_topics();
        topics.extend(self.owned.iter().map(|key| Arc::clone(&key.topic)));
        topics.extend(
            self.classic
                .watched
                .iter()
                .flatten()
                .map(|(topic, _)| Arc::clone(topic)),
        );
        topics
    }

    /// A missing topic is no error, because it may be created later. It may also be misspelt.
    pub(super) fn log_missing_topic(&mut self, now: Moment) {
        let is_missing = |name: &&Arc<str>| {
            let topic = self.cluster.topics.get(*name);
            topic.is_some_and(|topic| topic.error == Some(ErrorCode::UnknownTopicOrPartition))
        };
        if self.refusals.missing_log_at <= now
            && let Some(Subscription::Topics(topics)) = &self.subscription
            && let Some(topic) = topics.iter().find(is_missing)
        {
            tracing::warn!(%topic, "a subscribed topic does not exist; the consumer waits for it");
            self.refusals.missing_log_at = now + MISSING_LOG_INTERVAL;
        }
    }

    pub(super) fn notice_refused_topics(&mut self, now: Moment) {
        let refusal = |topic: &Arc<str>| {
            let code = self
                .cluster
                .topics
                .get(topic)?
                .error
                .filter(|code| !code.is_retriable())?;
            Some((Arc::clone(topic), code))
        };
        let refused = match &self.subscription {
            Some(Subscription::Topics(topics)) => topics.iter().find_map(refusal),
            _ => None,
        };
        if refused.is_none() {
            self.refusals.unreported = None;
            return;
        }
        if self.refusals.quiet_until <= now {
            self.refusals.unreported = refused;
            self.refusals.quiet_until = now + self.config.api_timeout.max(LOOK_INTERVAL);
        }
        self.wake_at(self.refusals.quiet_until);
    }
}
