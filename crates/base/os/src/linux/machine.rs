//! The machine's memory, limits and current boot.

use memmap2::{Advice, MmapMut};
use rustix::process::{Resource, getrlimit};

pub fn memory_bytes() -> usize {
    let system = rustix::system::sysinfo();
    (system.totalram as usize).saturating_mul(system.mem_unit as usize)
}

/// The highest limit on open files that this process may set; `None` means unlimited.
pub fn open_files_max() -> Option<u64> {
    getrlimit(Resource::Nofile).maximum
}

/// Changes with every boot, and is empty if the system does not report it.
pub fn boot_id() -> String {
    let text = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    text.trim().to_owned()
}

pub fn prefer_huge_pages(memory: &MmapMut) {
    // Small pages work too.
    let _ = memory.advise(Advice::HugePage);
}
