//! What becomes of the files that compaction replaces.

use super::*;
use crate::RealDisk;

#[test]
fn replaced_files_stay_until_they_are_removed_in_pieces() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("topic-0");
    let open = || {
        Log::open(
            Arc::new(RealDisk),
            &dir,
            compacted_config(rules()),
            RecoveryHint::default(),
        )
        .unwrap()
    };
    let kept = || {
        let names = std::fs::read_dir(&dir).unwrap().map(|entry| entry.unwrap().file_name());
        names
            .filter(|name| name.to_string_lossy().ends_with(".log.replaced.deleted"))
            .count()
    };
    let mut log = open().0;
    for value in ["oldest", "old", "new", "newer"] {
        append(&mut log, &[("key", Some(value))]);
        fill(&mut log);
    }
    let outcome = compact_at(&mut log, 1000);
    assert!(outcome.segments > 0 && kept() == outcome.segments, "{outcome:?}");
    let expected = records(&log);
    let mut pieces = 0;
    log.take_replaced()
        .unwrap()
        .run_in_pieces(100, &mut || pieces += 1)
        .unwrap();
    assert!(pieces > 0 && kept() == 0 && log.take_replaced().is_none());
    assert_eq!(records(&log), expected);

    append(&mut log, &[("key", Some("newest"))]);
    fill(&mut log);
    compact_at(&mut log, 1000);
    assert!(kept() > 0);
    let expected = records(&log);
    drop(log);
    assert_eq!(
        (records(&open().0), kept()),
        (expected, 0),
        "the next start removes them"
    );
}
