//! Names a producer for schema validation.

use std::sync::Arc;

use klamm_broker::api::Sender;
use klamm_security::Principal;

use crate::context::Client;

impl Client {
    /// Allocates only when the client id changes. Reauthentication cannot change the principal.
    pub(crate) fn sender(&self, client_id: &str) -> Arc<Sender> {
        let mut known = self.sender.lock();
        known.take_if(|sender| sender.client_id != client_id);
        Arc::clone(known.get_or_insert_with(|| {
            let principal = self.principal();
            Arc::new(Sender {
                client_id: client_id.to_owned(),
                address: self.peer.ip().to_canonical(),
                reads_all_schemas: principal != Principal::anonymous() || !self.access().is_limited(),
                principal,
            })
        }))
    }
}
