//! Tests how the `why` commands parse their subjects and print histories.

use klamm_node::why::{Leadership, Why};

use super::*;

#[test]
fn a_subject_is_a_topic_or_a_partition() {
    let subject = |topic: &str, partition| {
        let topic = topic.to_owned();
        Ok(TopicOrPartition { topic, partition })
    };
    assert_eq!("orders".parse(), subject("orders", None));
    assert_eq!("orders/12".parse(), subject("orders", Some(12)));
    for wrong in ["", "/1", "orders/", "orders/-1", "orders/x", "a b", "a/1/2"] {
        assert!(wrong.parse::<TopicOrPartition>().is_err(), "{wrong}");
    }
}

#[test]
fn what_is_the_same_of_many_partitions_is_told_once() {
    let entry = |at_ms, partition, text: &str| {
        let leadership = || Leadership {
            leader: None,
            leader_epoch: 0,
            isr: Vec::new(),
            elr: Vec::new(),
            last_known_elr: Vec::new(),
        };
        let why = Why {
            cause: "process_ended".into(),
            evidence: String::new(),
            broker: None,
            last_contact_ms: None,
        };
        let happened = Happened::PartitionChanged {
            topic: "t".into(),
            partition,
            why,
            before: leadership(),
            after: leadership(),
            possible_loss: false,
            without_leader_ms: None,
        };
        let text = text.into();
        Entry { at_ms, text, happened }
    };
    let mut entries = vec![entry(1, 0, "a"), entry(1, 1, "b"), entry(1, 2, "a")];
    entries.extend((0..10).map(|partition| entry(2, partition, "a")));
    let time = |ms| Timestamp(ms).utc();
    assert_eq!(
        lines_of_partitions("t", &entries),
        format!(
            "{}  t-0,2  a\n{0}  t-1  b\n{}  t-0,1,2,3,4,5,6,7,… (10 partitions)  a\n",
            time(1),
            time(2)
        )
    );
}

#[test]
fn hosts_are_asked_where_nodes_answer() {
    assert_eq!(at_default_port("a.example:9092"), "a.example:7080");
    assert_eq!(at_default_port("[::1]:9092"), "[::1]:7080");
    assert_eq!(at_http_port("::1"), "[::1]:7080");
    assert!(same_address("127.0.0.1:9092", "localhost:9092"));
    assert!(!same_address("127.0.0.1:9092", "localhost:9093"));
}
