//! Disk faults as values, and the decision which of them hits an operation.

use std::ops::Range;
use std::time::{Duration, Instant};

/// An operation that a disk fault can hit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Writing, allocating space, or making a file longer.
    Write,
    /// Making a file shorter.
    Cut,
    /// fsync and fdatasync, of files and folders.
    Sync,
    /// Creating a name: create, mkdir, link, symlink.
    Create,
}

/// What happens to the operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Blow {
    /// EIO, and nothing is done. After a failed sync, the data that it covered never reach the disk.
    Fail,
    /// ENOSPC, and nothing is done.
    Full,
    /// It is done only after this time, or when the disk heals. A process that waits for it can't even be killed.
    Stall(Option<Duration>),
}

/// A disk fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trouble {
    pub on: &'static [Operation],
    pub blow: Blow,
    /// The files or folders it hits, by their path below the mount; `*` matches any text.
    pub paths: String,
    /// How often it strikes; `None` means until the disk heals.
    pub times: Option<u64>,
}

impl Trouble {
    fn new(on: &'static [Operation], blow: Blow) -> Trouble {
        Trouble {
            on,
            blow,
            paths: "*".to_owned(),
            times: None,
        }
    }

    pub fn fail_writes() -> Trouble {
        Trouble::new(&[Operation::Write, Operation::Cut], Blow::Fail)
    }

    pub fn fail_syncs() -> Trouble {
        Trouble::new(&[Operation::Sync], Blow::Fail)
    }

    pub fn fail_everything() -> Trouble {
        let all = &[Operation::Write, Operation::Cut, Operation::Sync, Operation::Create];
        Trouble::new(all, Blow::Fail)
    }

    /// No space for anything new. Deleting and renaming work, but free no space.
    pub fn full() -> Trouble {
        Trouble::new(&[Operation::Write, Operation::Create], Blow::Full)
    }

    /// Stalls writes and syncs for this long, or until the disk heals.
    pub fn stall(time: Option<Duration>) -> Trouble {
        Trouble::new(&[Operation::Write, Operation::Cut, Operation::Sync], Blow::Stall(time))
    }

    /// Stalls syncs for this long, or until the disk heals.
    pub fn stall_syncs(time: Option<Duration>) -> Trouble {
        Trouble::new(&[Operation::Sync], Blow::Stall(time))
    }

    /// Limits it to these paths.
    pub fn only(self, paths: &str) -> Trouble {
        Trouble {
            paths: paths.to_owned(),
            ..self
        }
    }

    pub fn times(self, times: u64) -> Trouble {
        Trouble {
            times: Some(times),
            ..self
        }
    }
}

/// Operations and faults so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Includes truncations.
    pub writes: u64,
    pub syncs: u64,
    pub creates: u64,
    pub failed_writes: u64,
    pub failed_syncs: u64,
    pub failed_creates: u64,
    /// Failed with ENOSPC.
    pub full: u64,
    pub stalled: u64,
}

/// The decision for one operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Pass,
    Fail,
    Full,
    /// Until this time, or until [`Troubles::holds`] returns false.
    Stall {
        trouble: u64,
        until: Option<Instant>,
    },
}

/// All current faults. The first one that matches an operation hits it.
#[derive(Debug, Default)]
pub struct Troubles {
    all: Vec<(u64, Trouble)>,
    last: u64,
    /// Byte ranges that can't be read, by file pattern as in [`Trouble::paths`].
    spoilt: Vec<(String, Range<u64>)>,
    pub counters: Counters,
}

impl Troubles {
    pub fn set(&mut self, trouble: Trouble) {
        self.last += 1;
        self.all.push((self.last, trouble));
    }

    pub fn heal(&mut self) {
        self.all.clear();
        self.spoilt.clear();
    }

    /// Makes these bytes unreadable.
    pub fn spoil(&mut self, paths: &str, bytes: Range<u64>) {
        self.spoilt.push((paths.to_owned(), bytes));
    }

    /// Whether these bytes of a file can be read. `path` is called only if some bytes can't.
    pub fn can_read(&self, bytes: &Range<u64>, path: impl FnOnce() -> String) -> bool {
        if self.spoilt.is_empty() {
            return true;
        }
        let path = path();
        let touches = |(paths, spoilt): &(String, Range<u64>)| {
            spoilt.start < bytes.end && bytes.start < spoilt.end && matches(paths, &path)
        };
        !self.spoilt.iter().any(touches)
    }

    /// Whether a fault is still active.
    pub fn holds(&self, trouble: u64) -> bool {
        self.all.iter().any(|(number, _)| *number == trouble)
    }

    /// Whether the whole disk is full.
    pub fn is_full(&self) -> bool {
        let is_full = |(_, trouble): &(u64, Trouble)| trouble.blow == Blow::Full && trouble.paths == "*";
        self.all.iter().any(is_full)
    }

