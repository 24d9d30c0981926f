//! Disconnects the clients of a broker whose data threads are blocked, once other brokers have taken over.
//!
//! A client cannot tell such a broker from a slow one, and would wait for its own timeout of 30 to 60 s. The blocked
//! threads own the connections, so a task on another thread ends them.

use std::collections::BTreeMap;
use std::os::fd::RawFd;
use std::sync::Arc;

use klamm_broker::backend::Backend;
use klamm_os::hang_up::ConnectionName;
use parking_lot::Mutex;

/// The connections of all listeners. An entry stays until its descriptor is used again, so the limit on open files
/// bounds the map.
#[derive(Default)]
pub(super) struct Connections(Mutex<BTreeMap<RawFd, ConnectionName>>);

impl Connections {
    pub fn add(&self, name: ConnectionName) {
        self.0.lock().insert(name.descriptor, name);
    }

    /// Runs for as long as the front end serves.
    pub async fn release_stranded(self: Arc<Self>, backend: Arc<dyn Backend>) {
        loop {
            backend.strands_clients().await;
            let names = std::mem::take(&mut *self.0.lock());
            let ended = names.into_values().filter(|name| name.hang_up().is_ok()).count();
            if ended > 0 {
                tracing::info!(ended, "disconnected the clients that wait for the blocked data threads");
            }
        }
    }
}
