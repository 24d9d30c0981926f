//! The clean stop of a broker: it asks to hand over its partitions, waits a little, closes its logs and ends its
//! session.

use super::DiskState;
use super::life::End;
use crate::plan::{MS, Time};
use crate::world::{AtProcess, SimEvent, World};

/// How long a stopping broker waits for the controller at most.
const RELIEF_TIME_MAX: Time = 150 * MS;

impl World {
    /// SIGTERM.
    pub fn stop_in_order(&mut self, index: usize, down: Time) {
        let broker = &self.brokers[index];
        let Some(process) = broker.process.as_ref().filter(|process| process.host.is_registered) else {
            return;
        };
        if broker.paused || broker.disk_state != DiskState::Whole {
            return;
        }
        let (life, epoch) = (broker.life, process.host.broker_epoch);
        self.say_of(index, format_args!("is told to stop"));
        let delay = self.rng.delay(600, 60 * MS);
        self.after(
            delay,
            SimEvent::Relieve {
                broker: index,
                life,
                epoch,
                down,
            },
        );
        let at = self.now + self.rng.between(20 * MS, RELIEF_TIME_MAX);
        self.tell_process(index, at, AtProcess::Close { down });
    }

    /// Ends the process cleanly: flushes and closes its logs, and writes the marker of a clean stop last.
    pub fn close(&mut self, index: usize, down: Time) {
        let Some(process) = self.brokers[index].process.take() else {
            return;
        };
        let host = &process.host;
        let directories = || host.directories.values().map(|directory| &directory.data);
        let has_released_logs = host.retiring > 0 || directories().any(|data| data.has_failed_to_retire());
        let mut all_closed = host.may_stop_cleanly && !has_released_logs && host.found.is_empty();
        for (partition, own) in process.hosted {
            match own.data.close(&own.named, &own.replica, own.log) {
                Ok(recovery_point) => {
                    let files = self.brokers[index].files.entry(partition).or_default();
                    files.flushed = files.flushed.max(recovery_point);
                }
                // A log that has failed can't be closed cleanly.
                Err(_) => all_closed = false,
            }
        }
        if directories().all(|data| data.checkpoints.write().is_ok()) && all_closed {
            self.brokers[index].clean_stop = true;
            self.counts.clean_stops += 1;
            self.end_process(index, End::InOrder);
        } else {
            self.end_process(index, End::Killed);
        }
        self.start_after(index, down);
    }
}