    /// Decides about one operation. `path` is called only if there is a fault.
    pub fn judge(&mut self, now: Instant, operation: Operation, path: impl FnOnce() -> String) -> Verdict {
        let counters = &mut self.counters;
        let (count, failed) = match operation {
            Operation::Write | Operation::Cut => (&mut counters.writes, &mut counters.failed_writes),
            Operation::Sync => (&mut counters.syncs, &mut counters.failed_syncs),
            Operation::Create => (&mut counters.creates, &mut counters.failed_creates),
        };
        *count += 1;
        if !self.all.iter().any(|(_, trouble)| trouble.on.contains(&operation)) {
            return Verdict::Pass;
        }
        let path = path();
        let strikes = |(_, trouble): &&mut (u64, Trouble)| {
            trouble.on.contains(&operation) && trouble.times != Some(0) && matches(&trouble.paths, &path)
        };
        let Some((number, trouble)) = self.all.iter_mut().find(strikes) else {
            return Verdict::Pass;
        };
        if let Some(times) = &mut trouble.times {
            *times -= 1;
        }
        match trouble.blow {
            Blow::Fail => {
                *failed += 1;
                Verdict::Fail
            }
            Blow::Full => {
                counters.full += 1;
                Verdict::Full
            }
            Blow::Stall(time) => {
                counters.stalled += 1;
                Verdict::Stall {
                    trouble: *number,
                    until: time.map(|time| now + time),
                }
            }
        }
    }
}

/// Whether a text matches a pattern in which `*` stands for any text.
fn matches(pattern: &str, text: &str) -> bool {
    let Some((start, rest)) = pattern.split_once('*') else {
        return pattern == text;
    };
    let Some(text) = text.strip_prefix(start) else {
        return false;
    };
    let mut ends = text.char_indices().map(|(end, _)| end).chain([text.len()]);
    ends.any(|end| matches(rest, &text[end..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn path(path: &str) -> impl FnOnce() -> String {
        move || path.to_owned()
    }

    #[test]
    fn patterns() {
        for (pattern, text, fits) in [
            ("*", "", true),
            ("*", "a/b", true),
            ("*.log", "t-0/00.log", true),
            ("*.log", "t-0/00.log.old", false),
            ("t-*/*.log", "t-0/00.log", true),
            ("t-*/*.log", "u-0/00.log", false),
            ("*a*b*", "xaxbx", true),
            ("*a*b*", "xbxax", false),
            ("meta", "meta", true),
            ("meta", "meta/db", false),
            ("*ö*", "xöx", true),
        ] {
            assert_eq!(matches(pattern, text), fits, "{pattern} {text}");
        }
    }

    #[test]
    fn a_trouble_strikes_its_operations_on_its_paths_so_often() {
        let now = Instant::now();
        let mut troubles = Troubles::default();
        troubles.set(Trouble::fail_syncs().only("*.log").times(2));
        let mut judge = |operation, name: &str| troubles.judge(now, operation, path(name));
        assert_eq!(judge(Operation::Write, "a.log"), Verdict::Pass);
        assert_eq!(judge(Operation::Sync, "a.index"), Verdict::Pass);
        assert_eq!(judge(Operation::Sync, "a.log"), Verdict::Fail);
        assert_eq!(judge(Operation::Sync, "b.log"), Verdict::Fail);
        assert_eq!(judge(Operation::Sync, "a.log"), Verdict::Pass);
        let counters = Counters {
            writes: 1,
            syncs: 4,
            failed_syncs: 2,
            ..Counters::default()
        };
        assert_eq!(troubles.counters, counters);
    }

    #[test]
    fn a_stall_holds_until_its_time_or_until_the_disk_heals() {
        let now = Instant::now();
        let mut troubles = Troubles::default();
        troubles.set(Trouble::stall(Some(Duration::from_secs(10))));
        let verdict = troubles.judge(now, Operation::Write, path("a"));
        let until = Some(now + Duration::from_secs(10));
        assert_eq!(verdict, Verdict::Stall { trouble: 1, until });
        assert!(troubles.holds(1));
        troubles.heal();
        assert!(!troubles.holds(1));
        assert_eq!(troubles.judge(now, Operation::Write, path("a")), Verdict::Pass);
    }

    #[test]
    fn spoilt_bytes_are_not_read_until_the_disk_heals() {
        let mut troubles = Troubles::default();
        troubles.spoil("*/db", 4096..8192);
        for (bytes, name, readable) in [
            (0..4096, "raft/db", true),
            (0..4097, "raft/db", false),
            (8191..9000, "raft/db", false),
            (8192..9000, "raft/db", true),
            (4096..8192, "raft/conf", true),
        ] {
            assert_eq!(troubles.can_read(&bytes, path(name)), readable, "{bytes:?} of {name}");
        }
        troubles.heal();
        assert!(troubles.can_read(&(4096..8192), path("raft/db")));
    }

    #[test]
    fn a_full_disk_still_syncs() {
        let mut troubles = Troubles::default();
        troubles.set(Trouble::full());
        assert!(troubles.is_full());
        let mut judge = |operation| troubles.judge(Instant::now(), operation, path("a"));
        assert_eq!(judge(Operation::Create), Verdict::Full);
        assert_eq!(judge(Operation::Write), Verdict::Full);
        assert_eq!(judge(Operation::Cut), Verdict::Pass);
        assert_eq!(judge(Operation::Sync), Verdict::Pass);
        assert_eq!(troubles.counters.full, 2);
    }
}
