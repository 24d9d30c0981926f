//! Appends copied batches to the local leaders. While local producers are active, the appends take turns.

use std::sync::Arc;
use std::time::Duration;

use klamm_broker::api::PartitionError;
use klamm_broker::mirror_port::{MirrorPort, SourceBatches};
use klamm_mirroring::turns::{Admission, Turns, Write};
use klamm_types::Moment;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::partition::CopierId;

/// A partition that cannot commit must not hold up the others.
const COMMIT_WAIT_MAX: Duration = Duration::from_millis(250);

/// All links of a broker share one writer. Cloning is cheap.
#[derive(Clone)]
pub(crate) struct Writer {
    pub port: MirrorPort,
    gate: Arc<Gate>,
    is_throttled: bool,
}

struct Gate {
    turns: Mutex<Turns>,
    /// Writes are admitted in the order of their arrival.
    queue: tokio::sync::Mutex<()>,
    finished: Notify,
    started: Instant,
}

/// An admitted write, which is finished when the pass is dropped.
struct Pass<'a>(&'a Gate);

impl Writer {
    pub fn new(port: MirrorPort) -> Writer {
        let gate = Gate {
            turns: Mutex::default(),
            queue: tokio::sync::Mutex::default(),
            finished: Notify::new(),
            started: Instant::now(),
        };
        Writer {
            port,
            gate: Arc::new(gate),
            is_throttled: false,
        }
    }

    /// Takes the rate of this clone's link.
    pub(super) fn set_rate(&mut self, link_rate: u64) {
        self.is_throttled = link_rate > 0;
    }

    /// Receiving and checking a large response also takes the CPU from local producers.
    pub(super) fn fetch_bytes_max(&self) -> i32 {
        let bytes = self
            .port
            .has_local_producers()
            .then(|| 2 * self.gate.turns.lock().turn_bytes());
        bytes.and_then(|bytes| i32::try_from(bytes).ok()).unwrap_or(i32::MAX)
    }

    pub(crate) async fn append(&self, id: CopierId, source: SourceBatches) -> Result<(), PartitionError> {
        if source.batches.is_empty() || !self.port.has_local_producers() {
            return self.port.append(id.key, id.leader_epoch, source).await.map(drop);
        }
        let (bytes_max, is_throttled) = (self.gate.turns.lock().turn_bytes(), self.is_throttled);
        for piece in source.split(bytes_max) {
            let bytes = piece.size();
            let _pass = self.gate.enter(Write { bytes, is_throttled }).await;
            self.port.append(id.key, id.leader_epoch, piece).await?;
            self.port.await_commit(id.key, id.leader_epoch, COMMIT_WAIT_MAX).await;
        }
        Ok(())
    }
}

impl Gate {
    fn moment(&self) -> Moment {
        Moment(0) + self.started.elapsed()
    }

    async fn enter(&self, write: Write) -> Pass<'_> {
        let _first = self.queue.lock().await;
        loop {
            let admission = self.turns.lock().admit(self.moment(), write);
            match admission {
                Admission::Admitted => return Pass(self),
                Admission::AfterTurn => self.finished.notified().await,
                Admission::After(rest) => sleep(rest).await,
            }
        }
    }
}

impl Drop for Pass<'_> {
    fn drop(&mut self) {
        self.0.turns.lock().finish(self.0.moment());
        self.0.finished.notify_one();
    }
}
