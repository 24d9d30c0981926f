//! The coordinators of transactions: they give out producer ids, and have markers written.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use klamm_coordinator::serving::Unwritable;
use klamm_coordinator::transactions::{
    Change, Effect, Event, MarkerAnswer, MarkersAnswered, Record, Shard, State, Transaction,
};
use klamm_coordinator::{Coordinator, Outcome, Serving};
use tokio::sync::{mpsc, watch};

use super::commit_gate::Tracker;
use super::groups::Surroundings;
use super::kind::Kind;
use super::load::Source;
use super::markers::{self, Order};
use super::{Inner, TRANSACTIONS_TOPIC};

/// How many producer ids a shard is given at a time.
const IDS_AT_A_TIME: usize = 4;
/// The pause before producer ids are asked for again.
const IDS_PAUSE: Duration = Duration::from_millis(100);
/// A transaction whose end takes longer is reported: readers of committed records wait for it.
const END_MAX: Duration = Duration::from_secs(30);

/// The surroundings of one shard of transactions.
pub(super) struct Transactions {
    inner: Arc<Inner>,
    surroundings: watch::Receiver<Surroundings>,
    events: mpsc::UnboundedReceiver<Event>,
    sender: mpsc::UnboundedSender<Event>,
    is_asking_for_ids: bool,
    ending: BTreeMap<String, Ending>,
    /// `None` until the shard is loaded.
    commits: Option<Tracker>,
}

/// A transaction whose markers are being written.
struct Ending {
    since: Instant,
    outcome: Outcome,
    /// Otherwise an earlier coordinator has decided it, and nobody knows how long ago.
    is_decided_here: bool,
    is_reported: bool,
}

/// The outcome of a transaction whose markers are being written.
fn prepared(transaction: Option<&Transaction>) -> Option<Outcome> {
    match transaction?.state {
        State::PrepareCommit => Some(Outcome::Commit),
        State::PrepareAbort => Some(Outcome::Abort),
        _ => None,
    }
}

impl Ending {
    fn new(outcome: Outcome) -> Ending {
        Ending {
            since: Instant::now(),
            outcome,
            is_decided_here: true,
            is_reported: false,
        }
    }
}

impl Transactions {
    pub fn new(inner: &Arc<Inner>, surroundings: &watch::Receiver<Surroundings>) -> Transactions {
        let (sender, events) = mpsc::unbounded_channel();
        Transactions {
            inner: inner.clone(),
            surroundings: surroundings.clone(),
            events,
            sender,
            is_asking_for_ids: false,
            ending: BTreeMap::new(),
            commits: None,
        }
    }

    /// Gets producer ids for the shard, however long it takes.
    fn ask_for_ids(&mut self) {
        self.is_asking_for_ids = true;
        let (ids, sender) = (self.inner.producer_ids.clone(), self.sender.clone());
        tokio::spawn(async move {
            let mut given = Vec::new();
            while given.len() < IDS_AT_A_TIME && !sender.is_closed() {
                match ids.allocate().await {
                    Ok(id) => given.push(id),
                    Err(_) if !given.is_empty() => break,
                    Err(_) => tokio::time::sleep(IDS_PAUSE).await,
                }
            }
            // The shard may have ended. Then the ids are lost, which does no harm.
            let _ = sender.send(Event::ProducerIds(given));
        });
    }

    fn observe_record(&mut self, record: &Record) {
        if let Some(commits) = &self.commits {
            commits.record(&record.id, prepared(record.value.as_ref()) == Some(Outcome::Commit));
        }
        // A transaction without partitions is complete at once, and not counted. If the next transaction has begun in the same step, there is no record of a complete state.
        self.observe_end(&record.id);
        if let Some(outcome) = prepared(record.value.as_ref()) {
            self.ending.insert(record.id.clone(), Ending::new(outcome));
        }
    }

