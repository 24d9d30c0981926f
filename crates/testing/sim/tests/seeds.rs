//! Runs a small set of seeds, and checks that a seed always produces the same run.
//!
//! If a change makes these seeds miss a scenario, `klamm-sim --seeds A..B` lists the first seed that has it.

use klamm_sim::{Counts, Keep, Options, Outcome, Plan, Switch, run, run_plan};

fn outcomes(seeds: impl Iterator<Item = u64>, options: Options) -> Vec<Outcome> {
    seeds.map(|seed| run(seed, options, Keep::Nothing)).collect()
}

/// No bucket, and one disk per broker.
fn plain() -> Options {
    Options {
        tiering: Some(Switch::Off),
        disks: Some(Switch::Off),
        ..Options::default()
    }
}

#[test]
fn a_set_of_seeds_is_clean_and_stormy() {
    let outcomes = outcomes((0..40).chain([41, 62, 69]), Options::default());
    for outcome in &outcomes {
        let seed = outcome.plan.seed;
        assert_eq!(outcome.violation, None, "seed {seed}");
        assert!(outcome.counts.steps >= 1000, "seed {seed}: {:?}", outcome.counts);
    }
    let count = |happened: fn(&Counts) -> bool| outcomes.iter().filter(|outcome| happened(&outcome.counts)).count();
    assert!(count(|it| it.leader_changes > 1) * 2 >= outcomes.len());
    assert!(count(|it| it.truncations > 0) * 3 >= outcomes.len());
    assert!(count(|it| it.released_replicas > 0) * 8 >= outcomes.len());
    assert!(count(|it| it.unopened_logs > 0) > 0);
    assert!(count(|it| it.lossy_crashes > 0) * 5 >= outcomes.len());
    assert!(count(|it| it.journal_changes > 0) * 8 >= outcomes.len());
    assert!(count(|it| it.shared_group_commits > 0) * 8 >= outcomes.len());
    assert!(count(|it| it.finished_moves > 0) * 5 >= outcomes.len());
    assert!(count(|it| it.cancelled_moves > 0 && it.retargeted_moves > 0) > 0);
    assert!(count(|it| it.finished_plans > 0 && it.factor_changes > 0) > 0);
    assert!(count(|it| it.removed_brokers > 0) > 0);
    assert!(count(|it| it.lost_brokers > 0) > 0);
    assert!(count(|it| it.throttle_waits > 0) > 0);
    assert!(count(|it| it.redirected_fetches > 0) * 4 >= outcomes.len());
    assert!(count(|it| it.share_confirmations > 0 && it.share_redeliveries > 0) * 10 >= outcomes.len());
    assert!(count(|it| it.ordered_deliveries > 0) > 0 && count(|it| it.delayed_deliveries > 0) > 0);
    assert!(count(|it| it.share_consumer_crashes > 0 && it.dead_letters > 0) > 0);
    assert!(count(|it| it.expired_segments > 0 && it.overtaken_followers > 0 && it.overtaken_consumers > 0) > 1);
    assert!(count(|it| it.standby_claims > 0) > 0);
    assert!(count(|it| it.warmup_claims > 0) > 0);
    assert!(count(|it| it.cold_reads > 0) > 0);
    assert!(count(|it| it.tiered_reads > 0 && it.tier_restarts > 0 && it.store_failures > 0) > 1);
    assert!(count(|it| it.directory_moves > 0) > 1);
    assert!(count(|it| it.ledger_restarts > 0 && it.acknowledged_after_loss > 0) > 0);
    assert!(count(|it| it.waiting_commands > 0) > 0 && count(|it| it.backlogged_batches > 0) > 0);
    assert!(count(|it| it.parked_fetches > 0) > 0);
    assert!(count(|it| it.damaged_leaders > 0) > 0 && count(|it| it.damaged_headers > 0) > 0);
}

