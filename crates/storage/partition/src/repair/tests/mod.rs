//! Damaged files, and their repair from replicas that roll and compact differently.

mod node;

use klamm_log::disk::sim::Fault;
use klamm_log::disk::{read_small, write_atomically};
use klamm_log::{Disk, OpenMode, SEGMENT_LIST_FILE, SimDisk};
use klamm_record::{Batch, BatchBuilder, BatchOptions, EndTxnMarker, MarkerBatch, ProducerStamp};
use klamm_types::{LeaderEpoch, ProducerEpoch, ProducerId, Sequence};

use self::node::{NOW, Node, Stop, path};
use super::*;

/// Two producers' transactions, which overlap each other and the segments.
const TRANSACTIONS: &str = "a 1 2 1 1- 2 1 2+ 1+ b 2 1 1- 2- 1 1+ 1 c 1+ 2 2- 1 1- d e f";
const FIRST_SEGMENT: &str = "00000000000000000000.log";

/// One batch per word. A letter is a key, with `!` for its tombstone. A digit is a record in that producer's
/// transaction, with `+` or `-` for its marker. The leader changes after every seven batches.
fn batches(script: &str) -> Vec<Batch> {
    let batch = |(offset, word): (i64, &str)| {
        let (base_offset, leader_epoch) = (Offset(offset), LeaderEpoch(offset as i32 / 7));
        let producer = word[..1].parse().map_or(ProducerStamp::NONE, |id| ProducerStamp {
            producer_id: ProducerId(id),
            producer_epoch: ProducerEpoch(0),
            base_sequence: Sequence(offset as i32),
        });
        let result = match &word[1..] {
            "+" => TxnResult::Commit,
            "-" => TxnResult::Abort,
            suffix => {
                let transactional = producer != ProducerStamp::NONE;
                let mut builder = BatchBuilder::new(BatchOptions {
                    base_offset,
                    leader_epoch,
                    producer,
                    transactional,
                    ..BatchOptions::default()
                });
                builder
                    .append(
                        Timestamp(offset),
                        Some(&word.as_bytes()[..1]),
                        suffix.is_empty().then_some(&[7; 20]),
                        &[],
                    )
                    .unwrap();
                return builder.build().unwrap();
            }
        };
        let marker = MarkerBatch {
            marker: EndTxnMarker {
                result,
                coordinator_epoch: 0,
            },
            producer_id: producer.producer_id,
            producer_epoch: producer.producer_epoch,
            timestamp: Timestamp(offset),
            base_offset,
            leader_epoch,
        };
        marker.build().unwrap()
    };
    (0..).zip(script.split(' ')).map(batch).collect()
}

fn outcomes(attempts: Vec<Attempt>) -> Vec<Result<(), Obstacle>> {
    attempts.into_iter().map(|attempt| attempt.outcome).collect()
}

fn harm(disk: &SimDisk, name: &str, how: &str, position: u64) {
    let path = &path(name);
    match how {
        "flip" => drop(disk.flip_bit(path, position, 0)),
        "zero" => drop(disk.zero(path, position, 8)),
        "sector" => drop(disk.make_unreadable(path, position)),
        "shorten" => disk.open(path, OpenMode::Write).unwrap().set_size(position).unwrap(),
        _ => disk.remove_file(path).unwrap(),
    }
}

