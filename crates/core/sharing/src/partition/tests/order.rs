//! Key order. In these tests, each letter is a record with that key, and `-` is a record without a key.

use klamm_record::{Compacted, DECOMPRESSED_SIZE_MAX, Verdict};

use super::*;

const NONE: [i64; 0] = [];

fn ordered(settings: Settings, batches: &[&str]) -> Leader {
    let mut leader = Leader::new(settings, &[]);
    for keys in batches {
        leader.append_keys(keys.bytes().map(|key| (key != b'-').then_some(key.into())));
    }
    leader
}

impl Leader {
    fn take_all(&mut self, member: &str) -> Vec<i64> {
        let got = self.fetch(member, 500);
        got.into_iter().flat_map(|(offsets, _)| offsets).collect()
    }

    fn end(&mut self, member: &str, offset: i64, kind: i8) {
        self.acknowledge(member, offset..offset + 1, kind).unwrap();
    }

    fn loaded_successor(&self) -> Leader {
        let mut next = self.successor();
        next.load();
        next
    }

    fn compact_away(&mut self, batch: usize, offset: i64) {
        let compacted = self.records[batch].compacted(Timestamp(0), DECOMPRESSED_SIZE_MAX, |record| {
            [Verdict::Keep, Verdict::Remove][usize::from(record.offset.0 == offset)]
        });
        let Ok(Compacted::Changed(compacted)) = compacted else {
            panic!("{compacted:?}");
        };
        self.records[batch] = compacted;
    }
}

#[test]
fn keys_proceed_independently_and_null_keys_are_unordered() {
    let mut leader = ordered(ORDERED, &["aab-", "-bac"]);
    assert_eq!(leader.take_all("x"), [0, 2, 3, 4, 7]);
    let gauges = leader.core.gauges(leader.log).unwrap();
    let hot_key = HotKey {
        offset: Offset(0),
        records: 3,
    };
    assert_eq!((gauges.blocked, gauges.hot_key), (3, Some(hot_key)));
    leader.end("x", 0, RELEASE);
    leader.end("x", 2, ACCEPT);
    assert_eq!(leader.take_all("x"), [0, 5]);
    leader.end("x", 0, REJECT);
    assert_eq!(leader.take_all("x"), [1]);
    assert_eq!(leader.reads, 1, "the batches are cached");
}

#[test]
fn the_next_record_waits_until_the_acceptance_is_stored() {
    let mut leader = ordered(ORDERED, &["aa"]);
    leader.take_all("x");
    leader.send("x", &[(0, 0, &[ACCEPT])]);
    leader.wait(ID, "y");
    assert_eq!(leader.read(5), None);
    assert_eq!(leader.loaded_successor().take_all("z"), [0]);
    assert_eq!(leader.commit(), 1, "the write also renews the lease");
    assert_eq!(leader.read(5), Some((ID, vec![(1..2, 1)])));
}

#[test]
fn a_key_waits_for_its_dead_letter_also_under_a_new_leader() {
    let settings = Settings {
        dead_letters: true,
        ..ORDERED
    };
    let mut leader = ordered(settings, &["aab"]);
    leader.take_all("x");
    leader.end("x", 0, REJECT);
    assert_eq!(leader.take_all("x"), NONE);
    assert_eq!(leader.loaded_successor().take_all("x"), [2]);

    // This leader cannot read the key, so every later record waits.
    let mut compacted = leader.loaded_successor();
    compacted.compact_away(0, 0);
    assert_eq!(compacted.take_all("x"), NONE);
    compacted.step(Event::DeadLettersWritten(vec![offsets(0..1)]));
    assert_eq!(compacted.take_all("x"), [1, 2]);

    // This leader finishes the record before it has read the key.
    let mut leader = leader.loaded_successor();
    leader.step(Event::DeadLettersWritten(vec![offsets(0..1)]));
    leader.wait(ID, "x");
    assert_eq!(leader.read(5), None);
    leader.commit();
    assert_eq!(leader.read(5), Some((ID, vec![(1..3, 1)])));
}