#[test]
fn mirrors_are_promoted_or_failed_over_and_then_written_to() {
    let options = Options {
        mirroring: Some(Switch::On),
        sharing: Some(Switch::Off),
        ..plain()
    };
    let outcomes = outcomes(0..24, options);
    for outcome in &outcomes {
        assert_eq!(
            outcome.violation, None,
            "seed {} with --mirroring on --sharing off --tiering off --disks off",
            outcome.plan.seed
        );
    }
    let any = |happened: fn(&Counts) -> bool| outcomes.iter().any(|outcome| happened(&outcome.counts));
    assert!(any(|it| it.refused_promotions > 0
        && it.promotions > 0
        && it.batches_after_seal > 0));
    assert!(any(|it| it.failover_aborts > 0));
    assert!(any(|it| it.mirrored_batches > 0 && it.transactions > 0));
    assert!(any(|it| it.late_mirror_writes > 0));
    assert!(any(|it| it.failed_mirrors > 0));
    assert!(any(|it| it.skipped_offsets > 0 && it.skip_resets > 0));
    assert!(any(|it| it.compared_records > 0 && it.mirrored_batches > 0));
    assert!(any(|it| it.freed_disks > 0));
}

#[test]
fn a_careless_operator_destroys_no_records() {
    let options = Options {
        careless: Some(Switch::On),
        mirroring: Some(Switch::Off),
        ..plain()
    };
    let outcomes = outcomes((0..7).chain([8, 11, 13, 18, 22]), options);
    for outcome in &outcomes {
        let seed = outcome.plan.seed;
        assert_eq!(
            outcome.violation, None,
            "seed {seed} with --careless on --mirroring off --tiering off --disks off"
        );
    }
    let any = |happened: fn(&Counts) -> bool| outcomes.iter().any(|outcome| happened(&outcome.counts));
    assert!(any(|it| it.invalid_requests > 0));
    assert!(any(|it| it.quorum_recoveries > 0));
    assert!(any(|it| it.restored_backups > 0));
    assert!(any(|it| it.restored_topics > 0));
    assert!(any(|it| it.unregistered_brokers > 0));
    assert!(any(|it| it.forced_elections > 0));
    assert!(any(|it| it.batches_set_aside > 0));
}

#[test]
fn damaged_files_are_repaired() {
    let options = Options {
        corruption: Some(Switch::On),
        ..Options::default()
    };
    let outcomes = outcomes([0, 2, 3, 5].into_iter(), options);
    for outcome in &outcomes {
        assert_eq!(
            outcome.violation, None,
            "seed {} with --corruption on",
            outcome.plan.seed
        );
    }
    assert!(outcomes.iter().any(|outcome| outcome.counts.damaged_files > 0));
    assert!(outcomes.iter().any(|outcome| outcome.counts.filled_holes > 0));
    // A repair overlaps the read of a batch with a damaged leader epoch.
    let options = Options {
        old_copies: Some(Switch::On),
        ..options
    };
    assert_eq!(run(328_517_302, options, Keep::Nothing).violation, None);
}

#[test]
fn old_copies_and_lost_folders_lose_no_records() {
    let options = Options {
        old_copies: Some(Switch::On),
        ..Options::default()
    };
    let outcomes = outcomes([0, 3, 8].into_iter(), options);
    for outcome in &outcomes {
        assert_eq!(
            outcome.violation, None,
            "seed {} with --old-copies on",
            outcome.plan.seed
        );
    }
    let any = |happened: fn(&Counts) -> bool| outcomes.iter().any(|outcome| happened(&outcome.counts));
    assert!(any(|it| it.old_disks > 0));
    assert!(any(|it| it.old_folders > 0));
    assert!(any(|it| it.lost_folders > 0));
    // A restarted leader is unreachable, and its only eligible follower is an old copy.
    assert_eq!(run(1_208_228_171, Options::default(), Keep::Nothing).violation, None);
    // An old folder has uncommitted records below the high watermark of the broker's checkpoint.
    let options = Options {
        passing_faults: Some(Switch::On),
        ..options
    };
    for seed in [1_400_002_892, 328_507_238] {
        assert_eq!(run(seed, options, Keep::Nothing).violation, None, "seed {seed}");
    }
}

#[test]
fn demotions_lose_no_records() {
    let options = Options {
        demotions: Some(Switch::On),
        ..Options::default()
    };
    // A disk is freed, a demoted broker's directory is drained, and a directory fails while its replica's move commits.
    for outcome in outcomes([860_108, 860_310, 860_788].into_iter(), options) {
        assert_eq!(
            outcome.violation, None,
            "seed {} with --demotions on",
            outcome.plan.seed
        );
        assert!(outcome.counts.demotions > 0);
    }
}

