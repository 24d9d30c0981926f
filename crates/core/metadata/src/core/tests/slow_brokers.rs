//! The controller demotes a slow, blocked or flapping broker, and trusts it again in stages.

use klamm_metadata_records::metadata::{Cause, DemotionScope, Symptom};
use klamm_metadata_records::requests::LatencyReport;
use klamm_types::NodeId;

use super::harness::Shell;
use crate::core::Event;
use crate::image::Image;
use crate::latency::tests::{Second, healthy, slow_disk};

const SICK: NodeId = NodeId(3);

/// Three brokers, each of which leads four partitions.
fn cluster() -> Shell {
    let mut shell = Shell::new();
    shell.run("start 3");
    let replicas = ["1,2,3/2,3,1/3,1,2"; 4].join("/");
    shell.run(&format!("request create t replicas={replicas}"));
    pass(&mut shell, 4, &healthy());
    shell
}

/// The brokers in `second` send heartbeats and reports. A broker with a blocked thread is not ready.
fn pass(shell: &mut Shell, seconds: u64, second: &Second) {
    for _ in 0..seconds {
        for (&broker, report) in second {
            let (session, report) = (shell.sessions[&broker], Box::new(report.clone()));
            let unready = if report.blocked_threads > 0 { "unready" } else { "" };
            shell.step(Event::SessionReport { session, report });
            shell.run(&format!("beat {broker} {unready}"));
        }
        shell.run("wait 1000");
    }
}

/// Lets time pass until the condition holds, and returns the seconds.
fn until(shell: &mut Shell, second: &Second, condition: impl Fn(&Image) -> bool) -> u64 {
    let reached = (1..500).find(|_| {
        pass(shell, 1, second);
        condition(shell.controller.image())
    });
    reached.expect("the condition holds in the end")
}

/// How many partitions the sick broker leads, and in how many it is in sync.
fn roles(image: &Image) -> (usize, usize) {
    let states = || image.partitions().map(|(.., state)| state);
    let leads = states().filter(|state| state.leader == Some(SICK)).count();
    (leads, states().filter(|state| state.isr.contains(&SICK)).count())
}

fn rejoin(shell: &mut Shell) {
    let partitions = shell.controller.image().partitions();
    let leaders: Vec<_> = partitions.map(|(_, number, state)| (number, state.leader)).collect();
    for (number, leader) in leaders {
        shell.run(&format!("request alter {} t-{number} isr=1,2,3", leader.unwrap()));
    }
}

fn named(shell: &Shell) -> Option<(i32, Symptom)> {
    let slow = shell.controller.assessment()?.1.slow.as_ref()?;
    Some((slow.broker, slow.symptom()))
}

fn scope_is(scope: DemotionScope) -> impl Fn(&Image) -> bool {
    move |image| image.demotion_scope(SICK) == scope
}

#[test]
fn a_slow_broker_is_demoted_and_returns_in_stages() {
    let (mut shell, slow) = (cluster(), slow_disk(SICK, 600));
    assert_eq!(until(&mut shell, &slow, scope_is(DemotionScope::Replicas)), 5);
    assert_eq!(roles(shell.controller.image()), (0, 0));
    pass(&mut shell, 100, &slow);
    assert_eq!(named(&shell), Some((3, Symptom::Disk)));
    // The last slow rounds still count for a few seconds.
    assert_eq!(until(&mut shell, &healthy(), scope_is(DemotionScope::Leaders)), 80);
    rejoin(&mut shell);
    assert_eq!((roles(shell.controller.image()), named(&shell)), ((0, 12), None));
    assert_eq!(until(&mut shell, &healthy(), scope_is(DemotionScope::None)), 30);
    let steps = [1, 3, 4].map(|leads| until(&mut shell, &healthy(), |image| roles(image).0 == leads));
    assert_eq!(steps, [1, 8, 8]);

    // After a relapse the probation is twice as long, also under a new controller.
    until(&mut shell, &slow, scope_is(DemotionScope::Replicas));
    shell.run("lead");
    (1..=3).for_each(|broker| drop(shell.run(&format!("open {broker}"))));
    assert_eq!(until(&mut shell, &healthy(), scope_is(DemotionScope::Leaders)), 122);
}

#[test]
fn the_setting_chooses_between_acting_reporting_and_neither() {
    let slow = slow_disk(SICK, 600);
    for (action, expected, is_named) in [
        ("demote-leaders", (0, 12), true),
        ("report", (4, 12), true),
        ("none", (4, 12), false),
    ] {
        let mut shell = cluster();
        shell.run(&format!("request set cluster klamm.slow.broker.action={action}"));
        pass(&mut shell, 10, &slow);
        let found = (roles(shell.controller.image()), named(&shell).is_some());
        assert_eq!(found, (expected, is_named), "{action}");
    }
    for ending in ["cluster klamm.slow.broker.action=report", "broker:3 klamm.demoted=-"] {
        let mut shell = cluster();
        pass(&mut shell, 10, &slow);
        shell.run("request set broker:3 klamm.demoted=leaders");
        assert_eq!(roles(shell.controller.image()), (0, 0), "the wider scope applies");
        shell.run(&format!("request set {ending}"));
        let mark = shell.controller.image().demotion(SICK).unwrap();
        assert_eq!(mark.automatic(), DemotionScope::None, "{ending}");
    }
}