#[test]
fn the_deliveries_of_two_leaders_do_not_overlap() {
    let mut deposed = ordered(ORDERED, &[]);
    deposed.wait(ID, "x");
    let mut leader = deposed.successor();
    leader.append_keys([Some(1), Some(1)]);
    assert_eq!(leader.take_all("y"), NONE);
    leader.pass(leader.core.deadline().unwrap().since(leader.now));
    assert_eq!(leader.take_all("y"), [0]);

    // The fetch is older than the new leader, but the records are not.
    (deposed.now, deposed.stored) = (leader.now, leader.stored.clone());
    deposed.append_keys([Some(1), Some(1)]);
    deposed.step(Event::Tick);
    deposed.commit();
    assert_eq!(deposed.read(5), None);
    assert_eq!(
        deposed.effects.last(),
        Some(&Effect::Closed(ErrorCode::NotLeaderOrFollower))
    );
}

#[test]
fn a_compacted_record_is_stored_as_finished_before_its_successor_is_delivered() {
    let mut leader = ordered(ORDERED, &["aab"]);
    let uncompacted = leader.records.clone();
    leader.compact_away(0, 0);
    leader.wait(ID, "x");
    leader.commit();
    assert_eq!(leader.read(5), None);
    leader.commit();
    assert_eq!(leader.read(5), Some((ID, vec![(1..3, 1)])));
    leader.records = uncompacted;
    assert_eq!(leader.loaded_successor().take_all("y"), [1, 2]);
}

#[test]
fn records_that_vanish_after_the_scan_free_their_keys() {
    let mut leader = ordered(ORDERED, &["baaab"]);
    assert_eq!(leader.take_all("x"), [0, 1]);
    leader.compact_away(0, 2);
    leader.core.drop_cache();
    leader.end("x", 1, ACCEPT);
    assert_eq!(leader.take_all("x"), [3]);
    leader.log.start = Offset(1);
    assert_eq!(leader.take_all("x"), [4]);
}

#[test]
fn an_aborted_record_does_not_block_its_key() {
    let settings = Settings {
        read_committed: true,
        ..ORDERED
    };
    let mut leader = ordered(settings, &["a", "a"]);
    let mut builder = BatchBuilder::new(BatchOptions {
        transactional: true,
        producer: klamm_record::ProducerStamp {
            producer_id: ProducerId(7),
            producer_epoch: ProducerEpoch(0),
            base_sequence: Sequence(0),
        },
        ..BatchOptions::default()
    });
    builder
        .append(Timestamp(0), Some(&u16::from(b'a').to_be_bytes()), None, &[])
        .unwrap();
    leader.records[0] = builder.build().unwrap();
    leader.aborted.push(AbortedTransaction {
        producer_id: ProducerId(7),
        first_offset: Offset(0),
        last_offset: Offset(9),
        last_stable_offset: Offset(10),
    });
    assert_eq!(leader.take_all("x"), [1]);
}

#[test]
fn the_setting_changes_with_records_in_flight() {
    let mut leader = ordered(SETTINGS, &["aa", "aa"]);
    assert_eq!(leader.fetch("x", 2), [(0..2, 1)]);
    leader.step(Event::Configured(ORDERED));
    assert_eq!(leader.take_all("y"), NONE);
    leader.end("x", 1, RELEASE);
    assert_eq!(leader.take_all("y"), NONE);
    leader.end("x", 0, ACCEPT);
    assert_eq!(leader.take_all("y"), [1]);
    leader.step(Event::Configured(SETTINGS));
    assert_eq!(leader.take_all("y"), [2, 3]);
}

#[test]
fn a_reset_starts_each_key_again() {
    let mut leader = ordered(ORDERED, &["aa"]);
    leader.take_all("x");
    leader.end("x", 0, ACCEPT);
    leader.stored = Stored::new(2, Some(Offset(0)));
    leader.step(Event::SessionOpened);
    leader.load();
    assert_eq!(leader.take_all("y"), [0]);
}

