//! Messages to followers and leaders.

pub(crate) mod credit;
pub(crate) mod push;
pub(crate) mod subscriptions;
pub(crate) mod throttle;
