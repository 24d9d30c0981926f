//! The conditions under which any fault can run: the distance between the hosts, the speed of their disks, and the limits of
//! each node. These are only values; `testbed` sets them up.

use std::fmt;
use std::time::Duration;

use clap::{ValueEnum, value_parser};

use crate::disk::Speed;
use crate::network::Link;

/// The nodes that `--distant-round-trip` moves away: a broker, and a controller if the controllers are separate nodes.
const DISTANT: [i32; 2] = [3, 103];

/// A typical deployment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Preset {
    /// A round trip of 0.2 ms, local disks, and 512 MiB and 1,024 files for each node.
    OneRack,
    /// A round trip of 2 ms, the same limits, and disks with 3,000 IOPS, 125 MB/s and 1 ms per operation.
    ThreeZones,
    /// Like three-zones, but node 3 is 80 ms away, and 0.1 % of all packets are lost.
    TwoRegions,
}

/// A preset, and single values that override it. The default is this machine's loopback device and disk, without limits.
#[derive(Clone, Copy, Debug, Default, PartialEq, clap::Args)]
#[command(next_help_heading = "Environment")]
pub struct Environment {
    /// Run the faults in a typical deployment. The following flags override its values.
    #[arg(long = "environment", value_name = "NAME")]
    preset: Option<Preset>,
    /// The round trip between any two hosts, including the clients' host.
    #[arg(long, value_name = "MS", value_parser = milliseconds)]
    round_trip: Option<Duration>,
    /// The round trip between node 3 and the other hosts.
    #[arg(long, value_name = "MS", value_parser = milliseconds)]
    distant_round_trip: Option<Duration>,
    /// The share of packets that are lost.
    #[arg(long, value_name = "PERCENT", value_parser = percent)]
    loss: Option<f64>,
    /// The time of one disk operation. A read or a direct write is one operation, and a sync is two.
    #[arg(long, value_name = "MS", value_parser = milliseconds)]
    disk_latency: Option<Duration>,
    /// The operations per second of each disk.
    #[arg(long, value_name = "COUNT", value_parser = value_parser!(u32).range(1..))]
    disk_iops: Option<u32>,
    /// The throughput of each disk.
    #[arg(long, value_name = "MB/S", value_parser = value_parser!(u32).range(1..))]
    disk_throughput: Option<u32>,
    /// The memory limit of each node. Needs the right to create cgroups.
    #[arg(long, value_name = "MIB", value_parser = value_parser!(u32).range(16..))]
    memory: Option<u32>,
    /// The hard limit on each node's open files.
    #[arg(long, value_name = "COUNT", value_parser = value_parser!(u32).range(16..))]
    files: Option<u32>,
}

impl Preset {
    fn values(self) -> Environment {
        match self {
            Preset::OneRack => Environment {
                round_trip: Some(Duration::from_micros(200)),
                memory: Some(512),
                files: Some(1_024),
                ..Environment::default()
            },
            Preset::ThreeZones => Environment {
                round_trip: Some(Duration::from_millis(2)),
                disk_latency: Some(Duration::from_millis(1)),
                disk_iops: Some(3_000),
                disk_throughput: Some(125),
                ..Preset::OneRack.values()
            },
            Preset::TwoRegions => Environment {
                distant_round_trip: Some(Duration::from_millis(80)),
                loss: Some(0.1),
                ..Preset::ThreeZones.values()
            },
        }
    }
}

impl Environment {
    /// The link between two hosts while no fault hits it. Jitter adds up to a tenth of the delay.
    pub fn link(&self, from: i32, to: i32) -> Link {
        let is_far = DISTANT.contains(&from) != DISTANT.contains(&to);
        let far = self.value(|one| one.distant_round_trip).filter(|_| is_far);
        let delay = far.or(self.value(|one| one.round_trip)).unwrap_or_default() / 2;
        Link {
            delay,
            jitter: delay / 10,
            loss: self.value(|one| one.loss).unwrap_or(0.0) / 100.0,
            ..Link::default()
        }
    }

    pub fn needs_network(&self) -> bool {
        [self.link(1, 2), self.link(1, DISTANT[0])] != [Link::default(); 2]
    }

    /// `None` if the disks run at the machine's speed.
    pub fn disk(&self) -> Option<Speed> {
        let speed = Speed {
            latency: self.value(|one| one.disk_latency).unwrap_or_default(),
            operations_per_second: self.value(|one| one.disk_iops),
            megabytes_per_second: self.value(|one| one.disk_throughput),
        };
        (speed != Speed::default()).then_some(speed)
    }

    pub fn memory_mib(&self) -> Option<u32> {
        self.value(|one| one.memory)
    }

    pub fn files(&self) -> Option<u32> {
        self.value(|one| one.files)
    }

    fn value<T>(&self, field: fn(&Environment) -> Option<T>) -> Option<T> {
        field(self).or_else(|| field(&self.preset?.values()))
    }
}

/// The name in the record; empty for the default.
impl fmt::Display for Environment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ms = |time: Duration| time.as_micros() as f64 / 1e3;
        let preset = self.preset.and_then(|preset| preset.to_possible_value());
        let parts = [
            preset.map(|preset| preset.get_name().to_owned()),
            self.round_trip.map(|time| format!("round trip {} ms", ms(time))),
            self.distant_round_trip.map(|time| format!("node 3 at {} ms", ms(time))),
            self.loss.map(|percent| format!("{percent} % loss")),
            self.disk_latency.map(|time| format!("disk latency {} ms", ms(time))),
            self.disk_iops.map(|count| format!("{count} IOPS")),
            self.disk_throughput.map(|rate| format!("{rate} MB/s")),
            self.memory.map(|mib| format!("{mib} MiB")),
            self.files.map(|count| format!("{count} files")),
        ];
        f.write_str(&Vec::from_iter(parts.into_iter().flatten()).join(", "))
    }
}

fn milliseconds(text: &str) -> Result<Duration, String> {
    number(text, 10_000.0).map(|ms| Duration::from_secs_f64(ms / 1e3))
}

fn percent(text: &str) -> Result<f64, String> {
    number(text, 100.0)
}

fn number(text: &str, max: f64) -> Result<f64, String> {
    let number = text.parse().ok().filter(|number| (0.0..=max).contains(number));
    number.ok_or_else(|| format!("expected a number from 0 to {max}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flag_overrides_its_preset_and_changes_the_name() {
        let environment = Environment {
            preset: Some(Preset::TwoRegions),
            distant_round_trip: milliseconds("200").ok(),
            ..Environment::default()
        };
        assert_eq!(environment.to_string(), "two-regions, node 3 at 200 ms");
        let delays =
            [(1, 2), (1, 3), (103, 2), (3, 103)].map(|(from, to)| environment.link(from, to).delay.as_millis());
        assert_eq!(delays, [1, 100, 100, 1]);
        assert_eq!(environment.memory_mib(), Some(512));

        let plain = Environment::default();
        assert_eq!(
            (plain.to_string(), plain.needs_network(), plain.disk()),
            (String::new(), false, None)
        );
        assert!(
            ["-1", "NaN", "1e99", "2ms"]
                .iter()
                .all(|text| milliseconds(text).is_err())
        );
    }
}
