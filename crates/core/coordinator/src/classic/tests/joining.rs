//! From JoinGroup to the assignments: which members may join, the ids that they get, and SyncGroup.

use super::*;
use crate::call::SyncProtocol;
use crate::history::Removal;

fn join_within(client: &str, rebalance_timeout_ms: i32) -> Join {
    Join {
        rebalance_timeout_ms,
        ..old_join(client)
    }
}

#[test]
fn what_does_not_depend_on_the_group_is_checked_first() {
    let mut bench = bench();
    let cases = [
        (
            Join {
                group: String::new(),
                ..join("a", "x")
            },
            ErrorCode::InvalidGroupId,
        ),
        (
            Join {
                session_timeout_ms: 5_999,
                ..join("a", "x")
            },
            ErrorCode::InvalidSessionTimeout,
        ),
        (
            Join {
                session_timeout_ms: 1_800_001,
                ..join("a", "x")
            },
            ErrorCode::InvalidSessionTimeout,
        ),
        (
            Join {
                session_timeout_ms: -1,
                ..join("a", "x")
            },
            ErrorCode::InvalidSessionTimeout,
        ),
        (join("a", "x"), ErrorCode::UnknownMemberId),
    ];
    for (call, error) in cases {
        let (id, decision) = call_join(&mut bench, call);
        assert_eq!(decision.replies, [(id, refused(error, "x"))]);
        assert_eq!(decision.changes, []);
    }
    let (_, nameless) = call_join(
        &mut bench,
        Join {
            protocol_type: String::new(),
            ..join("a", "")
        },
    );
    assert_eq!(replies(&nameless), [refused(ErrorCode::InconsistentGroupProtocol, "")]);
    let (_, silent) = call_join(
        &mut bench,
        Join {
            protocols: vec![],
            ..join("a", "")
        },
    );
    assert_eq!(replies(&silent), [refused(ErrorCode::InconsistentGroupProtocol, "")]);
}

#[test]
fn a_new_member_gets_its_id_first_and_joins_with_it() {
    let mut bench = bench();
    let (_, first) = call_join(&mut bench, join("a", ""));
    assert_eq!(replies(&first), [refused(ErrorCode::MemberIdRequired, &id("a", 1))]);
    assert_eq!(records(&first), [empty_record(0, 0, "")]);
    assert_eq!(state(&bench), ("Empty", 0));
    assert_eq!(group(&bench).pending_count(), 1);
    // The group is described according to its record, as empty.
    let (_, described) = bench.call(Call::DescribeGroup { group: "g".into() });
    let described = replies(&described);
    let [Reply::DescribeGroup(shown)] = described.as_slice() else {
        panic!("{described:?}");
    };
    assert_eq!((shown.error, shown.state.as_str()), (ErrorCode::None, "Empty"));

    let (again, second) = call_join(&mut bench, join("a", &id("a", 1)));
    assert_eq!(second.replies, []);
    assert_eq!(records(&second), []);
    assert_eq!(group(&bench).pending_count(), 0);
    assert_eq!(state(&bench), ("PreparingRebalance", 0));

    let later = bench.pass(3 * SECOND);
    let all = vec![joined_member(&id("a", 1), "m")];
    assert_eq!(all_replies(later), [(again, joined(&id("a", 1), 1, &id("a", 1), all))]);
}

#[test]
fn a_pending_id_lapses_with_its_session() {
    let mut bench = bench();
    call_join(&mut bench, join("a", ""));
    bench.pass(10 * SECOND);
    assert_eq!(group(&bench).pending_count(), 0);
    let (_, late) = call_join(&mut bench, join("a", &id("a", 1)));
    assert_eq!(replies(&late), [refused(ErrorCode::UnknownMemberId, &id("a", 1))]);
}

#[test]
fn a_pending_id_does_not_go_to_a_static_member() {
    let mut bench = bench();
    call_join(&mut bench, join("a", ""));
    let call = Join {
        instance: Some("i".to_owned()),
        ..join("a", &id("a", 1))
    };
    let (_, decision) = call_join(&mut bench, call);
    assert_eq!(replies(&decision), [refused(ErrorCode::UnknownServerError, "")]);
}

