//! Decides when failed attempts to connect amount to an outage that belongs in the log. Pure: the caller passes the time.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::HostPort;

/// A failover or a restart takes less time than this.
const WARN_AFTER: Duration = Duration::from_secs(10);
const WARN_INTERVAL: Duration = Duration::from_secs(60);
/// An address that was not tried for this long is no longer in use. One attempt takes 15 s at most by default.
const FORGET_AFTER: Duration = Duration::from_secs(30);

#[derive(Debug)]
struct Outage {
    began: Instant,
    last_failure: Instant,
    warned: Option<Instant>,
}

/// The addresses whose last attempt has failed.
#[derive(Debug, Default)]
pub(super) struct Outages(BTreeMap<HostPort, Outage>);

impl Outages {
    /// Returns the duration of the outage if a warning is due.
    pub fn failed(&mut self, address: &HostPort, now: Instant) -> Option<Duration> {
        self.0.retain(|_, outage| now - outage.last_failure < FORGET_AFTER);
        let outage = self.0.entry(address.clone()).or_insert(Outage {
            began: now,
            last_failure: now,
            warned: None,
        });
        outage.last_failure = now;
        let due = outage
            .warned
            .map_or(outage.began + WARN_AFTER, |warned| warned + WARN_INTERVAL);
        (due <= now).then(|| {
            outage.warned = Some(now);
            now - outage.began
        })
    }

    /// Returns whether this ends an outage that was logged.
    pub fn connected(&mut self, address: &HostPort) -> bool {
        self.0.remove(address).is_some_and(|outage| outage.warned.is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lasting_outage_is_logged_and_then_once_a_minute() {
        let (mut outages, address, begin) = (Outages::default(), "broker:9092".parse().unwrap(), Instant::now());
        let mut warns = |second: &u64| outages.failed(&address, begin + Duration::from_secs(*second)).is_some();
        assert_eq!((0..140).filter(&mut warns).collect::<Vec<_>>(), [10, 70, 130]);
        assert!(!warns(&1000), "a new outage begins");
        assert!(!outages.connected(&address));
    }
}