#[test]
fn an_operator_ends_a_demotion_at_once() {
    for seconds in [0, 100] {
        let mut shell = cluster();
        shell.run("request set broker:3 klamm.demoted=replicas");
        pass(&mut shell, seconds, &healthy());
        assert_eq!(roles(shell.controller.image()), (0, 0));
        shell.run("request set broker:3 klamm.demoted=-");
        pass(&mut shell, 2, &healthy());
        rejoin(&mut shell);
        assert_eq!(until(&mut shell, &healthy(), |image| roles(image) == (4, 12)), 1);
    }
}

#[test]
fn a_recovered_broker_makes_way_for_a_slow_one_but_not_for_ever() {
    let mut shell = cluster();
    let demoted = [3, 2, 3, 2, 3, 2, 3, 2].map(|broker| {
        pass(&mut shell, 12, &slow_disk(NodeId(broker), 400));
        assert_eq!(named(&shell), Some((broker, Symptom::Disk)));
        let demoted = Vec::from_iter((1..=3).filter(|&id| shell.controller.image().is_demoted(NodeId(id))));
        assert_eq!(demoted.len(), 1);
        demoted[0]
    });
    assert_eq!(demoted, [3, 2, 3, 2, 3, 2, 3, 3]);
}

#[test]
fn only_new_evidence_overrules_an_operator() {
    let (mut shell, slow) = (cluster(), slow_disk(SICK, 600));
    pass(&mut shell, 30, &slow);
    shell.run("request set broker:3 klamm.demoted=-");
    pass(&mut shell, 10, &healthy());
    assert_eq!(
        (shell.controller.image().is_demoted(SICK), named(&shell)),
        (false, None)
    );
    assert_eq!(until(&mut shell, &slow, scope_is(DemotionScope::Replicas)), 5);
}

#[test]
fn the_only_replica_of_a_region_stays_in_sync() {
    let mut slow = slow_disk(SICK, 900);
    for (&broker, report) in &mut slow {
        let far = report.round_trips_us.iter_mut();
        far.filter(|(peer, _)| broker == SICK || **peer == SICK.0)
            .for_each(|(_, us)| *us = 60_000);
    }
    let mut shell = cluster();
    until(&mut shell, &slow, scope_is(DemotionScope::Replicas));
    assert_eq!(roles(shell.controller.image()), (0, 12));
}

#[test]
fn a_flapping_broker_is_demoted_unless_others_time_out_too() {
    let without = |silent: i32| Second::from_iter(healthy().into_iter().filter(|(broker, _)| broker.0 != silent));
    for (silent, is_demoted) in [([3, 3], true), ([2, 3], false)] {
        let mut shell = cluster();
        for broker in silent {
            assert!(!shell.controller.image().is_demoted(SICK));
            pass(&mut shell, 4, &without(broker));
            pass(&mut shell, 3, &healthy());
        }
        assert_eq!(shell.controller.image().is_demoted(SICK), is_demoted, "{silent:?}");
    }
}

/// Each broker has two data threads.
fn blocked(threads: [u32; 3]) -> Second {
    let report = |blocked_threads| LatencyReport {
        threads: 2,
        blocked_threads,
        ..LatencyReport::default()
    };
    (1..).map(NodeId).zip(threads.map(report)).collect()
}

#[test]
fn one_blocked_broker_is_fenced_until_it_works_again() {
    for (threads, seconds) in [([0, 0, 2], 3), ([0, 0, 1], 7)] {
        let mut shell = cluster();
        assert_eq!(
            until(&mut shell, &blocked(threads), |image| !image.is_alive(SICK)),
            seconds
        );
        pass(&mut shell, 10, &blocked([0, 2, 2]));
        let image = shell.controller.image();
        assert_eq!(image.broker(SICK).map(|state| state.cause), Some(Cause::Blocked));
        assert!(image.is_alive(NodeId(2)));
        assert_eq!(until(&mut shell, &healthy(), |image| image.is_alive(SICK)), 1);
    }
}

#[test]
fn a_shared_stall_fences_nobody_and_a_last_replica_is_only_demoted() {
    let mut shell = cluster();
    pass(&mut shell, 20, &blocked([2, 2, 2]));
    assert_eq!((roles(shell.controller.image()), named(&shell)), ((4, 12), None));
    pass(&mut shell, 1, &healthy());
    shell.run("request create alone replicas=3");
    pass(&mut shell, 20, &blocked([0, 0, 2]));
    assert_eq!(roles(shell.controller.image()), (1, 1));
    assert_eq!(named(&shell), Some((3, Symptom::Blocked)));
}

#[test]
fn a_restarted_demoted_broker_is_behind_until_its_leaders_say_otherwise() {
    let mut shell = cluster();
    shell.run("request set broker:3 klamm.demoted=replicas");
    let is_behind = |image: &Image| image.demotion(SICK).unwrap().is_behind;
    for command in ["goodbye 3", "request register 3", "open 3"] {
        shell.run(command);
    }
    let mut lagging = healthy();
    lagging.get_mut(&NodeId(1)).unwrap().replicas[2].is_behind = true;
    for _ in 0..10 {
        assert!(is_behind(shell.controller.image()));
        pass(&mut shell, 1, &lagging);
    }
    assert_eq!(until(&mut shell, &healthy(), |image| !is_behind(image)), 3);
}
