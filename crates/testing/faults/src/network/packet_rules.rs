//! The faults of a link from one host to another, and the decision what happens to every packet. A pure function of the
//! time, the packet and a seed.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::packet::{RST, SYN, Segment, header_bytes, port_unreachable};

/// The faults of a link from one host to another. The default forwards everything at once.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Link {
    /// Drops everything, even packets in transit.
    pub cut: bool,
    /// Drops the TCP segments to this port. The receiver's own connections still work.
    pub blocked_port: Option<u16>,
    /// The share of packets that are lost, 0 to 1.
    pub loss: f64,
    /// The latency of each packet.
    pub delay: Duration,
    /// The most that is added to `delay`, evenly distributed. Packets keep their order; only `reorder` changes it.
    pub jitter: Duration,
    /// The share of packets that are delivered twice.
    pub duplicate: f64,
    /// The share of packets that are delayed by [`HELD_BACK`], so that later ones overtake them.
    pub reorder: f64,
    /// The share of packets in which one bit after the IP header is flipped. The receiving kernel drops them because of
    /// the checksum, so programs see a loss; this proves that corruption doesn't reach them.
    pub corrupt: f64,
    /// The bandwidth; unlimited by default.
    pub rate: Option<Rate>,
    /// Drops everything and informs the sender, like the firewall target REJECT.
    pub refusal: Option<Refusal>,
}

/// How a firewall refuses a packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// Responds to a TCP segment with an RST in the receiver's name, like iptables' `tcp-reset`.
    Reset,
    /// Responds with the ICMP message `icmp-port-unreachable`. Only new connections fail because of it; established
    /// ones keep retrying.
    Unreachable,
}

/// The extra latency of a reordered packet.
pub const HELD_BACK: Duration = Duration::from_millis(5);

impl Link {
    /// A link that drops everything.
    pub fn cut() -> Link {
        Link {
            cut: true,
            ..Link::default()
        }
    }
}

/// A limited bandwidth: packets leave one after another, and wait in a queue that drops those that don't fit.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Rate {
    pub bytes_per_second: u64,
    /// The size of the queue; a packet that finds it empty always passes.
    pub queue_bytes: u64,
}

impl Rate {
    /// A bandwidth in bits per second, with a queue for a quarter of a second, but at least 64 KiB.
    pub fn bits(bits_per_second: u64) -> Rate {
        Rate {
            bytes_per_second: bits_per_second / 8,
            queue_bytes: (bits_per_second / 32).max(64 << 10),
        }
    }
}

/// What happened to the packets from one host to another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Packets delivered to the receiving kernel, including duplicates.
    pub forwarded: u64,
    pub forwarded_bytes: u64,
    /// Dropped because the link was cut, on arrival or in transit.
    pub cut: u64,
    pub lost: u64,
    /// Dropped because the queue of a limited link was full, or too many packets were in transit in the whole network.
    pub overflowed: u64,
    /// Delayed for any reason: `delay`, `jitter` or a queue.
    pub delayed: u64,
    pub duplicated: u64,
    pub reordered: u64,
    pub corrupted: u64,
    /// Connections reset by a forged RST.
    pub reset: u64,
    /// Dropped, with a message to the sender.
    pub refused: u64,
}

impl Counters {
    pub fn add(&mut self, other: &Counters) {
        self.forwarded += other.forwarded;
        self.forwarded_bytes += other.forwarded_bytes;
        self.cut += other.cut;
        self.lost += other.lost;
        self.overflowed += other.overflowed;
        self.delayed += other.delayed;
        self.duplicated += other.duplicated;
        self.reordered += other.reordered;
        self.corrupted += other.corrupted;
        self.reset += other.reset;
        self.refused += other.refused;
    }
}

/// A packet that is due at a host at some time. Times count from the start of the network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delivery {
    pub at: Duration,
    pub from: i32,
    pub to: i32,
    pub packet: Vec<u8>,
}

/// The links between all hosts, and their counters.
pub struct PacketRules {
    chance: StdRng,
    ways: BTreeMap<(i32, i32), Way>,
    /// By pair of hosts, the smaller id first: connections that a reset no longer affects.
    resets: BTreeMap<(i32, i32), BTreeSet<Flow>>,
}

/// The two ends of a connection, the smaller one first.
type Flow = ((Ipv4Addr, u16), (Ipv4Addr, u16));

/// The link from one host to another.
#[derive(Default)]
struct Way {
    link: Link,
    counters: Counters,
    /// When a link with a limited rate will have sent its last packet.
    free_at: Duration,
    /// When the last packet arrives that was not reordered.
    last_at: Duration,
}

impl PacketRules {
    pub fn new(seed: u64) -> PacketRules {
        PacketRules {
            chance: StdRng::seed_from_u64(seed),
            ways: BTreeMap::new(),
            resets: BTreeMap::new(),
        }
    }

    /// Sets the link from one host to another. Packets in transit still arrive, unless the link is cut.
    pub fn set(&mut self, from: i32, to: i32, link: Link) {
        let way = self.ways.entry((from, to)).or_default();
        way.link = link;
        way.free_at = Duration::ZERO;
        way.last_at = Duration::ZERO;
    }

    /// Ends all faults and forgets pending resets. Counters stay.
    pub fn clear(&mut self) {
        for way in self.ways.values_mut() {
            *way = Way {
                counters: way.counters,
                ..Way::default()
            };
        }
        self.resets.clear();
    }

    /// Resets every connection between two hosts at its next packet, except those opened after this call.
    pub fn reset(&mut self, one: i32, other: i32) {
        self.resets.insert((one.min(other), one.max(other)), BTreeSet::new());
    }