#[test]
fn members_of_old_clients_and_static_ones_are_accepted_at_once() {
    let mut bench = bench();
    let (old, _) = call_join(&mut bench, old_join("a"));
    let (fixed, _) = call_join(&mut bench, static_join("i"));
    let later = all_replies(bench.pass(6 * SECOND));
    let (a, i) = (id("a", 1), id("i", 2));
    let static_member = JoinedMember {
        instance: Some("i".to_owned()),
        ..joined_member(&i, "m")
    };
    let all = vec![joined_member(&a, "m"), static_member];
    assert_eq!(
        later,
        [(old, joined(&a, 1, &a, all)), (fixed, joined(&i, 1, &a, vec![]))]
    );
}

#[test]
fn the_initial_delay_is_extended_while_members_come_up_to_the_rebalance_timeout() {
    let mut bench = bench();
    let call = |client| join_within(client, 8_000);
    call_join(&mut bench, call("a"));
    bench.pass(2 * SECOND);
    call_join(&mut bench, call("b"));
    bench.pass(3 * SECOND);
    assert_eq!(state(&bench).0, "PreparingRebalance", "extended to 6 s");
    call_join(&mut bench, call("c"));
    bench.pass(2 * SECOND);
    assert_eq!(state(&bench).0, "PreparingRebalance", "extended to 8 s");
    call_join(&mut bench, call("d"));
    bench.pass(SECOND - Duration::from_millis(1));
    assert_eq!(state(&bench).0, "PreparingRebalance");
    bench.pass(Duration::from_millis(1));
    assert_eq!(state(&bench), ("CompletingRebalance", 1));
    assert_eq!(group(&bench).member_count(), 4);
}

#[test]
fn without_a_delay_the_first_member_is_answered_at_once() {
    let mut bench = Bench::new(
        Settings {
            initial_rebalance_delay: Duration::ZERO,
            ..Settings::default()
        },
        Topics::default(),
    );
    let (id, _) = call_join(&mut bench, old_join("a"));
    let replies = all_replies(bench.pass(Duration::ZERO));
    assert_eq!(replies.iter().map(|(id, _)| *id).collect::<Vec<_>>(), [id]);
}

#[test]
fn protocols_must_fit_all_members() {
    let (mut bench, _, _) = two_stable();
    let other_type = Join {
        protocol_type: "connect".to_owned(),
        ..join("c", "")
    };
    assert_eq!(
        code(&mut bench, Call::Join(Box::new(other_type))),
        ErrorCode::InconsistentGroupProtocol
    );
    let other_name = Join {
        protocols: protocols(&[("cooperative-sticky", "m")]),
        ..join("c", "")
    };
    assert_eq!(
        code(&mut bench, Call::Join(Box::new(other_name))),
        ErrorCode::InconsistentGroupProtocol
    );
    assert_eq!(
        code(&mut bench, Call::Join(Box::new(join("c", "")))),
        ErrorCode::MemberIdRequired
    );
}

