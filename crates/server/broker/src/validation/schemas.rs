//! The broker's snapshot of the schema registry. The registry is a client of the brokers, so the node injects its reads.

use std::sync::Arc;
use std::time::Duration;

use klamm_metadata::config::ValidationConfig;
use klamm_validation::Snapshot;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// How long a batch waits for the registry. The connection's later batches wait behind it, whatever their topic.
const WAIT_MAX: Duration = Duration::from_secs(1);
/// Periodic reads notice deletions, and let a follower validate as soon as it becomes the leader.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_BACKOFF: Duration = Duration::from_millis(50);

#[derive(Default)]
pub struct Schemas {
    state: watch::Sender<State>,
    wanted: Notify,
}

#[derive(Default)]
struct State {
    /// With the time at which its read began. It outlives failed reads, so known schemas pass during an outage.
    snapshot: Option<(Instant, Arc<dyn Snapshot>)>,
    /// When the first read since the last successful one began.
    reading_since: Option<Instant>,
    failure: Option<String>,
}

impl Schemas {
    /// Reads the registry when a batch needs it, and periodically while `is_used`. Does not return.
    pub async fn follow<F>(&self, is_used: impl Fn() -> bool, read: impl Fn() -> F)
    where
        F: Future<Output = Result<Arc<dyn Snapshot>, String>>,
    {
        loop {
            if timeout(REFRESH_INTERVAL, self.wanted.notified()).await.is_err() && !is_used() {
                self.state.send_replace(State::default());
                continue;
            }
            let begun = Instant::now();
            self.state
                .send_modify(|state| state.reading_since = state.reading_since.or(Some(begun)));
            match read().await {
                Ok(snapshot) => drop(self.state.send_replace(State {
                    snapshot: Some((begun, snapshot)),
                    ..State::default()
                })),
                Err(reason) => {
                    self.state.send_modify(|state| state.failure = Some(reason));
                    sleep(RETRY_BACKOFF).await;
                    if is_used() {
                        self.wanted.notify_one();
                    }
                }
            }
        }
    }

    pub(crate) fn latest(&self) -> Option<Arc<dyn Snapshot>> {
        self.state
            .borrow()
            .snapshot
            .as_ref()
            .map(|(_, snapshot)| Arc::clone(snapshot))
    }

    /// A snapshot with every schema that was registered before `arrival`. Fails at once if reads have been failing for longer
    /// than a batch may wait.
    pub(crate) async fn as_of(&self, arrival: Instant) -> Result<Arc<dyn Snapshot>, String> {
        let current = |state: &State| {
            state
                .snapshot
                .clone()
                .filter(|(begun, _)| *begun >= arrival)
                .map(|(_, snapshot)| snapshot)
        };
        let mut state = self.state.subscribe();
        if let Some(snapshot) = current(&state.borrow()) {
            return Ok(snapshot);
        }
        self.wanted.notify_one();
        let since = state.borrow().reading_since.map_or(arrival, |since| since.min(arrival));
        let _ = timeout_at(since + WAIT_MAX, state.wait_for(|state| current(state).is_some())).await;
        let state = state.borrow();
        current(&state).ok_or_else(|| {
            state
                .failure
                .clone()
                .unwrap_or_else(|| "timed out reading the topic _schemas".to_owned())
        })
    }

    /// The subjects that a topic's producers cannot look up, according to the latest snapshot. `*` stands for a record name.
    pub fn deleted_subjects(&self, topic: &str, config: ValidationConfig) -> Vec<String> {
        let Some(snapshot) = self.latest() else {
            return Vec::new();
        };
        let patterns = config
            .parts()
            .filter_map(|(part, strategy)| strategy.subject(topic, part, Some("*")));
        patterns.filter(|pattern| !snapshot.has_live_subject(pattern)).collect()
    }

    /// The subjects that these topics require and the registry lacks, each after its topic. Empty during an outage.
    pub async fn missing_subjects<'a>(&self, topics: &[(&'a str, ValidationConfig)]) -> Vec<(&'a str, String)> {
        let mut subjects = Vec::new();
        for &(topic, config) in topics {
            subjects.extend(
                config
                    .parts()
                    .filter_map(|(part, strategy)| Some((topic, strategy.subject(topic, part, None)?))),
            );
        }
        if !subjects.is_empty() {
            let snapshot = self.as_of(Instant::now()).await;
            subjects.retain(|(_, subject)| snapshot.as_ref().is_ok_and(|snapshot| !snapshot.has_subject(subject)));
        }
        subjects
    }
}
