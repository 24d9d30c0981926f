//! The machine's memory, limits and current boot.

use memmap2::MmapMut;
use rustix::process::{Resource, getrlimit};
use sysinfo::{MemoryRefreshKind, RefreshKind, System};

/// macOS reports an unlimited hard limit, but may refuse a soft limit above this value.
const OPEN_MAX: u64 = 10_240;
const ASSUMED_MEMORY_BYTES: usize = 4 << 30;

pub fn memory_bytes() -> usize {
    let memory = RefreshKind::nothing().with_memory(MemoryRefreshKind::nothing().with_ram());
    System::new_with_specifics(memory).map_or(ASSUMED_MEMORY_BYTES, |system| system.total_memory() as usize)
}

pub fn open_files_max() -> Option<u64> {
    Some(getrlimit(Resource::Nofile).maximum.unwrap_or(OPEN_MAX).min(OPEN_MAX))
}

/// The boot time also changes when the clock is set. A killed node then recovers as after a power loss, which is safe.
pub fn boot_id() -> String {
    System::boot_time().map(|time| time.to_string()).unwrap_or_default()
}

pub fn prefer_huge_pages(_: &MmapMut) {}