#[test]
fn the_protocol_is_voted_for_among_those_that_all_support() {
    let choose = |offers: &[&[&str]]| {
        let mut bench = bench();
        for (index, offer) in offers.iter().enumerate() {
            let offer: Vec<(&str, &'static str)> = offer.iter().map(|name| (*name, "m")).collect();
            let call = Join {
                protocols: protocols(&offer),
                ..old_join(&format!("{index}"))
            };
            call_join(&mut bench, call);
        }
        bench.pass(9 * SECOND);
        group(&bench).protocol().map(str::to_owned)
    };
    let chosen = |name: &str| Some(name.to_owned());
    assert_eq!(
        choose(&[&["range", "sticky"], &["sticky", "range"], &["sticky", "range"]]),
        chosen("sticky")
    );
    assert_eq!(
        choose(&[&["range", "sticky"], &["sticky"], &["range", "sticky"]]),
        chosen("sticky"),
        "all support it"
    );
    assert_eq!(
        choose(&[&["b", "a"], &["a", "b"]]),
        chosen("b"),
        "of equals, the leader's"
    );
    assert_eq!(choose(&[&["a"]]), chosen("a"));
}

#[test]
fn a_repeated_protocol_name_counts_once() {
    let mut bench = bench();
    let call = Join {
        protocols: protocols(&[("range", "x"), ("range", "y")]),
        ..old_join("a")
    };
    call_join(&mut bench, call);
    let member = group(&bench).members().next().expect("it joined");
    assert_eq!(member.protocols, protocols(&[("range", "x")]));
}

#[test]
fn a_full_group_turns_new_members_away() {
    let mut bench = Bench::new(
        Settings {
            members_max: 1,
            ..Settings::default()
        },
        Topics::default(),
    );
    call_join(&mut bench, old_join("a"));
    let (_, during) = call_join(&mut bench, old_join("b"));
    assert_eq!(replies(&during), [refused(ErrorCode::GroupMaxSizeReached, "")]);
    bench.pass(3 * SECOND);
    let (_, after) = call_join(&mut bench, join("b", ""));
    assert_eq!(replies(&after), [refused(ErrorCode::GroupMaxSizeReached, "")]);
    bench.call(sync(&id("a", 1), 1, &[]));
    let (_, stable) = call_join(&mut bench, static_join("i"));
    assert_eq!(replies(&stable), [refused(ErrorCode::GroupMaxSizeReached, "")]);
    assert_eq!(group(&bench).member_count(), 1);
}

#[test]
fn a_group_that_is_too_large_when_loaded_turns_the_last_to_return_away() {
    let (mut bench, a, b) = two_stable();
    bench.reload_with(Settings {
        members_max: 1,
        ..Settings::default()
    });
    assert_eq!(state(&bench), ("PreparingRebalance", 1));
    let (first, none) = call_join(&mut bench, join("b", &b));
    assert_eq!(none.replies, []);
    let (_, full) = call_join(&mut bench, join("a", &a));
    assert_eq!(replies(&full), [refused(ErrorCode::GroupMaxSizeReached, "")]);
    let replies = all_replies(bench.pass(60 * SECOND));
    assert_eq!(replies, [(first, joined(&b, 2, &b, vec![joined_member(&b, "m")]))]);
}

#[test]
fn a_first_join_waits_no_longer_than_five_minutes() {
    let mut bench = bench();
    let slow = |client| join_within(client, 1_000_000);
    call_join(&mut bench, slow("a"));
    bench.pass(3 * SECOND);
    bench.call(sync(&id("a", 1), 1, &[]));
    let (waits, _) = call_join(&mut bench, slow("b"));
    let mut answers = Vec::new();
    // Member a, for which the rebalance waits, sends heartbeats but does not rejoin.
    for _ in 0..60 {
        answers.extend(all_replies(bench.pass(5 * SECOND)));
        let (_, alive) = bench.call(heartbeat(&id("a", 1), 1));
        assert_eq!(replies(&alive), [Reply::Heartbeat(ErrorCode::RebalanceInProgress)]);
    }
    assert_eq!(answers, [(waits, refused(ErrorCode::UnknownMemberId, ""))]);
    assert_eq!(group(&bench).member_count(), 1);
}

#[test]
fn the_leaders_assignments_are_written_and_answer_all_who_wait() {
    let (mut bench, a, b) = two_joined();
    let (follower, waits) = bench.call(sync(&b, 1, &[]));
    assert_eq!(waits.replies, []);
    let (leader, decision) = bench.call(sync(&a, 1, &[(&a, "P0"), (&b, "P1"), ("nobody", "P2")]));
    assert_eq!(decision.replies, [(leader, synced("P0")), (follower, synced("P1"))]);
    assert_eq!(records(&decision), [stable_record(6, 1, &[(&a, "P0"), (&b, "P1")])]);
    let ended = Happened::RebalanceEnded {
        generation: 1,
        members: 2,
        took_ms: 6_000,
    };
    assert_eq!(happened(&decision), [ended]);
    assert_eq!(state(&bench), ("Stable", 1));
    // A late or repeated SyncGroup gets the same answer.
    let (_, again) = bench.call(sync(&b, 1, &[]));
    assert_eq!(replies(&again), [synced("P1")]);
    assert_eq!(again.changes, []);
}

#[test]
fn whom_the_leader_leaves_out_gets_nothing() {
    let (mut bench, a, b) = two_joined();
    let (_, decision) = bench.call(sync(&a, 1, &[(&a, "P0")]));
    assert_eq!(records(&decision), [stable_record(6, 1, &[(&a, "P0"), (&b, "")])]);
    let (_, late) = bench.call(sync(&b, 1, &[]));
    assert_eq!(replies(&late), [synced("")]);
}

#[test]
fn a_sync_is_checked_in_kafkas_order() {
    let mut bench = bench();
    let with = |call: &Call, protocol_type: Option<&str>, name: Option<&str>| {
        let Call::Sync(sync) = call else { panic!("a SyncGroup") };
        let protocol_type = protocol_type.map(str::to_owned);
        let protocol = Some(SyncProtocol {
            protocol_type,
            name: name.map(str::to_owned),
        });
        Call::Sync(Box::new(Sync {
            protocol,
            ..(**sync).clone()
        }))
    };
    assert_eq!(
        code(&mut bench, sync("x", 1, &[])),
        ErrorCode::UnknownMemberId,
        "no such group"
    );
    let (mut bench, a, b) = two_joined();
    let call = sync(&b, 1, &[]);
    assert_eq!(
        code(&mut bench, with(&call, None, Some("range"))),
        ErrorCode::InconsistentGroupProtocol
    );
    assert_eq!(
        code(&mut bench, with(&call, Some("consumer"), None)),
        ErrorCode::InconsistentGroupProtocol
    );
    assert_eq!(
        code(&mut bench, with(&call, Some("connect"), Some("range"))),
        ErrorCode::InconsistentGroupProtocol
    );
    assert_eq!(
        code(&mut bench, with(&call, Some("consumer"), Some("sticky"))),
        ErrorCode::InconsistentGroupProtocol
    );
    assert_eq!(code(&mut bench, sync("x", 1, &[])), ErrorCode::UnknownMemberId);
    assert_eq!(code(&mut bench, sync(&b, 2, &[])), ErrorCode::IllegalGeneration);
    let nameless = Call::Sync(Box::new(Sync {
        group: String::new(),
        generation: 1,
        member: a.clone(),
        instance: None,
        protocol: None,
        assignments: vec![],
    }));
    assert_eq!(code(&mut bench, nameless), ErrorCode::InvalidGroupId);
    let right = with(&sync(&a, 1, &[]), Some("consumer"), Some("range"));
    assert_eq!(code(&mut bench, right), ErrorCode::None);
}

#[test]
fn a_repeated_sync_takes_the_place_of_the_first() {
    let (mut bench, a, b) = two_joined();
    let (first, _) = bench.call(sync(&b, 1, &[]));
    let (second, decision) = bench.call(sync(&b, 1, &[]));
    assert_eq!(
        decision.replies,
        [(first, sync_refused(ErrorCode::RebalanceInProgress))]
    );
    let (leader, decision) = bench.call(sync(&a, 1, &[(&a, "P0"), (&b, "P1")]));
    assert_eq!(decision.replies, [(leader, synced("P0")), (second, synced("P1"))]);
}

#[test]
fn who_never_syncs_is_removed_after_the_rebalance_timeout_though_it_sends_heartbeats() {
    let (mut bench, a, b) = two_joined();
    let (waits, _) = bench.call(sync(&b, 1, &[]));
    let mut decisions = Vec::new();
    for _ in 0..12 {
        decisions.extend(bench.pass(5 * SECOND));
        bench.call(heartbeat(&a, 1));
    }
    let history: Vec<Happened> = decisions.iter().flat_map(|(_, decision)| happened(decision)).collect();
    let expected = [
        Happened::MemberRemoved {
            member: a.clone(),
            cause: Removal::SyncTimedOut,
        },
        Happened::RebalanceStarted {
            cause: format!("no SyncGroup in time: {a}"),
        },
    ];
    assert_eq!(history, expected);
    assert_eq!(
        all_replies(decisions),
        [(waits, sync_refused(ErrorCode::RebalanceInProgress))]
    );
    assert_eq!(group(&bench).leader(), Some(b.as_str()));
}

#[test]
fn a_follower_that_never_syncs_is_removed_from_a_stable_group_too() {
    let (mut bench, a, b) = two_joined();
    bench.call(sync(&a, 1, &[(&a, "P0"), (&b, "P1")]));
    for _ in 0..12 {
        bench.pass(5 * SECOND);
        bench.call(heartbeat(&a, 1));
        bench.call(heartbeat(&b, 1));
    }
    assert_eq!(state(&bench), ("PreparingRebalance", 1));
    assert_eq!(code(&mut bench, heartbeat(&b, 1)), ErrorCode::UnknownMemberId);
    assert_eq!(code(&mut bench, heartbeat(&a, 1)), ErrorCode::RebalanceInProgress);
}

#[test]
fn a_wait_for_assignments_is_a_sign_of_life() {
    let (mut bench, a, b) = two_joined();
    let (waits, _) = bench.call(sync(&b, 1, &[]));
    for _ in 0..4 {
        assert_eq!(all_replies(bench.pass(9 * SECOND)), []);
        bench.call(heartbeat(&a, 1));
    }
    let (leader, decision) = bench.call(sync(&a, 1, &[(&a, "P0"), (&b, "P1")]));
    assert_eq!(decision.replies, [(leader, synced("P0")), (waits, synced("P1"))]);
    // The session of b begins when its SyncGroup is answered.
    bench.pass(9 * SECOND);
    assert_eq!(state(&bench), ("Stable", 1));
}
