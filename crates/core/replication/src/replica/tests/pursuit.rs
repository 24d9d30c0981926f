//! A follower outside the ISR whose acknowledgements always arrive after the next commit.

use klamm_types::{HighWatermark, NodeId};

use super::{Stage, plain};
use crate::{Acks, Effect};

/// Commits a record every 100 ms, while broker 3 trails by `lag` records. Returns the first record that has to wait.
fn trail(stage: &mut Stage, lag: i64) -> Option<i64> {
    stage.image(|view| view.isr = [1, 2].map(NodeId).into());
    stage.subscribe(2, 1, 0, -1);
    stage.subscribe(3, 1, 0, -1);
    (1..100).find(|&end| {
        stage.pass_ticking(100);
        stage.produce(end as u64, plain(1), Acks::All);
        stage.written_and_pushed(end as u64, end);
        stage.flushed(end as u64, end);
        stage.acknowledge(2, 1, end, end);
        let waits = stage.replica.high_watermark() < HighWatermark(end);
        if !waits && end > lag {
            assert!(!is_proposed(&stage.acknowledge(3, 1, end - lag, end - lag)));
        }
        waits
    })
}

fn is_proposed(effects: &[Effect]) -> bool {
    effects
        .iter()
        .any(|effect| matches!(effect, Effect::AlterPartition(alter) if alter.isr.len() == 3))
}

#[test]
fn the_high_watermark_waits_until_a_distant_follower_can_join() {
    let mut stage = Stage::leading();
    let end = trail(&mut stage, 2).unwrap();
    assert!((20..30).contains(&end), "{end}");
    assert!(!is_proposed(&stage.acknowledge(3, 1, end - 2, end - 2)));
    assert!(is_proposed(&stage.acknowledge(3, 1, end - 1, end - 1)));
}

#[test]
fn the_wait_is_short_and_only_for_a_follower_that_is_close() {
    assert_eq!(trail(&mut Stage::leading(), 12), None);
    let mut stage = Stage::leading();
    let end = trail(&mut stage, 2).unwrap();
    assert!(!is_proposed(&stage.pass_ticking(1000)));
    assert_eq!(stage.replica.high_watermark(), HighWatermark(end));
}
