//! A served shard of any kind with a log, for tests: appends are committed when the test says so, and a new coordinator
//! loads the bytes that the last one wrote.

use std::collections::VecDeque;

use klamm_types::{ErrorCode, Moment};

use crate::batch::BatchKind;
use crate::call::CallId;
use crate::serving::{Answer, Append, CommitId, Coordinator, Limits, LogRecord, Serving, Told, ToldBy};
use crate::shard::At;

/// See the module.
pub struct Logged<S: Coordinator> {
    pub serving: Serving<S>,
    pub log: Vec<(BatchKind, Vec<LogRecord>)>,
    /// Appends that are in the log but not committed.
    open: VecDeque<CommitId>,
}

impl<S: Coordinator> Logged<S> {
    /// Loads the log into the empty shard.
    pub fn load(at: At, mut shard: S, log: Vec<(BatchKind, Vec<LogRecord>)>) -> Logged<S> {
        for (kind, records) in &log {
            if let BatchKind::Marker(_) = kind {
                shard.replay(at, *kind, None, None).expect("a marker needs no record");
            }
            for record in records {
                let replayed = shard.replay(at, *kind, Some(&record.key), record.value.as_ref());
                replayed.expect("it was written by a coordinator");
            }
        }
        shard.start(at);
        Logged {
            serving: Serving::new(shard, Limits::default()),
            log,
            open: VecDeque::new(),
        }
    }

    /// Lets an event happen in a round of its own. What it leads to waits for [`Logged::commit`].
    pub fn handle(&mut self, at: At, event: S::Event) -> ToldBy<S> {
        self.serving.handle(at, event).expect("every record can be written");
        self.end_bundle(at.moment)
    }

    pub fn tick(&mut self, at: At) -> ToldBy<S> {
        self.serving.tick(at).expect("every record can be written");
        self.end_bundle(at.moment)
    }

    fn end_bundle(&mut self, now: Moment) -> ToldBy<S> {
        if let Err(broken) = self.serving.shard().validate() {
            panic!("{broken}");
        }
        let (told, appends) = self.serving.end_bundle(now);
        for Append { commit, kind, records } in appends {
            self.log.push((kind, records));
            self.open.push_back(commit);
        }
        told
    }

    /// Whether something waits for its commit.
    pub fn is_open(&self) -> bool {
        !self.open.is_empty()
    }

    /// Commits everything that was appended.
    pub fn commit(&mut self) -> ToldBy<S> {
        match self.open.drain(..).next_back() {
            Some(last) => self.serving.committed(last, Ok(())).expect("it was committed"),
            None => Told::default(),
        }
    }

    /// Makes a call, commits, and returns the answer.
    pub fn answer(&mut self, at: At, call: S::Call) -> Result<S::Reply, ErrorCode> {
        let id = CallId(u64::MAX);
        let now = self.handle(at, S::called(id, call)).answers;
        let later = self.commit().answers;
        let mut answers: Vec<Answer<S::Reply>> = now.into_iter().chain(later).collect();
        let place = answers.iter().position(|(call, _)| *call == id);
        answers.swap_remove(place.expect("the call is answered at once")).1
    }

    /// The log as another coordinator finds it, if this one dies with `lost` uncommitted batches.
    pub fn left(mut self, lost: usize) -> Vec<(BatchKind, Vec<LogRecord>)> {
        let lost = lost.min(self.open.len());
        self.log.truncate(self.log.len() - lost);
        self.log
    }
}
