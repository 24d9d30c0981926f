//! Limits the speed of a disk by delaying its replies.
//!
//! Every write counts, even one that a page cache would absorb, so small writes cost more than on a real volume.

use std::io;
use std::sync::mpsc;
use std::time::{Duration, Instant};

/// The limits of a disk; the default has none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Speed {
    /// Added to each operation. The latencies of concurrent operations overlap.
    pub latency: Duration,
    pub operations_per_second: Option<u32>,
    pub megabytes_per_second: Option<u32>,
}

impl Speed {
    /// When an operation completes. `free_at` is the earliest start that the rates allow, and advances.
    fn schedule(self, free_at: &mut Instant, arrived: Instant, bytes: u32) -> Instant {
        let by_count = self.operations_per_second.map(|rate| Duration::from_secs(1) / rate);
        let by_size = self
            .megabytes_per_second
            .map(|rate| Duration::from_micros(bytes.into()) / rate);
        let start = arrived.max(*free_at);
        *free_at = start + by_count.max(by_size).unwrap_or_default();
        start + self.latency
    }
}

/// The thread that sends the delayed replies of one disk. The kernel's open requests bound its queue.
#[derive(Debug)]
pub struct Pacer(mpsc::Sender<Delayed>);

struct Delayed {
    arrived: Instant,
    bytes: u32,
    reply: Box<dyn FnOnce() + Send>,
}

impl Pacer {
    pub fn start(speed: Speed) -> io::Result<Pacer> {
        let (sender, queue) = mpsc::channel::<Delayed>();
        std::thread::Builder::new()
            .name("disk-speed".to_owned())
            .spawn(move || {
                let mut free_at = Instant::now();
                for delayed in queue {
                    let due = speed.schedule(&mut free_at, delayed.arrived, delayed.bytes);
                    std::thread::sleep(due.saturating_duration_since(Instant::now()));
                    (delayed.reply)();
                }
            })?;
        Ok(Pacer(sender))
    }

    pub fn delay(&self, bytes: u32, reply: Box<dyn FnOnce() + Send>) {
        let arrived = Instant::now();
        // The thread runs as long as this sender exists.
        let _ = self.0.send(Delayed { arrived, bytes, reply });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stricter_rate_applies_and_idle_time_earns_no_credit() {
        let speed = Speed {
            latency: Duration::from_millis(1),
            operations_per_second: Some(500),
            megabytes_per_second: Some(125),
        };
        let start = Instant::now();
        let mut free_at = start;
        let done = [(0, 10), (0, 1_000_000), (0, 0), (100, 0), (100, 0)].map(|(at, bytes)| {
            (speed.schedule(&mut free_at, start + Duration::from_millis(at), bytes) - start).as_millis()
        });
        assert_eq!(done, [1, 3, 11, 101, 103]);
    }
}
