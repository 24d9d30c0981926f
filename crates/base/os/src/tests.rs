//! The behaviour that both sets of modules must have.

use std::process::Command;
use std::time::Instant;

use rustix::process::{Pid, Signal, kill_process};

use super::*;

#[track_caller]
fn until(condition: impl Fn() -> bool) {
    let began = Instant::now();
    while !condition() {
        assert!(began.elapsed() < Duration::from_secs(30));
        std::thread::yield_now();
    }
}

#[test]
fn an_orphan_is_supervised_until_it_ends() {
    let shell = process::supervise(Command::new("sh").args(["-c", "sleep 60 &"])).unwrap();
    until(|| process::status(shell).is_none());
    let [orphan] = process::supervised(shell)[..] else {
        panic!("found {:?}", process::supervised(shell));
    };
    let signal = |signal| kill_process(Pid::from_raw(orphan.cast_signed()).unwrap(), signal).unwrap();
    assert!(!process::status(orphan).unwrap().is_paused);
    signal(Signal::STOP);
    until(|| process::status(orphan).unwrap().is_paused);
    signal(Signal::KILL);
    until(|| process::supervised(shell).is_empty());
}

#[test]
fn this_process_and_its_machine_are_described() {
    let own = process::status(std::process::id()).unwrap();
    assert_eq!(own.parent, std::os::unix::process::parent_id());
    assert!((1..machine::memory_bytes() as u64).contains(&own.resident_bytes));
    assert!(!machine::boot_id().is_empty());
    let program = std::env::current_exe().unwrap().canonicalize().unwrap();
    assert_eq!(file::path_of(&std::fs::File::open(&program).unwrap()).unwrap(), program);
    let found = process::invocations_of(&program);
    let own = found.iter().find(|one| one.process == std::process::id()).unwrap();
    assert_eq!(own.command_line, std::env::args_os().collect::<Vec<_>>());
}
