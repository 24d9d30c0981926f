//! Sessions, probes and timeouts: when brokers are fenced and unfenced.

use std::time::Duration;

use klamm_types::{NodeId, Timestamp};

use super::harness::Shell;
use crate::decide::Ended;
use crate::history::render;

/// The last fence of a broker, as the history shows it.
fn last_fence(shell: &Shell, broker: NodeId) -> String {
    let entries = shell.controller.image().broker_history();
    let of_broker = entries.filter(|(id, _)| *id == broker);
    of_broker.last().map(|(id, entry)| render::broker(id, entry)).unwrap()
}

#[test]
fn a_fence_says_how_late_it_came() {
    let mut shell = Shell::new();
    for command in [
        "start 3",
        "wait 1000 beating=1,2,3",
        "eof 1",
        "sleep 60",
        "probe 1 refused",
    ] {
        shell.run(command);
    }
    let fence = "broker 1 fenced: its process ended (host-1:9190 refuses connections); detected after 60 ms";
    assert_eq!(last_fence(&shell, NodeId(1)), fence);
    shell.run("wait 2100 beating=3");
    let fence = "broker 2 fenced: its session timed out (no heartbeat for 2010 ms)";
    assert_eq!(last_fence(&shell, NodeId(2)), fence);
}

#[test]
fn a_distant_broker_has_a_longer_session() {
    let mut shell = Shell::new();
    shell.run("start 3");
    shell
        .controller
        .set_allowances([(NodeId(2), Duration::from_secs(1))].into());
    for (command, alive) in [
        ("wait 2500 beating=3", [false, true]),
        ("wait 1000 beating=3", [false, false]),
    ] {
        shell.run(command);
        assert_eq!(
            [1, 2].map(|broker| shell.controller.image().is_alive(NodeId(broker))),
            alive
        );
    }
}

#[test]
fn an_unanswered_probe_fences_only_the_broker_of_the_dead_controller() {
    let mut shell = Shell::new();
    for command in ["start 1", "request register 100", "open 100", "beat 100", "depose"] {
        shell.run(command);
    }
    assert!(shell.controller.image().is_alive(NodeId(100)));
    shell.ended = Some(Ended {
        node: NodeId(100),
        last_contact: Timestamp(0),
        evidence: "its connection closed".into(),
    });
    for command in ["elected", "blank", "probe 1 silent", "probe 100 silent"] {
        shell.run(command);
    }
    assert_eq!(
        [1, 100].map(|broker| shell.controller.image().is_alive(NodeId(broker))),
        [true, false]
    );
}

#[test]
fn a_new_controller_knows_since_when_the_old_ones_broker_is_dead() {
    let mut shell = Shell::new();
    for command in ["start 3", "wait 1000 beating=1,2,3", "depose"] {
        shell.run(command);
    }
    let ended = Ended {
        node: NodeId(100),
        last_contact: Timestamp(1_960),
        evidence: "it is gone".into(),
    };
    shell.ended = Some(ended.clone());
    for command in ["elected", "blank", "wait 50 beating="] {
        shell.run(command);
    }
    let last = shell.controller.image().controller_history().back().unwrap();
    assert_eq!(
        render::controller(last),
        "controller 100 became the active controller, term 2: controller 100 stopped 90 ms earlier (it is gone)"
    );
    // The end of a controller is ignored unless it was the last one.
    shell.run("depose");
    shell.ended = Some(Ended {
        node: NodeId(2),
        ..ended
    });
    for command in ["elected", "blank", "probe 2 refused"] {
        shell.run(command);
    }
    assert_eq!(
        last_fence(&shell, NodeId(2)),
        "broker 2 fenced: its process ended (host-2:9190 refuses connections)"
    );
}