#[test]
fn waiting_members_share_the_keys() {
    let mut leader = ordered(ORDERED, &["abcdefghi", "abcdefghi"]);
    for (id, member) in (1..).zip(["x", "y", "z"]) {
        leader.wait(RequestId(id), member);
    }
    leader.commit();
    for (id, first) in (1..).zip([0, 3, 6]) {
        assert_eq!(leader.read(500), Some((RequestId(id), vec![(first..first + 3, 1)])));
    }
}

#[test]
fn a_hot_key_holds_up_the_others_only_at_the_limit() {
    let settings = Settings {
        waiting_max: 3,
        ..ORDERED
    };
    let mut leader = ordered(settings, &["aaabac"]);
    assert_eq!(leader.take_all("x"), [0, 3]);
    for _ in 0..4 {
        leader.pass(settings.lock_duration / 2);
        leader.acknowledge("x", 0..1, RENEW).unwrap();
        leader.acknowledge("x", 3..4, RENEW).unwrap();
    }
    assert_eq!(leader.core.stall(), Some(Stall::WaitingLimit(Offset(0))));
    leader.end("x", 0, ACCEPT);
    assert_eq!(leader.take_all("x"), [1, 5]);
}

#[test]
fn a_batch_that_expands_too_far_is_left_to_another_thread() {
    let batch = |size| {
        let mut builder = BatchBuilder::new(BatchOptions {
            compression: klamm_record::Compression::Lz4,
            ..BatchOptions::default()
        });
        builder.append(Timestamp(0), None, Some(&vec![0; size]), &[]).unwrap();
        builder.build().unwrap()
    };
    let (small, large) = (
        batch(10),
        batch(2 * OPENED_BYTES_MAX).assigned(Offset(1), LeaderEpoch(0)),
    );
    assert_eq!(Opened::if_small([small, large.clone()]).unwrap().end(), Some(Offset(1)));
    assert!(Opened::if_small([large.clone()]).is_none());
    assert_eq!(Opened::of([large]).end(), Some(Offset(2)));
}

/// Fifty members work for 10 ms per record, on random keys out of 1,000. Each write takes 2 ms.
#[test]
fn a_thousand_keys_keep_fifty_members_busy() {
    const RUN_MS: usize = 1500;
    let mut leader = Leader::new(ORDERED, &[]);
    let mut random = 1u64;
    for _ in 0..40 {
        leader.append_keys((0..500).map(|_| {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            Some(((random >> 33) % 1000) as u16)
        }));
    }
    // The time at which each member is done, and its records.
    let mut work: Vec<Option<(usize, Got)>> = vec![Some((0, Vec::new())); 50];
    let mut busy_ms = 0;
    for now in (0..RUN_MS).step_by(2) {
        leader.now = leader.now + Duration::from_millis(2);
        for (member, work) in work.iter_mut().enumerate() {
            if let Some((_, got)) = work.take_if(|(done, _)| *done <= now) {
                let batches = Vec::from_iter(got.iter().map(|(it, _)| (it.start, it.end - 1, &[ACCEPT][..])));
                leader.send(&member.to_string(), &batches);
                leader.wait(RequestId(member as u64), &member.to_string());
            }
        }
        while let Some((id, got)) = leader.read(500) {
            let records: usize = got.iter().map(|(offsets, _)| offsets.clone().count()).sum();
            let (began, done) = (now + 2, now + 2 + 10 * records);
            busy_ms += done.min(RUN_MS) - began;
            work[id.0 as usize] = Some((done, got));
        }
        leader.commit_one();
        while leader.answer().is_some() {}
    }
    let ranges = leader.stored.state.unwrap().ranges.len();
    println!("busy for {busy_ms} of {} ms, with {ranges} stored ranges", 50 * RUN_MS);
    assert!(busy_ms > 50 * RUN_MS * 9 / 10 && ranges < 1000);
}
