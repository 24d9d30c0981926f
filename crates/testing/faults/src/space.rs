//! The disk space of the nodes' folders: whether there is enough for new nodes, and what stays of those that have
//! ended.

use std::fs;
use std::path::Path;

use anyhow::{Context, ensure};
use klamm_faults::Fleet;
use rustix::fs::statvfs;

/// What the nodes of a fault need.
const NEEDED_MIB: u64 = 4 << 10;
/// Each of them holds what one of them misses during a long outage.
const REPLICAS: u64 = 3;
/// Further failed runs leave only logs.
const KEPT_WITH_DATA: usize = 3;

/// What the nodes of a fault need, if one of them misses so much.
pub fn needed_mib(behind_mib: u64) -> u64 {
    NEEDED_MIB + REPLICAS * behind_mib
}

/// Fails if the disk of this folder, which may not exist yet, has too little free space for the nodes.
pub fn ensure_room(folder: &Path, needed_mib: u64) -> anyhow::Result<()> {
    let folder = std::path::absolute(folder).context("finding the nodes' folder")?;
    let existing = folder.ancestors().find(|path| path.exists());
    let disk = statvfs(existing.context("no part of the path exists")?)
        .with_context(|| format!("measuring the free space of {}", folder.display()))?;
    ensure_enough(&folder, (disk.f_bavail * disk.f_frsize) >> 20, needed_mib)
}

fn ensure_enough(folder: &Path, free_mib: u64, needed_mib: u64) -> anyhow::Result<()> {
    ensure!(
        free_mib >= needed_mib,
        "{} has {free_mib} MiB of free disk space, and the nodes need {needed_mib} MiB: Klamm brokers reject \
         producers when less than 1 GiB is free. Free some space, or choose a folder on a larger disk with --in or TMPDIR",
        folder.display()
    );
    Ok(())
}

/// What stays of the folder of nodes that have ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stays {
    Nothing,
    Logs,
    Everything,
}

impl Stays {
    /// `failed_run` is `None` if the fault has passed. Otherwise it is the number of the first run that failed on these
    /// nodes, counted over all faults. A folder that the user has named is left alone.
    pub fn after(failed_run: Option<usize>, is_temporary: bool) -> Stays {
        match failed_run {
            _ if !is_temporary => Stays::Everything,
            None => Stays::Nothing,
            Some(number) if number <= KEPT_WITH_DATA => Stays::Everything,
            Some(_) => Stays::Logs,
        }
    }

    /// Removes the rest of the folder, if it exists.
    pub fn apply(self, folder: &Path) -> anyhow::Result<()> {
        let removed = match self {
            _ if !folder.exists() => Ok(()),
            Stays::Everything => Ok(()),
            Stays::Logs => remove_all_but_logs(folder),
            Stays::Nothing => fs::remove_dir_all(folder),
        };
        removed.with_context(|| format!("removing the data in {}", folder.display()))
    }
}

fn remove_all_but_logs(folder: &Path) -> std::io::Result<()> {
    for node in fs::read_dir(folder)? {
        for entry in fs::read_dir(node?.path())? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                fs::remove_dir_all(entry.path())?;
            } else if entry.file_name() != Fleet::LOG {
                fs::remove_file(entry.path())?;
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_little_space_is_told_with_its_folder_and_figures() {
        let folder = Path::new("/data/kill-leader");
        assert!(ensure_enough(folder, 4096, needed_mib(0)).is_ok());
        let error = ensure_enough(folder, 4095, needed_mib(0)).unwrap_err().to_string();
        for part in ["/data/kill-leader", "4095 MiB", "4096 MiB"] {
            assert!(error.contains(part), "{error}");
        }
        assert!(ensure_enough(folder, 4096, needed_mib(1024)).is_err());
    }

    #[test]
    fn what_passed_goes_and_what_failed_stays() {
        for (failed_run, is_temporary, stays) in [
            (None, true, Stays::Nothing),
            (Some(1), true, Stays::Everything),
            (Some(3), true, Stays::Everything),
            (Some(4), true, Stays::Logs),
            (None, false, Stays::Everything),
            (Some(4), false, Stays::Everything),
        ] {
            assert_eq!(
                Stays::after(failed_run, is_temporary),
                stays,
                "{failed_run:?} {is_temporary}"
            );
        }
    }

    #[test]
    fn the_logs_stay_without_the_data() {
        let folder = tempfile::tempdir().unwrap();
        let run = folder.path().join("kill-leader");
        let node = run.join("node-1");
        fs::create_dir_all(node.join("data/t-0")).unwrap();
        for file in ["data/t-0/0.log", "data.boot-id", "log"] {
            fs::write(node.join(file), "content").unwrap();
        }
        Stays::Everything.apply(&run).unwrap();
        assert!(node.join("data/t-0/0.log").exists());
        Stays::Logs.apply(&run).unwrap();
        let left: Vec<_> = fs::read_dir(&node)
            .unwrap()
            .map(|entry| entry.unwrap().file_name())
            .collect();
        assert_eq!(left, ["log"]);
        Stays::Nothing.apply(&run).unwrap();
        assert!(!run.exists());
        Stays::Nothing.apply(&run).unwrap();
    }
}
