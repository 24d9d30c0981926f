//! Limits the speed of a disk by delaying its replies.
//!
//! Reads, direct writes and syncs reach the device. A page cache absorbs all other changes, and the next sync pays for their
//! bytes. When the cache is full, a write waits until as many bytes are written back.

use std::io;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

const DIRTY_BYTES_MAX: u64 = 64 << 20;

/// The limits of a disk; the default has none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Speed {
    /// Added to each operation. The latencies of concurrent operations overlap.
    pub latency: Duration,
    pub operations_per_second: Option<u32>,
    pub megabytes_per_second: Option<u32>,
}

/// How a request uses the device. The numbers are bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    Cached(u32),
    Direct(u32),
    /// Takes two operations in turn: one for the data, and one for the file system's journal.
    Sync,
}

#[derive(Debug)]
struct Device {
    speed: Speed,
    /// The earliest start of the next operation that the rates allow.
    free_at: Instant,
    dirty_bytes: u64,
}

impl Device {
    /// When a request completes.
    fn schedule(&mut self, arrived: Instant, access: Access) -> Instant {
        let (operations, bytes) = match access {
            Access::Cached(bytes) => {
                self.dirty_bytes += u64::from(bytes);
                let excess = self.dirty_bytes.saturating_sub(DIRTY_BYTES_MAX);
                if excess == 0 {
                    return arrived;
                }
                self.dirty_bytes -= excess;
                (0, excess)
            }
            Access::Direct(bytes) => (1, bytes.into()),
            Access::Sync => (2, std::mem::take(&mut self.dirty_bytes)),
        };
        let by_count = self
            .speed
            .operations_per_second
            .map(|rate| Duration::from_secs(1) * operations / rate);
        let by_size = self
            .speed
            .megabytes_per_second
            .map(|rate| Duration::from_micros(bytes) / rate);
        let start = arrived.max(self.free_at);
        self.free_at = start + by_count.max(by_size).unwrap_or_default();
        self.free_at.max(start + self.speed.latency * operations)
    }
}

type Reply = Box<dyn FnOnce() + Send>;

/// Sends the delayed replies of one disk from a thread, in order. The kernel's open requests bound the queue.
#[derive(Debug)]
pub struct Pacer {
    device: Mutex<Device>,
    delayed: mpsc::Sender<(Instant, Reply)>,
}

impl Pacer {
    pub fn start(speed: Speed) -> io::Result<Pacer> {
        let (delayed, queue) = mpsc::channel::<(Instant, Reply)>();
        std::thread::Builder::new()
            .name("disk-speed".to_owned())
            .spawn(move || {
                for (due, reply) in queue {
                    std::thread::sleep(due.saturating_duration_since(Instant::now()));
                    reply();
                }
            })?;
        let device = Mutex::new(Device {
            speed,
            free_at: Instant::now(),
            dirty_bytes: 0,
        });
        Ok(Pacer { device, delayed })
    }

    pub fn delay(&self, access: Access, reply: Reply) {
        let now = Instant::now();
        let due = self.device.lock().schedule(now, access);
        if due == now {
            return reply();
        }
        // The thread runs as long as this sender exists.
        let _ = self.delayed.send((due, reply));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stricter_rate_applies_and_idle_time_earns_no_credit() {
        let speed = Speed {
            latency: Duration::from_millis(3),
            operations_per_second: Some(500),
            megabytes_per_second: Some(125),
        };
        let start = Instant::now();
        let mut device = Device {
            speed,
            free_at: start,
            dirty_bytes: 0,
        };
        for (at, access, expected) in [
            (0, Access::Direct(10), 3),
            (0, Access::Direct(10), 5),
            (0, Access::Cached(1_000_000), 0),
            (100, Access::Sync, 108),
            (100, Access::Sync, 114),
            (200, Access::Cached(64 << 20), 200),
            (200, Access::Cached(1_000_000), 208),
        ] {
            let done = device.schedule(start + Duration::from_millis(at), access);
            assert_eq!((done - start).as_millis(), expected, "{access:?} at {at} ms");
        }
    }
}
