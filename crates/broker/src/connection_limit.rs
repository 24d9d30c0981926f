//! How many connections there may be, in all and from one address.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Counts open connections. Listeners that share this value share the limits.
#[derive(Debug)]
pub struct ConnectionLimit {
    all: Arc<Semaphore>,
    per_address_max: usize,
    /// Addresses with open connections. Empty if their number is not limited.
    addresses: Mutex<BTreeMap<IpAddr, usize>>,
}

/// Admits one connection. Dropping the permit releases it.
#[derive(Debug)]
pub struct ConnectionPermit {
    _permit: OwnedSemaphorePermit,
    limit: Arc<ConnectionLimit>,
    address: IpAddr,
}

impl ConnectionLimit {
    pub fn new(max: usize, per_address_max: usize) -> Arc<ConnectionLimit> {
        Arc::new(ConnectionLimit {
            all: Arc::new(Semaphore::new(max.min(Semaphore::MAX_PERMITS))),
            per_address_max,
            addresses: Mutex::default(),
        })
    }

    /// `None` if there are too many connections already.
    pub fn take(self: &Arc<ConnectionLimit>, address: IpAddr) -> Option<ConnectionPermit> {
        let permit = self.all.clone().try_acquire_owned().ok()?;
        let address = address.to_canonical();
        if self.per_address_max < usize::MAX {
            let mut addresses = self.addresses.lock();
            let open = addresses.get(&address).copied().unwrap_or_default();
            if open >= self.per_address_max {
                return None;
            }
            addresses.insert(address, open + 1);
        }
        Some(ConnectionPermit {
            _permit: permit,
            limit: self.clone(),
            address,
        })
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        if self.limit.per_address_max == usize::MAX {
            return;
        }
        let mut addresses = self.limit.addresses.lock();
        match addresses.get_mut(&self.address) {
            Some(open) if *open > 1 => *open -= 1,
            _ => drop(addresses.remove(&self.address)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_are_limited_in_all_and_for_each_address() {
        let (one, other) = (IpAddr::from([10, 0, 0, 1]), IpAddr::from([10, 0, 0, 2]));
        let limit = ConnectionLimit::new(3, 2);
        let first = limit.take(one).unwrap();
        let _second = limit.take(one).unwrap();
        assert!(limit.take(one).is_none(), "two from one address");
        let third = limit.take(other).unwrap();
        assert!(limit.take(other).is_none(), "three in all");
        drop((first, third));
        assert_eq!(limit.addresses.lock().len(), 1);
        assert!(limit.take(one).is_some());
    }
}