#[test]
fn any_damaged_file_serves_nothing_wrong_and_is_repaired() {
    let written = batches(TRANSACTIONS);
    let (peer, model) = (Node::new(&written, 700), Node::new(&written, 500));
    let model = model.restart(Stop::Clean, |_| ());
    let (committed, end) = (model.committed().unwrap(), model.log.log_end_offset());
    let mut cases = Vec::new();
    for name in model.files() {
        for position in
            (0..model.disk.file_size(&path(&name)).unwrap()).step_by(if name.ends_with("index") { 7 } else { 37 })
        {
            cases.extend(["flip", "zero", "sector", "shorten"].map(|how| (name.clone(), how, position)));
        }
        cases.push((name, "delete", 0));
    }
    let open_segment = model.log.open_segment_base();
    for (name, how, position) in &cases {
        for stop in [None, Some(Stop::Clean), Some(Stop::Crash)] {
            let case = format!("{how} {name} at {position}, {stop:?}");
            let mut node = Node::start(&SimDisk::from_state(model.disk.state()), end, Stop::Clean);
            harm(&node.disk, name, how, *position);
            if let Some(stop) = stop {
                node = Node::start(&node.disk, end, stop);
            }
            if node.replica.is_damaged() {
                assert!(
                    node.log.log_end_offset() >= open_segment,
                    "only a lost end is copied again: {case}"
                );
                continue;
            }
            if !node.replica.awaits_repair() {
                assert!(node.committed().ok().is_none_or(|found| found == committed), "{case}");
                assert!(node.batches().ok().is_none_or(|found| found == written), "{case}");
            }
            node.scrub();
            let attempts = outcomes(node.repair(&[None, Some(&peer)], None));
            assert!(attempts.iter().all(Result::is_ok), "{case}: {attempts:?}");
            let mut node = node.restart(Stop::Crash, |disk| disk.crash(&mut |_| 0));
            assert!(!node.scrub(), "{case}");
            assert_eq!(node.committed().unwrap(), committed, "{case}");
            assert_eq!(node.batches().unwrap(), written, "{case}");
            assert_eq!(node.log.epochs(), model.log.epochs(), "{case}");
        }
    }
}

#[test]
fn replicas_with_different_damage_repair_each_other_after_a_total_outage() {
    let written = batches(TRANSACTIONS);
    let mut nodes = [3..9, 5..12, 1..5].map(|lost| {
        let node = Node::new(&written, 1 << 20);
        written[lost].iter().for_each(|batch| node.destroy(batch));
        node.restart(Stop::Crash, |_| ())
    });
    assert!(
        nodes
            .iter()
            .all(|node| node.replica.awaits_repair() && !node.replica.is_damaged())
    );
    for _ in 0..3 {
        let [node, second, third] = &mut nodes;
        assert_eq!(outcomes(node.repair(&[Some(second), Some(third)], None)), [Ok(())]);
        nodes.rotate_left(1);
    }
    for node in nodes.map(|node| node.restart(Stop::Crash, |_| ())) {
        assert_eq!(node.batches().unwrap(), written);
        assert_eq!(node.committed().unwrap(), Node::new(&written, 500).committed().unwrap());
    }
}

#[test]
fn a_diverged_replica_supplies_nothing_and_an_absent_one_prevents_giving_up() {
    let written = batches("a b c d e f g h i j k");
    let diverged: Vec<Batch> = written
        .iter()
        .map(|batch| batch.clone().assigned(batch.base_offset(), LeaderEpoch(0)))
        .collect();
    let (mut node, peer) = (Node::new(&written, 300), Node::new(&diverged, 300));
    node.destroy(&written[7]);
    assert!(node.scrub());
    assert_eq!(outcomes(node.repair(&[Some(&peer)], None)), [Err(Obstacle::NoCopy)]);
    let mut node = node.restart(Stop::Clean, |_| ());
    let refused = outcomes(node.repair(&[Some(&peer), None], Some(GiveUp::default())));
    assert_eq!(refused, [Err(Obstacle::Unavailable(Source::Replica(NodeId(3))))]);
}

