//! Requests, decisions on top of each other, and the one proposal in flight.

use klamm_types::NodeId;

use super::harness::Shell;
use crate::image::Image;

#[test]
fn requests_are_bounded_in_number_and_time() {
    let mut shell = Shell::new();
    shell.run("start 1");
    shell.run("hold");
    shell.run("request create first replicas=1");
    for number in 0..10_000 {
        assert!(shell.run(&format!("request create t{number} replicas=1")).is_empty());
    }
    assert_eq!(
        shell.run("request create more replicas=1"),
        ["reply 10003 REQUEST_TIMED_OUT"]
    );
    assert!(shell.run("wait 10000 beating=1").is_empty());
    assert_eq!(shell.run("wait 50 beating=1").len(), 10_000);
}

/// The harness checks the size of every entry.
#[test]
fn decisions_about_50000_partitions_span_entries_and_stay_atomic() {
    let mut shell = Shell::new();
    shell.run("start 2");
    for topic in 0..5 {
        shell.run(&format!("request create t{topic} replicas={}", "1/".repeat(10_000)));
    }
    let moving = |image: &Image| image.partitions().filter(|(_, _, state)| state.is_moving()).count();
    shell.run("hold");
    assert_eq!(shell.run("request move all=2"), ["propose part 0"]);
    shell.commit();
    let image = shell.controller.image();
    assert!(Image::from_snapshot(&image.to_snapshot()).unwrap() == *image);
    assert!(shell.run("lead").contains(&"reply 8 REQUEST_TIMED_OUT".to_owned()));
    shell.run("commit");
    assert_eq!(moving(shell.controller.image()), 0);

    shell.run("request move all=2");
    assert_eq!(moving(shell.controller.image()), 50_000);

    shell.run("open 1");
    assert!(shell.run("goodbye 1").contains(&"propose part 2".to_owned()));
    let image = shell.controller.image();
    assert!(!image.is_alive(NodeId(1)) && image.partitions().all(|(_, _, state)| state.leader.is_none()));
}