    pub fn counters(&self, from: i32, to: i32) -> Counters {
        self.ways.get(&(from, to)).map(|way| way.counters).unwrap_or_default()
    }

    pub fn total(&self) -> Counters {
        let mut total = Counters::default();
        for way in self.ways.values() {
            total.add(&way.counters);
        }
        total
    }

    /// Decides about a packet from one host to another: returns what arrives where, and when.
    pub fn judge(&mut self, now: Duration, from: i32, to: i32, packet: Vec<u8>) -> Vec<Delivery> {
        let way = self.ways.entry((from, to)).or_default();
        let goes_to = |port| Segment::of(&packet).is_some_and(|segment| segment.destination.1 == port);
        if way.link.cut || way.link.blocked_port.is_some_and(goes_to) {
            way.counters.cut += 1;
            return Vec::new();
        }
        if let Some(refusal) = way.link.refusal {
            way.counters.refused += 1;
            let answer = answer(refusal, &packet).map(|packet| Delivery {
                at: now,
                from: to,
                to: from,
                packet,
            });
            return answer.into_iter().collect();
        }
        if let Some(segment) = broken(&mut self.resets, (from, to), &packet) {
            way.counters.reset += 1;
            let end = |from, to, end: Segment| Delivery {
                at: now,
                from,
                to,
                packet: end.packet(),
            };
            return vec![end(from, to, segment.reset()), end(to, from, segment.reset_back())];
        }
        way.judge(&mut self.chance, now, (from, to), packet)
    }

    /// Counts a packet that was dropped because too many are in transit.
    pub fn overflow(&mut self, from: i32, to: i32) {
        self.ways.entry((from, to)).or_default().counters.overflowed += 1;
    }

    /// Whether a delivery that is due still arrives. Counts it as forwarded or as cut.
    pub fn arrives(&mut self, delivery: &Delivery) -> bool {
        let way = self.ways.entry((delivery.from, delivery.to)).or_default();
        if way.link.cut {
            way.counters.cut += 1;
            return false;
        }
        way.counters.forwarded += 1;
        way.counters.forwarded_bytes += delivery.packet.len() as u64;
        true
    }
}

impl Way {
    fn judge(
        &mut self,
        chance: &mut StdRng,
        now: Duration,
        (from, to): (i32, i32),
        mut packet: Vec<u8>,
    ) -> Vec<Delivery> {
        let link = self.link;
        if happens(chance, link.loss) {
            self.counters.lost += 1;
            return Vec::new();
        }
        let Some(leaves_at) = self.leaves_at(now, packet.len() as u64) else {
            self.counters.overflowed += 1;
            return Vec::new();
        };
        let mut at = leaves_at + link.delay;
        if !link.jitter.is_zero() {
            at += link.jitter.mul_f64(chance.random::<f64>());
        }
        if happens(chance, link.reorder) {
            self.counters.reordered += 1;
            at += HELD_BACK;
        } else {
            at = at.max(self.last_at);
            self.last_at = at;
        }
        self.counters.delayed += u64::from(at > now);
        if happens(chance, link.corrupt) && corrupt(chance, &mut packet) {
            self.counters.corrupted += 1;
        }
        let delivery = Delivery { at, from, to, packet };
        if happens(chance, link.duplicate) {
            self.counters.duplicated += 1;
            return vec![delivery.clone(), delivery];
        }
        vec![delivery]
    }

    /// When a packet will have left a link with a limited rate; `None` if the queue is full.
    fn leaves_at(&mut self, now: Duration, bytes: u64) -> Option<Duration> {
        let Some(rate) = self.link.rate else {
            return Some(now);
        };
        let per_second = rate.bytes_per_second.max(1) as f64;
        let wait = self.free_at.saturating_sub(now);
        let waiting_bytes = wait.as_secs_f64() * per_second;
        if !wait.is_zero() && waiting_bytes + bytes as f64 > rate.queue_bytes as f64 {
            return None;
        }
        self.free_at = now + wait + Duration::from_secs_f64(bytes as f64 / per_second);
        Some(self.free_at)
    }
}

/// What the sender of a refused packet receives. An RST gets no response.
fn answer(refusal: Refusal, packet: &[u8]) -> Option<Vec<u8>> {
    match refusal {
        Refusal::Reset => {
            let segment = Segment::of(packet).filter(|segment| segment.flags & RST == 0)?;
            Some(segment.reset_back().packet())
        }
        Refusal::Unreachable => port_unreachable(packet),
    }
}

/// The segment in this packet, if a pending reset hits its connection. Each connection is hit only once.
fn broken(resets: &mut BTreeMap<(i32, i32), BTreeSet<Flow>>, (from, to): (i32, i32), packet: &[u8]) -> Option<Segment> {
    let past = resets.get_mut(&(from.min(to), from.max(to)))?;
    let segment = Segment::of(packet)?;
    let (one, other) = (segment.source, segment.destination);
    let is_first = past.insert((one.min(other), one.max(other)));
    // A new connection is spared, and one that is being reset needs no second RST.
    (is_first && segment.flags & (SYN | RST) == 0).then_some(segment)
}

/// Draws a random number only if `share` is above 0, so that a link without faults costs nothing.
fn happens(chance: &mut StdRng, share: f64) -> bool {
    share > 0.0 && chance.random::<f64>() < share
}

/// Flips one bit after the IP header, if there is a payload.
fn corrupt(chance: &mut StdRng, packet: &mut [u8]) -> bool {
    let start = header_bytes(packet);
    if start >= packet.len() {
        return false;
    }
    let byte = chance.random_range(start..packet.len());
    packet[byte] ^= 1 << chance.random_range(0..8);
    true
}

#[cfg(test)]
mod packet_rules_test;