#[test]
fn giving_up_any_batches_keeps_all_other_offsets_and_outcomes() {
    let written = batches(TRANSACTIONS);
    for lost in (0..written.len() - 3).flat_map(|first| [1, 2, 4].map(|count| first..first + count)) {
        let mut node = Node::new(&written, 700);
        let mut expected = node.committed().unwrap();
        expected.retain(|&offset| !lost.contains(&(offset as usize)));
        written[lost.clone()].iter().for_each(|batch| node.destroy(batch));
        assert!(node.scrub());
        // Damage in a second segment may hide which transaction the first one has ended.
        let assumed = (node.log.damaged_segments().len() > 1).then_some(TxnResult::Abort);
        let orders = [true, false].map(|is_preview| GiveUp { is_preview, assumed });
        let attempts = orders.map(|order| outcomes(node.repair(&[], Some(order)))).concat();
        assert!(attempts.iter().all(Result::is_ok), "{lost:?}: {attempts:?}");
        assert!(!node.scrub(), "{lost:?}");
        assert_eq!(node.committed().unwrap(), expected, "{lost:?}");
        let follower = Node::new(&node.batches().unwrap(), 500);
        assert_eq!(follower.committed().unwrap(), expected, "a new follower, {lost:?}");
    }
}

#[test]
fn a_segment_of_another_log_is_replaced() {
    let written = batches("a b c d e f g h i j k");
    let peer = Node::new(&written, 500);
    for (stop, segment_bytes) in [
        (None, 300),
        (Some(Stop::Clean), 300),
        (Some(Stop::Clean), 200),
        (Some(Stop::Crash), 500),
    ] {
        let other = Node::new(&batches("u v w x y z"), segment_bytes);
        let foreign = read_small(&other.disk, &path(FIRST_SEGMENT)).unwrap().unwrap();
        let mut node = Node::new(&written, 300);
        write_atomically(&node.disk, &path(FIRST_SEGMENT), &foreign).unwrap();
        match stop {
            Some(stop) => node = node.restart(stop, |_| ()),
            None => assert!(node.scrub()),
        }
        assert!(node.batches().is_err(), "{stop:?}, {segment_bytes}");
        assert_eq!(outcomes(node.repair(&[Some(&peer)], None)), [Ok(())]);
        assert_eq!(node.batches().unwrap(), written);
    }
}

#[test]
fn a_file_that_was_put_back_is_not_given_up() {
    let written = batches(TRANSACTIONS);
    let mut node = Node::new(&written, 500);
    let intact = read_small(&node.disk, &path(FIRST_SEGMENT)).unwrap().unwrap();
    node.destroy(&written[1]);
    assert!(node.batches().is_err());
    assert_eq!(outcomes(node.repair(&[], None)), [Err(Obstacle::NoCopy)]);
    write_atomically(&node.disk, &path(FIRST_SEGMENT), &intact).unwrap();
    assert_eq!(outcomes(node.repair(&[], Some(GiveUp::default()))), [Ok(())]);
    assert_eq!(node.batches().unwrap(), written);
}

#[test]
fn an_unknown_outcome_needs_the_operators_choice() {
    let written = batches("a 1 1- 1 1+ b");
    let node = Node::new(&written, 1 << 20);
    node.destroy(&written[2]);
    let mut node = node.restart(Stop::Crash, |_| ());
    let refused = outcomes(node.repair(&[], Some(GiveUp::default())));
    assert_eq!(refused, [Err(UnknownOutcome(ProducerId(1)).into())]);
    let order = GiveUp {
        assumed: Some(TxnResult::Abort),
        ..GiveUp::default()
    };
    assert_eq!(outcomes(node.repair(&[], Some(order))), [Ok(())]);
    assert_eq!(node.restart(Stop::Crash, |_| ()).committed().unwrap(), [0, 3, 5]);
}

/// The key `k` is at offset 0, and its tombstone at offset 7.
const DELETED_KEY: &str = "k a b 1 c 1- d k! e f g h i j";

