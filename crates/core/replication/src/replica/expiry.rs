//! A replica's part in the expiry of producers, which does not depend on its role.

use std::time::Duration;

use klamm_types::Moment;

use super::Replica;
use crate::producers::Expiring;

impl Replica {
    /// Forgets old refusals, and lends the producers to a sweep. Without metadata, no producer expires.
    pub fn expiring_producers(&mut self, now: Moment) -> Expiring<'_> {
        self.refused.expire(now);
        let expiration = self.view.as_ref().map(|view| view.settings.producer_id_expiration);
        (&mut self.log.producers, expiration.unwrap_or(Duration::MAX))
    }
}
