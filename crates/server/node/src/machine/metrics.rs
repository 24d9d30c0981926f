//! The machine's limits and the node's budgets as metrics.

use klamm_broker::metrics::{Definition, Family, Value};

use super::Budgets;

klamm_broker::definitions! {
    "klamm_node_";
    /// The memory limit from which the node derived its budgets.
    MEMORY_LIMIT = "memory_limit_bytes": Gauge, "bytes", [];
    /// The resident memory of the process.
    RESIDENT = "resident_memory_bytes": Gauge, "bytes", [];
    /// The open file limit of the process.
    FILE_LIMIT = "file_limit": Gauge, "files", [];
    /// The cores that the process may use, within its CPU quota.
    CORES = "cores": Gauge, "cores", [];
    /// The memory that each part of the node may use.
    MEMORY_BUDGETS = "memory_budget_bytes": Gauge, "bytes", ["budget"];
    /// The file descriptors that each part of the node may use.
    FILE_BUDGETS = "file_budget": Gauge, "files", ["budget"];
    /// The size of each thread pool. Every data directory has its own pools, apart from the data threads.
    THREADS = "threads": Gauge, "threads", ["pool"];
    /// Log files that were closed while still in use, to stay within the open file limit.
    EVICTED_FILES = "log_files_evicted": Counter, "files", [];
}

pub(crate) fn families(budgets: &Budgets) -> Vec<Family> {
    let gauge = |definition, value: usize| Family::single(definition, Value::Gauge(value as f64));
    let mut families = vec![
        gauge(&MEMORY_LIMIT, budgets.machine.memory_bytes),
        gauge(&FILE_LIMIT, budgets.machine.open_files),
        gauge(&CORES, budgets.machine.cores),
        labelled(&MEMORY_BUDGETS, &budgets.memory()),
        labelled(&FILE_BUDGETS, &budgets.files()),
        labelled(&THREADS, &budgets.threads()),
        Family::single(&EVICTED_FILES, Value::Count(klamm_log::PooledDisk::evictions())),
    ];
    families.extend(resident_bytes().map(|bytes| gauge(&RESIDENT, bytes)));
    families
}

fn labelled(definition: &'static Definition, values: &[(&str, usize)]) -> Family {
    let mut family = Family::new(definition);
    for &(label, value) in values {
        family.push(vec![label.to_owned()], Value::Gauge(value as f64));
    }
    family
}

fn resident_bytes() -> Option<usize> {
    Some(klamm_os::process::status(std::process::id())?.resident_bytes as usize)
}
