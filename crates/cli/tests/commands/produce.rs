//! How `klamm produce` turns lines into records, and where `klamm consume` starts.

use klamm_faults::{Member, Roles};

use crate::support::{fleet, klamm_with};

#[tokio::test]
async fn marks_and_line_endings_are_stored_only_in_raw_mode() {
    let (mut nodes, _folder) = fleet(vec![Member::new(1, Roles::Both)]);
    nodes.start_all().await.unwrap();
    let bootstrap = nodes.bootstrap();
    let run = |input: &str, command: &str| {
        let line = format!("--bootstrap-server {bootstrap} {command}");
        klamm_with(input, &line.split(' ').collect::<Vec<_>>()).good()
    };
    run("", "topic create lines --partitions 1");
    run("\u{feff}a\r\n\r\nb\r", "produce lines");
    run("\u{feff}k\tc\r\n \r\n\t\r\n\r\n", r"produce lines -k \t");
    run(r"k\td", r"produce lines -k \\t");
    run("\u{feff}e\rf\r\n", "produce lines --raw");
    let stored = run("", r"consume lines --from beginning --stop-at-end -f %k=%v\n");
    assert_eq!(stored, "=a\n=\n=b\nk=c\n=\nk=d\n=\u{feff}e\rf\r\n");

    run("", "topic create --topic keys --partitions 1");
    run("a:1\nb:2\na:\n", "produce --topic keys -k : --tombstones");
    assert_eq!(run("", "consume --topic keys --from-beginning --max-messages 1"), "1\n");
    for (from, offsets) in [("-2", "12"), ("2001-01-01", "012"), ("2999-01-01T12:00", "")] {
        assert_eq!(
            run("", &format!("consume keys --from {from} --stop-at-end -f %o")),
            offsets
        );
    }
    assert!(run("", "consume keys --from -1 --max 1 -o json").contains(r#""value":null"#));
}
