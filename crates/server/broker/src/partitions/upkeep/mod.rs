//! Background work: checkpoints, retention, compaction, removal of files, and detection of stalled workers and
//! failed disks.

pub(crate) mod compaction;
pub(crate) mod disk_health;
pub(crate) mod housekeeping;
pub(crate) mod isr_log;
pub(crate) mod moves;
pub(crate) mod removal;
pub(crate) mod retention;
mod set_aside;
pub(crate) mod stalls;
