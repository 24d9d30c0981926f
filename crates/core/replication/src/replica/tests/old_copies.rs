//! A replica as the witness against another replica's old copy.

use klamm_types::{LeaderEpoch, LogStartOffset, Offset};

use super::{Stage, answered_in, subscribed};
use crate::{Effect, LogDemand, LogFinding, LogReport, ProducerTable, SubscribeAnswer};

fn report(finding: LogFinding) -> Effect {
    Effect::ReportLog(LogReport {
        leader_epoch: LeaderEpoch(5),
        last_epoch: LeaderEpoch(1),
        endorsed_epoch: None,
        end: Offset(10),
        is_overdue: false,
        finding: Some(finding),
    })
}

fn diverged(end: i64) -> SubscribeAnswer {
    SubscribeAnswer::Diverged {
        epoch: LeaderEpoch(1),
        end_offset: Offset(end),
    }
}

#[test]
fn a_follower_keeps_committed_records_until_it_is_overruled() {
    let mut stage = Stage::with_log(10, 8);
    stage.view.objects_from = Some(LeaderEpoch::NONE);
    let mut effects = stage.follow(2, 5);
    let empty = SubscribeAnswer::OutOfRange {
        log_start: LogStartOffset(0),
        producers: ProducerTable::default(),
    };
    for answer in [diverged(7), empty] {
        let answer = answered_in(5, subscribed(&effects).0, answer);
        assert_eq!(stage.step(answer), [report(LogFinding::LeaderLacksRecords)]);
        effects = stage.pass_ticking(500);
    }
    stage.image(|view| view.objects_from = Some(LeaderEpoch(2)));
    let effects = stage.step(answered_in(5, subscribed(&effects).0, diverged(7)));
    assert_eq!(effects.last(), Some(&Effect::Truncate { to: Offset(7) }));
}

#[test]
fn uncommitted_records_are_truncated_without_an_objection() {
    let mut stage = Stage::with_log(10, 8);
    stage.view.objects_from = Some(LeaderEpoch::NONE);
    let answer = answered_in(5, subscribed(&stage.follow(2, 5)).0, diverged(8));
    assert_eq!(stage.step(answer), [Effect::Truncate { to: Offset(8) }]);
}

#[test]
fn a_witness_confirms_only_a_log_whose_committed_records_it_has() {
    for (epoch, end, confirms) in [(1, 9, true), (0, 8, true), (-1, 0, true), (0, 9, false), (1, 11, false)] {
        let effects = Stage::with_log(10, 8).image(|view| {
            view.leader = None;
            view.leader_epoch = LeaderEpoch(5);
            view.log_demand = Some(LogDemand::IfContains {
                last_epoch: LeaderEpoch(epoch),
                end: Offset(end),
            });
        });
        assert_eq!(
            effects.contains(&report(LogFinding::ContainsEligibleLog)),
            confirms,
            "{epoch}:{end}"
        );
    }
}