#[test]
fn a_repair_between_differently_compacted_logs_revives_nothing_whenever_the_power_fails() {
    let written = batches(DELETED_KEY);
    for (own_runs, peer_runs, lost) in [(0, 2, 6), (2, 0, 0), (2, 0, 3), (1, 0, 3)] {
        let peer = Node::new(&written, 200).compact(peer_runs);
        for skip in 0.. {
            let mut node = Node::new(&written, 300).compact(own_runs);
            node.disk.remove_file(&path(&format!("{lost:020}.log"))).unwrap();
            node.log.release_files();
            assert!(node.scrub());
            node.disk.inject(Fault::power_cut_after(skip));
            node.repair(&[Some(&peer)], None);
            let has_finished = !node.disk.is_powered_off();
            let mut node = node.restart(Stop::Crash, |disk| disk.crash(&mut |count| skip % count));
            node.repair(&[Some(&peer)], None);
            let mut node = node.restart(Stop::Crash, |_| ());
            let case = format!("{own_runs} and {peer_runs} runs, segment {lost}, operation {skip}");
            assert!(!node.scrub(), "{case}");
            let mut found = node.committed().unwrap();
            assert!(!found.contains(&0) || found.contains(&7), "{case}: {found:?}");
            found.retain(|offset| ![0, 7].contains(offset));
            assert_eq!(found, [1, 2, 4, 6, 8, 9, 10, 11, 12, 13], "{case}");
            if has_finished {
                break;
            }
        }
    }
}

#[test]
fn a_segment_from_before_a_compaction_is_not_served() {
    let peer = Node::new(&batches(DELETED_KEY), 300).compact(2);
    for stop in [None, Some(Stop::Clean), Some(Stop::Crash)] {
        let node = Node::new(&batches(DELETED_KEY), 300);
        let older = read_small(&node.disk, &path(FIRST_SEGMENT)).unwrap().unwrap();
        let mut node = node.compact(2);
        write_atomically(&node.disk, &path(FIRST_SEGMENT), &older).unwrap();
        if let Some(stop) = stop {
            node = node.restart(stop, |_| ());
        }
        assert!(node.batches().is_err(), "{stop:?}");
        assert_eq!(outcomes(node.repair(&[Some(&peer)], None)), [Ok(())], "{stop:?}");
        assert_eq!(node.committed().unwrap(), peer.committed().unwrap(), "{stop:?}");
    }
}

#[test]
fn a_deletion_by_an_older_version_is_no_damage() {
    let node = Node::new(&batches(TRANSACTIONS), 500).restart(Stop::Clean, |disk| {
        assert!(SEGMENT_LIST_FILE.ends_with(".tmp"), "older versions remove such files");
        [SEGMENT_LIST_FILE, FIRST_SEGMENT]
            .iter()
            .for_each(|name| disk.remove_file(&path(name)).unwrap());
    });
    let start = node.log.log_start_offset();
    assert!(start > Offset(0) && !node.log.needs_repair());
    let node = node.restart(Stop::Crash, |disk| {
        disk.remove_file(&path(&format!("{:020}.log", start.0))).unwrap()
    });
    assert_eq!((node.log.log_start_offset(), node.log.needs_repair()), (start, true));
}

#[test]
fn the_producers_of_deleted_records_come_from_a_peer() {
    let written = batches("1 a b c d e f g");
    let (mut node, peer) = (Node::new(&written, 300), Node::new(&written, 300));
    node.log.advance_log_start(Offset(3)).unwrap();
    crate::delete_expired(
        &mut node.log,
        "t-0",
        &node.replica,
        NOW,
        klamm_log::Pressure::None,
        None,
    )
    .unwrap();
    for name in node.files().iter().filter(|name| name.ends_with(".snapshot")) {
        node.disk.remove_file(&path(name)).unwrap();
    }
    let mut node = node.restart(Stop::Crash, |_| ());
    assert!(node.replica.awaits_repair());
    assert_eq!(outcomes(node.repair(&[Some(&peer)], None)), [Ok(())]);
    assert_eq!(
        node.restart(Stop::Crash, |_| ()).replica.producers().first_unstable(),
        Some(Offset(0))
    );
}
