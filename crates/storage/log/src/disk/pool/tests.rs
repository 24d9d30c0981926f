//! Tests of evicted files, on the real file system.

use super::*;

fn create(disk: &PooledDisk, path: &Path, byte: u8) -> Arc<dyn DiskFile> {
    let file = disk.open(path, OpenMode::New).unwrap();
    file.write_at(&[IoSlice::new(&[byte])], 0).unwrap();
    file
}

fn first_byte(file: &Arc<dyn DiskFile>) -> u8 {
    let mut byte = [0];
    assert_eq!(file.read_at(&mut byte, 0).unwrap(), 1);
    byte[0]
}

fn descriptors_below(folder: &Path) -> usize {
    let links = fs::read_dir("/proc/self/fd").unwrap().flatten();
    let paths = links.filter_map(|link| fs::read_link(link.path()).ok());
    paths
        .filter(|path| path.starts_with(folder.canonicalize().unwrap()))
        .count()
}

#[test]
fn many_files_share_a_few_descriptors() {
    let folder = tempfile::tempdir().unwrap();
    let disk = PooledDisk::new(3);
    let files: Vec<_> = (0..20)
        .map(|byte| create(&disk, &folder.path().join(format!("{byte}")), byte))
        .collect();
    for (byte, file) in (0..).zip(&files) {
        file.sync_data().unwrap();
        assert_eq!((first_byte(file), descriptors_below(folder.path())), (byte, 3));
    }
    drop(files);
    let known = disk.0.files.lock();
    assert!(known.open.is_empty() && known.evicted.is_empty());
}

#[test]
fn evicted_files_survive_renames_replacements_and_removals() {
    let folder = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink(folder.path(), folder.path().join("link")).unwrap();
    let path = |name| folder.path().join("link").join(name);
    let disk = PooledDisk::new(1);
    disk.create_dir(&path("old")).unwrap();
    let files = [("old/a", 1), ("old/b", 2), ("old/c", 3), ("old.d", 4)];
    let files = files.map(|(name, byte)| create(&disk, &path(name), byte));
    disk.rename(&path("old"), &path("new")).unwrap();
    disk.rename(&path("new/a"), &path("new/b")).unwrap();
    disk.remove_file(&path("new/c")).unwrap();
    let _successor = create(&disk, &path("new/c"), 5);
    assert_eq!(files.each_ref().map(first_byte), [1, 2, 3, 4]);

    fs::rename(path("new/c"), path("new/b")).unwrap();
    assert!(
        files[0].size().is_err(),
        "a file that another program has put there is not used"
    );
}

#[test]
fn renames_may_race_with_evictions() {
    let folder = tempfile::tempdir().unwrap();
    let disk = PooledDisk::new(2);
    let rename_and_read = |byte: u8| {
        let path = |round: u32| folder.path().join(format!("{byte}-{round}"));
        let file = create(&disk, &path(0), byte);
        for round in 0..500 {
            disk.rename(&path(round), &path(round + 1)).unwrap();
            assert_eq!(first_byte(&file), byte);
        }
    };
    std::thread::scope(|scope| {
        for byte in 0..6 {
            scope.spawn(move || rename_and_read(byte));
        }
    });
}
