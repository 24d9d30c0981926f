//! Inspects and supervises processes, without a subreaper or a parent-death signal.

use std::ffi::OsString;
use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use rustix::process::{Signal, getpgid, getpid, getppid, kill_process};
use sysinfo::ProcessStatus::{Stop, Zombie};
use sysinfo::UpdateKind::Always;
use sysinfo::{Pid, Process, ProcessRefreshKind, ProcessesToUpdate, System};

use crate::{Invocation, ProcessStatus};

const PARENT_INTERVAL: Duration = Duration::from_millis(50);
/// A supervised program's daemons leave its process group, but inherit this variable.
const SUPERVISOR: &str = "SUPERVISED_BY_KLAMM";

pub fn status(process: u32) -> Option<ProcessStatus> {
    let details = ProcessRefreshKind::nothing().with_cpu().with_memory();
    let system = inspect(ProcessesToUpdate::Some(&[Pid::from_u32(process)]), details)?;
    let found = live(&system).find(|found| found.pid().as_u32() == process)?;
    Some(ProcessStatus {
        name: found.name().to_string_lossy().into_owned(),
        parent: found.parent().map_or(0, Pid::as_u32),
        is_paused: found.status() == Stop,
        start_time: found.start_time(),
        cpu_time: Duration::from_millis(found.accumulated_cpu_time()),
        resident_bytes: found.memory(),
    })
}

pub fn invocations_of(program: &Path) -> Vec<Invocation> {
    let details = ProcessRefreshKind::nothing()
        .with_exe(Always)
        .with_cmd(Always)
        .with_cwd(Always);
    let Some(system) = inspect(ProcessesToUpdate::All, details) else {
        return Vec::new();
    };
    // macOS reports the path as it was given, which may be relative or a symbolic link.
    let invocation = |process: &Process| {
        let binary = process.cwd()?.join(process.exe()?).canonicalize().ok()?;
        (binary == program.canonicalize().ok()?).then_some(Invocation {
            process: process.pid().as_u32(),
            working_directory: process.cwd()?.to_owned(),
            command_line: process.cmd().to_vec(),
        })
    };
    live(&system).filter_map(invocation).collect()
}

/// A paused process cannot poll, but the system sends it SIGHUP and SIGCONT when its process group is orphaned.
pub fn end_with_parent() -> io::Result<()> {
    let parent = getppid();
    let watch = move || {
        while getppid() == parent {
            std::thread::sleep(PARENT_INTERVAL);
        }
        kill_process(getpid(), Signal::KILL)
    };
    std::thread::Builder::new()
        .name("klamm-parent".to_owned())
        .spawn(watch)
        .map(drop)
}

/// POSIX has only one niceness for the whole process.
pub fn set_thread_niceness(_: i32) {}

pub fn supervise(program: &mut Command) -> io::Result<u32> {
    program.env(SUPERVISOR, std::process::id().to_string());
    Ok(program.process_group(0).spawn()?.id())
}

/// Misses a daemon that has cleared its environment.
pub fn supervised(program: u32) -> Vec<u32> {
    let details = ProcessRefreshKind::nothing().with_environ(Always);
    let Some(system) = inspect(ProcessesToUpdate::All, details) else {
        return Vec::new();
    };
    let mark = OsString::from(format!("{SUPERVISOR}={}", std::process::id()));
    let raw = |process: u32| rustix::process::Pid::from_raw(process.cast_signed());
    let belongs = |process: &Process| {
        // Kernel threads have neither a session nor a process group.
        let has_group = process.session_id().is_some_and(|session| session.as_u32() > 0);
        process.environ().contains(&mark) || has_group && getpgid(raw(process.pid().as_u32())).ok() == raw(program)
    };
    crate::descendants(live(&system).map(|process| {
        let parent = process.parent().and_then(|parent| system.process(parent));
        let parent = if belongs(process) && !parent.is_some_and(belongs) {
            std::process::id()
        } else {
            parent.map_or(0, |parent| parent.pid().as_u32())
        };
        (process.pid().as_u32(), parent)
    }))
}

fn inspect(processes: ProcessesToUpdate<'_>, details: ProcessRefreshKind) -> Option<System> {
    let mut system = System::new().ok()?;
    system.refresh_processes_specifics(processes, true, details.without_tasks());
    Some(system)
}

fn live(system: &System) -> impl Iterator<Item = &Process> {
    system.processes().values().filter(|process| process.status() != Zombie)
}
