//! The connections that all users of a client share.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use super::{Connection, Dialer, HostPort};
use crate::error::ConnectError;

type Slot = Arc<tokio::sync::Mutex<Option<Connection>>>;

/// Connections for short requests, one for each address, shared by all users of a client.
///
/// Producers and consumers have connections of their own, because a fetch that waits for data, or a produce request
/// that waits for replicas, would delay the requests behind it.
pub(crate) struct Pool {
    dialer: Dialer,
    slots: Mutex<BTreeMap<HostPort, Slot>>,
}

impl Pool {
    pub fn new(dialer: Dialer) -> Pool {
        Pool {
            dialer,
            slots: Mutex::new(BTreeMap::new()),
        }
    }

    pub fn dialer(&self) -> &Dialer {
        &self.dialer
    }

    /// The open connection to `address`, or a new one. Callers that arrive while it is being opened wait for the same
    /// attempt.
    pub async fn get(&self, address: &HostPort) -> Result<Connection, ConnectError> {
        let slot = self.slot(address);
        let mut place = slot.lock().await;
        if let Some(connection) = place.as_ref()
            && !connection.is_closed()
        {
            return Ok(connection.clone());
        }
        *place = None;
        let connection = self.dialer.dial(address).await?;
        *place = Some(connection.clone());
        Ok(connection)
    }

    /// Whether there is an open connection to `address`.
    pub fn is_connected(&self, address: &HostPort) -> bool {
        let slots = self.slots.lock();
        let place = slots.get(address).and_then(|slot| slot.try_lock().ok());
        place.is_some_and(|place| place.as_ref().is_some_and(|connection| !connection.is_closed()))
    }

    /// Drops the connections to addresses that are no longer wanted.
    pub fn retain(&self, wanted: impl Fn(&HostPort) -> bool) {
        self.slots.lock().retain(|address, _| wanted(address));
    }

    fn slot(&self, address: &HostPort) -> Slot {
        let mut slots = self.slots.lock();
        Arc::clone(slots.entry(address.clone()).or_default())
    }
}
