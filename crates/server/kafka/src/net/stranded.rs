//! Disconnects the clients of a broker whose data threads or link are blocked, once other brokers have taken over.
//!
//! A client with a request in flight would wait for its own timeout of 30 to 60 s. The data threads own the
//! connections, so a task on another thread ends them.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::os::fd::{AsRawFd, RawFd};
use std::sync::Arc;

use klamm_broker::backend::Backend;
use klamm_os::hang_up::ConnectionName;
use parking_lot::Mutex;

/// The connections of all listeners. An entry stays until its descriptor is used again, so the limit on open files
/// bounds the map.
#[derive(Default)]
pub(super) struct Connections(Mutex<BTreeMap<RawFd, ConnectionName>>);

impl Connections {
    pub fn add(&self, socket: &impl AsRawFd, local: SocketAddr, peer: SocketAddr) {
        let descriptor = socket.as_raw_fd();
        let name = ConnectionName {
            descriptor,
            local,
            peer,
        };
        self.0.lock().insert(descriptor, name);
    }

    /// Runs for as long as the front end serves.
    pub async fn release_stranded(self: Arc<Self>, backend: Arc<dyn Backend>) {
        loop {
            backend.strands_clients().await;
            let names = std::mem::take(&mut *self.0.lock());
            let ended = names.into_values().filter(|name| name.hang_up().is_ok()).count();
            if ended > 0 {
                tracing::info!(ended, "disconnected all clients, so that they move to the new leaders");
            }
        }
    }
}
