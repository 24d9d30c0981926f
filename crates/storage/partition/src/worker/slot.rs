//! A worker lends a replica's log to a background thread for a truncation or a recovery. Meanwhile the replica's core
//! takes no step, and the partition's commands wait in their order.

use std::collections::VecDeque;

use klamm_replication::{Event, IoFault};
use klamm_types::chain;

use crate::{Truncation, TruncationError, fault_of};

/// The commands that have arrived while a log is away.
pub type Waiting<C> = VecDeque<C>;

/// Work for which a background thread needs the log.
#[derive(Debug)]
pub enum LogJob {
    Truncation(Truncation),
    Reopen,
}

/// The jobs that a replica's core has asked for.
#[derive(Debug, Default)]
pub struct Truncations {
    asked: Option<Truncation>,
    /// A truncation that is running, or that waits for the disk space to set its records aside.
    started: Option<Truncation>,
    must_reopen: bool,
}

impl Truncations {
    /// Notes a job. The other effects of the same step still need the log.
    pub fn ask(&mut self, job: LogJob) {
        match job {
            LogJob::Truncation(truncation) => self.asked = Some(truncation),
            LogJob::Reopen => self.must_reopen = true,
        }
    }

    /// The job that starts after a step, if any.
    #[inline]
    pub fn start(&mut self) -> Option<LogJob> {
        if std::mem::take(&mut self.must_reopen) {
            return Some(LogJob::Reopen);
        }
        self.started = Some(self.asked.take()?);
        self.started.clone().map(LogJob::Truncation)
    }

    /// The truncation that has started, but is not complete.
    pub fn unfinished(&self) -> Option<&Truncation> {
        self.started.as_ref()
    }

    /// Puts the events of a finished job ahead of the commands that have waited for the log.
    ///
    /// # Errors
    /// The truncation is postponed, and the caller MUST try it again later. The core keeps waiting for the truncation,
    /// so the replica neither appends nor takes a new role.
    pub fn finish<C>(
        &mut self,
        name: &str,
        outcome: Result<Vec<Event>, TruncationError>,
        waiting: &mut Waiting<C>,
        command: impl Fn(Event) -> C,
    ) -> Result<(), TruncationError> {
        let events = match outcome {
            Ok(events) => events,
            Err(error) if error.is_postponed() => return Err(error),
            Err(TruncationError::Blocked) => vec![Event::DiskFailed(IoFault::Damage)],
            Err(error) => {
                tracing::error!(partition = name, error = chain(&error), "truncating a log failed");
                vec![Event::DiskFailed(fault_of(&error))]
            }
        };
        self.started = None;
        for event in events.into_iter().rev() {
            waiting.push_front(command(event));
        }
        Ok(())
    }
}
