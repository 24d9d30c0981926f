//! Checks that the sessions, their index and the image agree.

use klamm_types::NodeId;

use super::Sessions;
use crate::image::{Image, Violation};

impl Sessions {
    pub fn validate(&self, image: &Image) -> Result<(), Violation> {
        let violation = |broker: NodeId, what| {
            Err(Violation {
                place: format!("session of broker {broker}"),
                what,
            })
        };
        for (&session, broker) in &self.by_session {
            if self.brokers.get(broker).and_then(|standing| standing.session) != Some(session) {
                return violation(*broker, "a session belongs to the broker that has it");
            }
        }
        for (&id, standing) in &self.brokers {
            if image.broker(id).map(|state| state.epoch) != Some(standing.epoch) {
                return violation(id, "the state belongs to the current registration");
            }
            if standing
                .session
                .is_some_and(|session| !self.by_session.contains_key(&session))
            {
                return violation(id, "an open session is in the index");
            }
        }
        Ok(())
    }
}
