//! One data directory across starts, stops and crashes.

use std::os::unix::fs::{PermissionsExt, chown};
use std::os::unix::process::CommandExt;
use std::process::Command;

use super::*;

const FOLDER: &str = "KLAMM_MOUNT_POINT";
const NOBODY: u32 = 65534;

fn open(path: &Path, node: i32, boot: &str) -> Result<DataDirectory, DirectoryError> {
    DataDirectory::open(path, NodeId(node), DirectoryId::from_u128(7), boot)
}

#[test]
fn a_directory_remembers_whose_it_is() {
    let dir = tempfile::tempdir().unwrap();
    let mut first = open(dir.path(), 1, "a").unwrap();
    assert_eq!(
        (first.cluster, first.stored_epoch, first.last_run),
        (None, BrokerEpoch::NONE, LastRun::Clean)
    );
    assert!(matches!(open(dir.path(), 1, "a"), Err(DirectoryError::InUse { .. })));
    first.join(ClusterId::from_u128(9)).unwrap();
    first.store_epoch(BrokerEpoch(12)).unwrap();
    drop(first);
    let mut second = DataDirectory::open(dir.path(), NodeId(1), DirectoryId::from_u128(8), "a").unwrap();
    assert_eq!(second.id, DirectoryId::from_u128(7));
    assert_eq!(
        (second.cluster, second.stored_epoch),
        (Some(ClusterId::from_u128(9)), BrokerEpoch(12))
    );
    assert!(matches!(
        second.join(ClusterId::from_u128(10)),
        Err(DirectoryError::OtherCluster { .. })
    ));
    drop(second);
    assert!(matches!(
        open(dir.path(), 2, "a"),
        Err(DirectoryError::OtherNode { .. })
    ));
}

#[test]
fn how_the_last_run_ended() {
    let dir = tempfile::tempdir().unwrap();
    open(dir.path(), 1, "a").unwrap().mark_running("a").unwrap();
    assert_eq!(open(dir.path(), 1, "a").unwrap().last_run, LastRun::DiedSameBoot);
    assert_eq!(open(dir.path(), 1, "b").unwrap().last_run, LastRun::DiedOtherBoot);
    assert_eq!(open(dir.path(), 1, "").unwrap().last_run, LastRun::DiedOtherBoot);
    open(dir.path(), 1, "a").unwrap().mark_clean().unwrap();
    let clean = open(dir.path(), 1, "b").unwrap();
    assert_eq!(clean.last_run, LastRun::Clean);
    clean.mark_running("b").unwrap();
    drop(clean);
    assert_eq!(open(dir.path(), 1, "b").unwrap().last_run, LastRun::DiedSameBoot);
}

#[test]
fn a_lost_machine_is_reported_even_after_another_death() {
    let dir = tempfile::tempdir().unwrap();
    open(dir.path(), 1, "a").unwrap().mark_running("a").unwrap();
    open(dir.path(), 1, "b").unwrap().mark_running("b").unwrap();
    let again = open(dir.path(), 1, "b").unwrap();
    assert_eq!(again.last_run, LastRun::DiedOtherBoot);
    again.mark_running("b").unwrap();
    again.mark_clean().unwrap();
    drop(again);
    let mut last = open(dir.path(), 1, "b").unwrap();
    assert_eq!(last.last_run, LastRun::DiedOtherBoot);
    last.mark_running("b").unwrap();
    last.store_epoch(BrokerEpoch(3)).unwrap();
    drop(last);
    assert_eq!(open(dir.path(), 1, "b").unwrap().last_run, LastRun::DiedSameBoot);
}

#[test]
fn partitions_without_papers_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir(dir.path().join("t-0")).unwrap();
    fs::write(dir.path().join("t-0/partition.metadata"), "").unwrap();
    assert!(matches!(
        open(dir.path(), 1, "a"),
        Err(DirectoryError::NoIdentity { .. })
    ));
    fs::write(dir.path().join(IDENTITY), "{").unwrap();
    assert!(matches!(
        open(dir.path(), 1, "a"),
        Err(DirectoryError::NoIdentity { .. })
    ));
}

/// Run by the next test only: opens a data directory that is a mount point, as a user who may not read
/// `lost+found`.
#[test]
fn the_user_of_a_mount_point() {
    let Some(path) = std::env::var_os(FOLDER).map(PathBuf::from) else {
        return;
    };
    fs::read_dir(path.join("lost+found")).expect_err("this user may not look into it");
    drop(open(&path, 1, "a").unwrap());
    fs::remove_file(path.join(IDENTITY)).unwrap();
    // A directory with a partition's name that cannot be read may be a partition with wrong permissions.
    fs::rename(path.join("lost+found"), path.join("orders-0")).unwrap();
    assert!(matches!(open(&path, 1, "a"), Err(DirectoryError::Io { .. })));
}

#[test]
fn a_mount_point_is_a_data_directory() {
    let dir = tempfile::tempdir().unwrap();
    let closed = dir.path().join("lost+found");
    fs::create_dir(&closed).unwrap();
    fs::set_permissions(&closed, fs::Permissions::from_mode(0o000)).unwrap();
    // Another user can run this program by this name, too.
    let mut user = Command::new("/proc/self/exe");
    let name = "lifecycle::directory::tests::the_user_of_a_mount_point";
    user.args(["--exact", name]).env(FOLDER, dir.path());
    if rustix::process::geteuid().is_root() {
        chown(dir.path(), Some(NOBODY), Some(NOBODY)).unwrap();
        user.uid(NOBODY).gid(NOBODY);
    }
    let output = user.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
}
