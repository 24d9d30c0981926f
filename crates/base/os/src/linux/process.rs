//! Inspects and supervises processes.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use std::{fs, io};

use rustix::param::{clock_ticks_per_second, page_size};
use rustix::process::{Signal, getpid, getppid, set_child_subreaper, set_parent_process_death_signal};

use crate::{Invocation, ProcessStatus};

/// Positions in `/proc/PID/stat`, counted from the state.
const PARENT: usize = 1;
const USER_TICKS: usize = 11;
const SYSTEM_TICKS: usize = 12;
const THREADS: usize = 17;
const START_TIME: usize = 19;
const RESIDENT_PAGES: usize = 21;

/// `None` if the process has ended, even if nobody has collected its exit status.
pub fn status(process: u32) -> Option<ProcessStatus> {
    parse_status(&fs::read(format!("/proc/{process}/stat")).ok()?)
}

/// The name is in parentheses and may contain any byte.
fn parse_status(stat: &[u8]) -> Option<ProcessStatus> {
    let stat = String::from_utf8_lossy(stat);
    let (name, fields) = stat.split_once('(')?.1.rsplit_once(')')?;
    let fields: Vec<&str> = fields.split_whitespace().collect();
    let number = |position: usize| fields.get(position)?.parse::<u64>().ok();
    if number(THREADS)? <= 1 && fields[0] == "Z" {
        return None;
    }
    let ticks = number(USER_TICKS)? + number(SYSTEM_TICKS)?;
    Some(ProcessStatus {
        name: name.to_owned(),
        parent: number(PARENT)? as u32,
        is_paused: fields[0] == "T",
        start_time: number(START_TIME)?,
        cpu_time: Duration::from_millis(ticks * 1000 / clock_ticks_per_second()),
        resident_bytes: number(RESIDENT_PAGES)? * page_size() as u64,
    })
}

/// The processes that run this executable, as far as this user may inspect them.
pub fn invocations_of(program: &Path) -> Vec<Invocation> {
    let inspect = |process| {
        let binary = fs::read_link(format!("/proc/{process}/exe")).ok()?;
        // The kernel adds the suffix after an upgrade has replaced the file.
        if Path::new(binary.to_str()?.trim_end_matches(" (deleted)")) != program {
            return None;
        }
        let line = fs::read(format!("/proc/{process}/cmdline")).ok()?;
        let words = line.split(|&byte| byte == 0).filter(|word| !word.is_empty());
        Some(Invocation {
            process,
            working_directory: format!("/proc/{process}/cwd").into(),
            command_line: words.map(|word| OsStr::from_bytes(word).to_owned()).collect(),
        })
    };
    all().filter_map(inspect).collect()
}

pub(super) fn all() -> impl Iterator<Item = u32> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

/// Has this process killed when its parent ends. On Linux, the end of the thread that started this process suffices.
pub fn end_with_parent() -> io::Result<()> {
    let parent = getppid();
    set_parent_process_death_signal(Some(Signal::KILL))?;
    if getppid() != parent {
        return Err(io::Error::other("the parent process has exited"));
    }
    Ok(())
}

/// Lowers the priority of the calling thread alone, if the system permits that.
pub fn set_thread_niceness(niceness: i32) {
    let _ = rustix::process::setpriority_process(None, niceness);
}

/// Starts a program in a process group of its own, so that [`supervised`] also finds its daemons. Returns the program's
/// id. The caller MUST have no other children, and MUST collect the exit status of every child.
pub fn supervise(program: &mut Command) -> io::Result<u32> {
    set_child_subreaper(Some(getpid()))?;
    Ok(program.process_group(0).spawn()?.id())
}

/// The live processes of a supervised program, parents first.
pub fn supervised(_program: u32) -> Vec<u32> {
    crate::descendants(all().filter_map(|process| Some((process, status(process)?.parent))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_state_of_a_process_follows_its_name() {
        let is_paused = |start: &[u8]| Some(parse_status(&[start, " 1".repeat(30).as_bytes()].concat())?.is_paused);
        assert_eq!(is_paused(b"12 (klamm) T"), Some(true));
        assert_eq!(is_paused(b"12 (a) T (\xff) R"), Some(false));
        assert_eq!((is_paused(b"12 (klamm) Z"), parse_status(b"12 (a)")), (None, None));
    }
}
