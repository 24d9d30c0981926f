//! Limits a node's memory and open files. The memory cgroups are children of this program's own cgroup, so its limits still
//! apply.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};

const CGROUPS: &str = "/sys/fs/cgroup";
/// With cgroup v2, a cgroup whose children have limits cannot hold processes, so this program moves to this child.
const OWN_LEAF: &str = "klamm-faults";

/// The words to put before a command line to limit its open files.
pub fn files_prefix(count: u32) -> Vec<OsString> {
    after_command(r#"ulimit -n "$0""#, count.to_string().into())
}

/// The cgroup of one node. Dropping it removes the cgroup, so the node must have ended.
pub struct MemoryLimit {
    cgroup: PathBuf,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Version {
    One,
    Two,
}

impl MemoryLimit {
    pub fn new(mib: u32) -> anyhow::Result<MemoryLimit> {
        MemoryLimit::create(u64::from(mib) << 20).context(
            "the memory limit cannot be enforced: cgroup v1 needs root, and cgroup v2 needs a delegated cgroup \
             (systemd-run --scope -p Delegate=yes klamm-faults …)",
        )
    }

    fn create(bytes: u64) -> anyhow::Result<MemoryLimit> {
        let listed = fs::read_to_string("/proc/self/cgroup").context("reading /proc/self/cgroup")?;
        let (version, own) = own_cgroup(&listed).context("this process has no memory cgroup")?;
        let (parent, memory, swap) = match version {
            Version::One => (own, "memory.limit_in_bytes", "memory.swappiness"),
            Version::Two => (delegate(own)?, "memory.max", "memory.swap.max"),
        };
        let cgroup = parent.join(format!("klamm-node-{:016x}", rand::random::<u64>()));
        fs::create_dir(&cgroup).with_context(|| format!("creating {}", cgroup.display()))?;
        let limit = MemoryLimit { cgroup };
        set(&limit.cgroup, memory, &bytes.to_string())?;
        if limit.cgroup.join(swap).exists() {
            set(&limit.cgroup, swap, "0")?;
        }
        Ok(limit)
    }

    /// The words to put before the node's command line.
    pub fn prefix(&self) -> Vec<OsString> {
        after_command(r#"echo $$ >"$0""#, self.cgroup.join("cgroup.procs").into())
    }
}

impl Drop for MemoryLimit {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir(&self.cgroup) {
            tracing::warn!(cgroup = %self.cgroup.display(), %error, "a cgroup could not be removed");
        }
    }
}

/// A prefix that first runs a shell command in the node's process, with `argument` as `$0`.
fn after_command(command: &str, argument: OsString) -> Vec<OsString> {
    vec![
        "sh".into(),
        "-c".into(),
        format!(r#"{command} && exec "$@""#).into(),
        argument,
    ]
}

/// Parses `/proc/self/cgroup`. A machine with both versions has the memory controller in version 1.
fn own_cgroup(listed: &str) -> Option<(Version, PathBuf)> {
    let root = Path::new(CGROUPS);
    if let Some((_, path)) = listed.lines().find_map(|line| line.split_once(":memory:/")) {
        return Some((Version::One, root.join("memory").join(path)));
    }
    let path = listed.lines().find_map(|line| line.strip_prefix("0::/"))?;
    Some((Version::Two, root.join(path)))
}

/// Enables memory limits below the version 2 cgroup in which this program started, and returns that cgroup.
fn delegate(mut own: PathBuf) -> anyhow::Result<PathBuf> {
    if own.ends_with(OWN_LEAF) {
        own.pop();
    }
    let enable = || set(&own, "cgroup.subtree_control", "+memory");
    if enable().is_err() {
        let pid = std::process::id().to_string();
        let members = fs::read_to_string(own.join("cgroup.procs")).context("listing the cgroup's processes")?;
        ensure!(members.trim() == pid, "{} also holds other processes", own.display());
        let leaf = own.join(OWN_LEAF);
        fs::create_dir_all(&leaf).with_context(|| format!("creating {}", leaf.display()))?;
        set(&leaf, "cgroup.procs", &pid)?;
        enable()?;
    }
    Ok(own)
}

fn set(cgroup: &Path, name: &str, value: &str) -> anyhow::Result<()> {
    let path = cgroup.join(name);
    ensure!(path.exists(), "{} does not exist", path.display());
    fs::write(&path, value).with_context(|| format!("writing {}", path.display()))
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn the_memory_cgroup_is_found_in_both_versions() {
        let hybrid = own_cgroup("5:cpu:/\n4:memory:/jobs/7\n0::/other\n");
        assert_eq!(hybrid, Some((Version::One, "/sys/fs/cgroup/memory/jobs/7".into())));
        assert_eq!(
            own_cgroup("0::/run.scope\n"),
            Some((Version::Two, "/sys/fs/cgroup/run.scope".into()))
        );
        assert_eq!(own_cgroup("5:cpu:/\n"), None);
    }

    #[test]
    fn the_file_limit_is_a_hard_one() {
        let prefix = files_prefix(99);
        let output = Command::new(&prefix[0])
            .args(&prefix[1..])
            .args(["sh", "-c", "ulimit -Hn"])
            .output();
        assert_eq!(output.unwrap().stdout, b"99\n");
    }
}
