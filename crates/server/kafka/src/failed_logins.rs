//! Slows down whoever guesses passwords: each further failure from one address is answered later.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use klamm_types::Moment;

/// The wait for the first failure, as in Kafka. It doubles with each further one.
const FIRST: Duration = Duration::from_millis(100);
/// Less than clients usually wait for a connection.
const MAX: Duration = Duration::from_secs(3);
/// Failures are forgotten after this time without another one.
const MEMORY: Duration = Duration::from_secs(300);
/// With more addresses than this, the older half of the failures is forgotten.
const ADDRESSES_MAX: usize = 10_000;

/// The recent failures of each address.
#[derive(Debug, Default)]
pub(crate) struct FailedLogins {
    addresses: BTreeMap<IpAddr, Failures>,
}

#[derive(Clone, Copy, Debug)]
struct Failures {
    count: u32,
    last: Moment,
}

impl FailedLogins {
    /// Counts a failure, and returns how long its answer waits.
    pub fn count(&mut self, address: IpAddr, now: Moment) -> Duration {
        if self.addresses.len() >= ADDRESSES_MAX && !self.addresses.contains_key(&address) {
            self.forget_older_half();
        }
        let failures = self
            .addresses
            .entry(address)
            .or_insert(Failures { count: 0, last: now });
        if now.since(failures.last) > MEMORY {
            failures.count = 0;
        }
        let wait = FIRST.saturating_mul(1 << failures.count.min(16)).min(MAX);
        *failures = Failures {
            count: failures.count.saturating_add(1),
            last: now,
        };
        wait
    }

    /// Forgets the older half at once, since finding it takes time.
    fn forget_older_half(&mut self) {
        let mut times: Vec<Moment> = self.addresses.values().map(|failures| failures.last).collect();
        let middle = times.len() / 2;
        let (_, &mut middle, _) = times.select_nth_unstable(middle);
        self.addresses.retain(|_, failures| failures.last > middle);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_further_failure_waits_longer() {
        let (mut failed, now) = (FailedLogins::default(), Moment::default() + Duration::from_secs(1));
        let (one, other) = (IpAddr::from([10, 0, 0, 1]), IpAddr::from([10, 0, 0, 2]));
        let waits: Vec<u128> = (0..8).map(|_| failed.count(one, now).as_millis()).collect();
        assert_eq!(waits, [100, 200, 400, 800, 1600, 3000, 3000, 3000]);
        assert_eq!(failed.count(other, now), FIRST);
        assert_eq!(failed.count(one, now + 2 * MEMORY), FIRST);
    }

    #[test]
    fn memory_is_bounded() {
        let mut failed = FailedLogins::default();
        for number in 0..2 * ADDRESSES_MAX as u32 {
            let now = Moment::default() + Duration::from_millis(u64::from(number));
            failed.count(IpAddr::from(number.to_be_bytes()), now);
        }
        assert!(failed.addresses.len() <= ADDRESSES_MAX, "{}", failed.addresses.len());
    }
}
