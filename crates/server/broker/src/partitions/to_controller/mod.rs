//! Requests and hints from partitions to the controller.

pub(crate) mod isr_changes;
pub(crate) mod requests;
pub(crate) mod suspects;

/// What waits to be sent to the controller.
#[derive(Default)]
pub(crate) struct ToController {
    pub requests: requests::PendingRequests,
    /// Only for the log.
    pub isr_changes: isr_changes::IsrChanges,
    pub suspects: suspects::Suspects,
}