    fn observe_end(&mut self, id: &str) {
        let Some(ending) = self.ending.remove(id) else { return };
        let metrics = &self.inner.metrics;
        match ending.outcome {
            Outcome::Commit => metrics.transactions_committed.add(1),
            Outcome::Abort => metrics.transactions_aborted.add(1),
        }
        if ending.is_decided_here {
            metrics.transaction_end_seconds.observe(ending.since.elapsed());
        }
    }

    /// Reports a transaction that does not end, because a marker cannot be written.
    fn report_late(&mut self, answers: &MarkersAnswered, shard: &Shard) {
        let Some(outcome) = prepared(shard.transaction(&answers.id)) else {
            return;
        };
        let ending = self.ending.entry(answers.id.clone()).or_insert(Ending {
            is_decided_here: false,
            ..Ending::new(outcome)
        });
        let failed = answers
            .partitions
            .iter()
            .find_map(|(topic, partition, answer)| match answer {
                MarkerAnswer::Failed(code) => Some((topic, partition, code)),
                MarkerAnswer::Written | MarkerAnswer::Deleted => None,
            });
        let Some((topic, partition, code)) = failed else { return };
        if !ending.is_reported && ending.since.elapsed() >= END_MAX {
            ending.is_reported = true;
            self.inner.metrics.transactions_late.add(1);
            tracing::warn!(
                transactional_id = answers.id,
                topic,
                partition,
                error = code.name(),
                "a transaction is stuck: its marker cannot be written, which blocks read_committed consumers"
            );
        }
    }
}

/// What a shard of transactions learns besides calls and the time.
pub(super) enum News {
    Event(Event),
    Surroundings,
}

impl Kind for Transactions {
    type Shard = Shard;
    type News = News;

    const TOPIC: &'static str = TRANSACTIONS_TOPIC;

    fn begin(&mut self, source: &Source) -> Shard {
        let mut shard = Shard::new(Arc::new(self.inner.config.transactions.clone()), source.leader_epoch.0);
        shard.set_ids_max(self.surroundings.borrow_and_update().transactional_ids_max);
        shard
    }

    fn look(&mut self, source: &Source, shard: &Shard) {
        // The first look comes before the first decision.
        if self.commits.is_none() {
            let committing = shard
                .transactions()
                .filter(|(_, found)| found.state == State::PrepareCommit);
            let ids = committing.map(|(id, _)| id.to_owned()).collect();
            let gate = &self.inner.commit_gate;
            self.commits = Some(gate.track(source.partition.partition, source.leader_epoch, ids));
        }
        if shard.needs_producer_ids() && !self.is_asking_for_ids {
            self.ask_for_ids();
        }
    }

    async fn news(&mut self) -> Option<News> {
        tokio::select! {
            event = self.events.recv() => event.map(News::Event),
            Ok(()) = self.surroundings.changed() => Some(News::Surroundings),
        }
    }

    fn take(&mut self, source: &Source, core: &mut Serving<Shard>, news: News) -> Result<(), Unwritable> {
        let News::Event(event) = news else {
            core.set_ids_max(self.surroundings.borrow_and_update().transactional_ids_max);
            return Ok(());
        };
        match &event {
            Event::ProducerIds(_) => self.is_asking_for_ids = false,
            Event::MarkersAnswered(answers) => self.report_late(answers, core.shard()),
            Event::Call(..) | Event::Tick => {}
        }
        let changes = core.handle(source.at(), event)?;
        self.observe(&changes);
        Ok(())
    }

    fn observe(&mut self, changes: &[Change]) {
        for change in changes {
            if let Change::Record(record) = change {
                self.observe_record(record);
            }
        }
    }

    fn carry_out(&mut self, source: &Source, effects: Vec<<Shard as Coordinator>::Effect>) {
        for Effect::WriteMarkers {
            id,
            marker,
            transaction_version,
            partitions,
            started_ms,
        } in effects
        {
            let order = Order {
                id,
                marker,
                transaction_version,
                partitions,
                started_ms,
            };
            tokio::spawn(markers::carry_out(
                self.inner.clone(),
                source.clone(),
                order,
                self.sender.clone(),
            ));
        }
    }
}
