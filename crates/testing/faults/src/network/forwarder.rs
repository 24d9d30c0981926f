//! The thread that forwards packets: reads them from the hosts' devices, applies the rules, and writes what arrives.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::io::{ErrorKind, Read, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use parking_lot::Mutex;
use rustix::event::{EventfdFlags, PollFd, PollFlags, Timespec, eventfd, poll};
use tracing::{debug, warn};

use super::namespace::{Device, MTU};
use super::packet_rules::{Delivery, PacketRules};
use super::{host_of, packet};

/// Packets read from one device before the next one gets its turn.
const TURN_PACKETS: usize = 32;

/// The most packets in transit; further ones are dropped. They take up to 900 MB.
const UNDER_WAY_MAX: usize = 100_000;

/// The state that the thread shares with its network.
pub struct Shared {
    pub rules: Mutex<PacketRules>,
    /// New devices that the thread has not seen yet, and whether it is to end.
    orders: Mutex<Orders>,
    wake: OwnedFd,
}

#[derive(Default)]
struct Orders {
    joined: Vec<(i32, Arc<Device>)>,
    end: bool,
}

impl Shared {
    pub fn new(rules: PacketRules) -> anyhow::Result<Shared> {
        let flags = EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK;
        Ok(Shared {
            rules: Mutex::new(rules),
            orders: Mutex::default(),
            wake: eventfd(0, flags).context("creating an eventfd")?,
        })
    }

    pub fn join(&self, id: i32, device: Device) {
        self.order(|orders| orders.joined.push((id, Arc::new(device))));
    }

    pub fn end(&self) {
        self.order(|orders| orders.end = true);
    }

    fn order(&self, change: impl FnOnce(&mut Orders)) {
        change(&mut self.orders.lock());
        // The write can't block. It fails only if the counter is full, and then the thread wakes anyway.
        let _ = rustix::io::write(&self.wake, &1u64.to_ne_bytes());
    }
}

/// Runs until [`Shared::end`] is called.
pub struct Forwarder {
    shared: Arc<Shared>,
    start: Instant,
    devices: Vec<(i32, Arc<Device>)>,
    /// Packets in transit, the earliest first; those due at the same time in the order in which they were sent.
    under_way: BinaryHeap<Reverse<Waiting>>,
    sent: u64,
    buffer: Vec<u8>,
}

struct Waiting {
    number: u64,
    delivery: Delivery,
}

impl Forwarder {
    pub fn new(shared: Arc<Shared>) -> Forwarder {
        Forwarder {
            shared,
            start: Instant::now(),
            devices: Vec::new(),
            under_way: BinaryHeap::new(),
            sent: 0,
            buffer: vec![0; MTU],
        }
    }

    pub fn run(mut self) {
        loop {
            let ready = match self.wait() {
                Ok(ready) => ready,
                Err(error) => {
                    warn!(%error, "polling for packets failed, so forwarding has stopped");
                    return;
                }
            };
            for index in ready {
                self.forward(index);
            }
            self.deliver();
            if !self.obey() {
                return;
            }
        }
    }

    /// Waits for packets, orders or the time of the next delivery. Returns the devices that have packets.
    fn wait(&self) -> std::io::Result<Vec<usize>> {
        let next = self.under_way.peek().map(|Reverse(waiting)| waiting.delivery.at);
        let wait = next.map(|at| at.saturating_sub(self.start.elapsed()));
        let wait = wait.and_then(|wait| Timespec::try_from(wait).ok());
        let mut handles = vec![PollFd::new(&self.shared.wake, PollFlags::IN)];
        for (_, device) in &self.devices {
            handles.push(PollFd::from_borrowed_fd(device.tun.as_fd(), PollFlags::IN));
        }
        match poll(&mut handles, wait.as_ref()) {
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
        let has_packets = |index: &usize| handles[index + 1].revents().contains(PollFlags::IN);
        Ok((0..self.devices.len()).filter(has_packets).collect())
    }

    /// Reads packets of one host and applies the rules to them.
    fn forward(&mut self, index: usize) {
        let (from, device) = self.devices[index].clone();
        for _ in 0..TURN_PACKETS {
            let bytes = match (&device.tun).read(&mut self.buffer) {
                Ok(bytes) => bytes,
                Err(error) if error.kind() == ErrorKind::WouldBlock => return,
                Err(error) => {
                    debug!(%error, from, "a packet could not be read");
                    return;
                }
            };
            // Skips IPv6 neighbour discovery and packets to the Internet.
            let packet = &self.buffer[..bytes];
            let Some(to) = packet::destination(packet).and_then(host_of) else {
                continue;
            };
            if self.under_way.len() >= UNDER_WAY_MAX {
                self.shared.rules.lock().overflow(from, to);
                continue;
            }
            let now = self.start.elapsed();
            let deliveries = self.shared.rules.lock().judge(now, from, to, packet.to_vec());
            for delivery in deliveries {
                self.sent += 1;
                let number = self.sent;
                self.under_way.push(Reverse(Waiting { number, delivery }));
            }
        }
    }

    /// Writes the packets that are due to the devices of their receivers.
    fn deliver(&mut self) {
        let now = self.start.elapsed();
        while let Some(Reverse(first)) = self.under_way.peek()
            && first.delivery.at <= now
        {
            let Some(Reverse(Waiting { delivery, .. })) = self.under_way.pop() else {
                return;
            };
            let Some((_, device)) = self.devices.iter().find(|(id, _)| *id == delivery.to) else {
                continue;
            };
            let device = device.clone();
            if !self.shared.rules.lock().arrives(&delivery) {
                continue;
            }
            if let Err(error) = (&device.tun).write(&delivery.packet) {
                debug!(%error, to = delivery.to, "a packet could not be delivered");
            }
        }
    }

    /// Takes over new devices; returns false if the thread is to end.
    fn obey(&mut self) -> bool {
        // The value read is the number of wake-ups, which doesn't matter.
        let _ = rustix::io::read(&self.shared.wake, &mut [0; 8]);
        let mut orders = self.shared.orders.lock();
        self.devices.append(&mut orders.joined);
        !orders.end
    }
}

impl Waiting {
    fn place(&self) -> (Duration, u64) {
        (self.delivery.at, self.number)
    }
}

impl Ord for Waiting {
    fn cmp(&self, other: &Waiting) -> std::cmp::Ordering {
        self.place().cmp(&other.place())
    }
}

impl PartialOrd for Waiting {
    fn partial_cmp(&self, other: &Waiting) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Waiting {
    fn eq(&self, other: &Waiting) -> bool {
        self.place() == other.place()
    }
}

impl Eq for Waiting {}
