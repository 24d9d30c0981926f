//! Counts what the threads of the brokers do.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::collections::HashMap;
use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};

static ALLOCATIONS: AtomicU64 = AtomicU64::new(0);

thread_local! {
    static IS_COUNTED: Cell<bool> = const { Cell::new(false) };
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

/// The system's allocator, which counts the calls of some threads.
struct Counting;

// SAFETY: every call goes to the system's allocator unchanged.
#[allow(unsafe_code)]
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count();
        unsafe { System.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        count();
        unsafe { System.alloc_zeroed(layout) }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        count();
        unsafe { System.realloc(pointer, layout, size) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        unsafe { System.dealloc(pointer, layout) }
    }
}

fn count() {
    if IS_COUNTED.get() {
        ALLOCATIONS.fetch_add(1, Ordering::Relaxed);
    }
}

/// Counts the allocations of this thread from now on.
pub fn count_this_thread() {
    IS_COUNTED.set(true);
}

/// How many allocations the brokers have made since the start.
pub fn allocations() -> u64 {
    ALLOCATIONS.load(Ordering::Relaxed)
}

/// How often the brokers' threads have waited since the start, by name and number.
pub fn waits() -> HashMap<String, u64> {
    let waits = |thread: String| {
        let status = std::fs::read_to_string(format!("/proc/self/task/{thread}/status")).ok()?;
        let count = status
            .lines()
            .find_map(|line| line.strip_prefix("voluntary_ctxt_switches:"))?;
        let name = std::fs::read_to_string(format!("/proc/self/task/{thread}/comm")).ok()?;
        Some((format!("{} {thread}", name.trim()), count.trim().parse().ok()?))
    };
    other_threads().into_iter().filter_map(waits).collect()
}

/// All threads but this one, which is the client's.
fn other_threads() -> Vec<String> {
    let own = std::fs::read_link("/proc/thread-self").unwrap();
    let own = own.file_name().unwrap().to_owned();
    let threads = std::fs::read_dir("/proc/self/task").unwrap();
    let names = threads.map(|thread| thread.unwrap().file_name());
    let others = names.filter(|name| *name != own);
    others.map(|name| name.into_string().unwrap()).collect()
}

/// Runs `work`, and returns how many system calls the brokers made meanwhile, or why strace can't tell.
pub fn system_calls(work: impl FnOnce()) -> Result<u64, String> {
    let threads = other_threads();
    let mut strace = Command::new("strace");
    strace.args(["-c", "-o", "/dev/stdout"]);
    threads.iter().for_each(|thread| _ = strace.args(["-p", thread]));
    let started = strace.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    let mut strace = started.map_err(|error| format!("starting strace: {error}"))?;
    // It says so for each thread that it has attached to. If it could not write later messages, it would end.
    let mut messages = BufReader::new(strace.stderr.take().unwrap())
        .lines()
        .map_while(Result::ok);
    let said: Vec<String> = messages.by_ref().take(threads.len()).collect();
    let is_attached = said.len() == threads.len() && said.iter().all(|line| line.contains("attached"));
    if is_attached {
        work();
    }
    let pid = rustix::process::Pid::from_child(&strace);
    rustix::process::kill_process(pid, rustix::process::Signal::INT).unwrap();
    let output = strace.wait_with_output().unwrap();
    drop(messages);
    if is_attached {
        Ok(sum(&String::from_utf8_lossy(&output.stdout)))
    } else {
        Err(said.join("; "))
    }
}

/// The calls in strace's table: time, seconds, microseconds a call, calls, perhaps errors, name.
fn sum(table: &str) -> u64 {
    let rows = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    let rows = rows.filter(|row| row.last() != Some(&"total"));
    rows.filter_map(|row| row.get(3)?.parse::<u64>().ok()).sum()
}
