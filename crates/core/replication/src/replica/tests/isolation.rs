//! Both sides of a leader that no follower can reach.

use klamm_types::{LeaderEpoch, NodeId, Offset};

use super::{ME, Stage};
use crate::{Effect, EpochEnd, LogDemand, LogReport, ReplaceReason};

#[test]
fn an_eligible_follower_reports_once_it_has_waited_in_vain() {
    let mut stage = Stage::with_log(10, 8);
    stage.view.isr = [NodeId(2)].into();
    stage.view.log_demand = Some(LogDemand::IfCutOff);
    stage.follow(2, 5);
    let report = Effect::ReportLog(LogReport {
        leader_epoch: LeaderEpoch(5),
        last_epoch: LeaderEpoch(1),
        endorsed_epoch: None,
        end: Offset(10),
        is_overdue: true,
        finding: None,
    });
    assert!(
        !stage
            .pass_ticking(3999)
            .iter()
            .any(|effect| matches!(effect, Effect::ReportLog(_)))
    );
    assert!(stage.pass_ticking(1).contains(&report));
    stage.image(|view| view.log_demand = None);
    assert!(!stage.pass_ticking(10_000).contains(&report));
}

#[test]
fn a_leader_hands_over_only_while_no_follower_advances() {
    let mut stage = Stage::with_log(10, 8);
    stage.view.isr = [ME].into();
    stage.lead(5);
    assert_eq!(stage.pass_ticking(60_000), [], "the followers may hang");
    stage.image(|view| view.cut_off = [NodeId(2)].into());
    stage.subscribe(3, 1, 4, 1);
    stage.acknowledge(3, 1, 4, 4);
    assert_eq!(stage.pass_ticking(3999), []);
    let request = Effect::AskToBeReplaced {
        leader_epoch: LeaderEpoch(5),
        reason: ReplaceReason::Unreachable,
    };
    assert_eq!(stage.pass_ticking(1), [request]);
    let old_copy = EpochEnd {
        epoch: LeaderEpoch(1),
        end_offset: Offset(7),
    };
    stage.image(|view| view.restarted_ends.extend([old_copy]));
    assert_eq!(stage.pass_ticking(60_000), [], "the successor is an old copy");
}

#[test]
fn a_leader_hands_over_to_restarted_replicas_only_if_one_has_all_committed_records() {
    // The records up to offset 10 have epoch 1, and may be committed although the high watermark is 8.
    for (ends, hands_over) in [
        (&[(1, 7)][..], false),
        (&[(1, 9)], false),
        (&[(1, 10)], true),
        (&[(1, 12)], true),
        (&[(0, 12)], false),
        (&[(2, 12)], false),
        (&[(-1, 9)], false),
        (&[(-1, 10)], true),
        (&[(1, 7), (1, 10)], true),
    ] {
        let mut stage = Stage::with_log(10, 8);
        stage.view.isr = [ME].into();
        stage.lead(5);
        stage.image(|view| {
            view.cut_off = [NodeId(2), NodeId(3)].into();
            view.restarted_ends.extend(ends.iter().map(|&(epoch, end)| EpochEnd {
                epoch: LeaderEpoch(epoch),
                end_offset: Offset(end),
            }));
        });
        let asks = |effect: &Effect| matches!(effect, Effect::AskToBeReplaced { .. });
        assert_eq!(stage.pass_ticking(60_000).iter().any(asks), hands_over, "{ends:?}");
    }
}