#[test]
fn passing_faults_need_no_restart() {
    let options = Options {
        passing_faults: Some(Switch::On),
        ..plain()
    };
    let outcomes = outcomes((0..5).chain([50, 124]), options);
    for outcome in &outcomes {
        let seed = outcome.plan.seed;
        assert_eq!(
            outcome.violation, None,
            "seed {seed} with --passing-faults on --tiering off --disks off"
        );
    }
    let any = |happened: fn(&Counts) -> bool| outcomes.iter().any(|outcome| happened(&outcome.counts));
    assert!(any(|it| it.reopened_logs > 0));
    assert!(any(|it| it.postponed_writes > 0));
    assert!(any(|it| it.handovers > 0));
}

#[test]
fn tiers_and_disks_survive_unclean_elections_and_quorum_recoveries() {
    let options = Options {
        tiering: Some(Switch::On),
        disks: Some(Switch::On),
        careless: Some(Switch::On),
        mirroring: Some(Switch::Off),
        ..Options::default()
    };
    let outcomes = outcomes([0, 1, 2, 4, 5, 14, 20, 38].into_iter(), options);
    for outcome in &outcomes {
        let seed = outcome.plan.seed;
        assert_eq!(
            outcome.violation, None,
            "seed {seed} with --tiering on --disks on --careless on --mirroring off"
        );
    }
    let any = |happened: fn(&Counts) -> bool| outcomes.iter().any(|outcome| happened(&outcome.counts));
    assert!(any(|it| it.adoptions > 0));
    assert!(any(|it| it.overruled_leaders > 0));
    assert!(any(|it| it.expired_tiers > 0 && it.deleted_objects > 0));
    assert!(any(|it| it.ended_tiers > 0));
    assert!(any(|it| it.failed_disks > 0));
    assert!(any(|it| it.spare_logs > 0));
    assert!(any(|it| it.discarded_copies > 0));
}

#[test]
fn harmless_runs_raise_no_alarm() {
    // An abort marker ends no transaction; a broker is elected just after it has lost its disk; and a deposed
    // coordinator leads again, and commits its removal of a member.
    let seeds = [1_364_525_445, 1_364_528_502, 1_208_230_107];
    for outcome in outcomes(seeds.into_iter(), Options::default()) {
        assert_eq!(outcome.violation, None, "seed {}", outcome.plan.seed);
    }
    // One of an object's two copies has vanished.
    assert_eq!(klamm_sim::lives::run(1_939_121_445).broken, None);
}

#[test]
fn a_seed_twice_is_the_same_run() {
    let [one, other] = [(); 2].map(|()| run(5, Options::default(), Keep::All));
    assert_eq!(one.lines, other.lines);
    assert_eq!((one.counts, one.digest), (other.counts, other.digest));
    assert!(one.counts.finished_plans > 0, "the planner must be part of the run");
    let another = run(8, Options::default(), Keep::All);
    assert_ne!(one.digest, another.digest);
}

#[test]
fn a_timeline_does_not_change_the_run() {
    let [silent, told] = [Keep::Nothing, Keep::Last].map(|keep| run(3, Options::default(), keep));
    assert_eq!(silent.counts, told.counts);
}

/// The plan that a failure prints can be parsed and run again.
#[test]
fn the_plan_of_a_seed_is_the_same_run() {
    for seed in 0..5 {
        let drawn = run(seed, Options::default(), Keep::All);
        let plan: Plan = drawn.plan.to_string().parse().expect("a plan is read back");
        let given = run_plan(plan, Keep::All);
        assert_eq!(drawn.lines, given.lines, "seed {seed}");
    }
}

#[test]
fn clusters_that_share_a_bucket_keep_their_promises() {
    let mut events = std::collections::BTreeSet::new();
    // The last seeds have two origins of one partition, a log start inside an untiered batch, an empty tier that
    // loses its manifest, a lost page with an inherited object, a rebuild beside an abandoned branch, and a rebuild
    // after inherited objects have expired.
    for seed in (0..6).chain([16, 576, 425, 153_227_421, 153_228_331, 1_939_093_356]) {
        let outcome = klamm_sim::lives::run(seed);
        assert_eq!(outcome.broken, None, "klamm-sim --lives --seed {seed}");
        events.extend(outcome.counts.into_keys());
    }
    for event in [
        "is restored",
        "is promoted",
        "becomes independent",
        "takes over",
        "recovers its quorum",
        "repairs",
        "commits",
        "compacts",
        "stops writing",
        "reclaims the bucket",
        "has a point compared",
    ] {
        assert!(events.contains(event), "no cluster {event}");
    }
    assert_eq!(klamm_sim::lives::run(0).story, klamm_sim::lives::run(0).story);
}
