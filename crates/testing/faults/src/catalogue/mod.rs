//! All faults that can be run, and the checklist that they come from. One entry of the checklist may have several
//! faults.

mod disks;
mod network;
mod operations;
mod processes;
mod queues;
mod slow_nodes;
mod storage;
mod transactions;

use crate::fault::Fault;

/// All faults, in the order of the checklist.
pub fn faults() -> impl Iterator<Item = &'static Fault> {
    let lists = [
        processes::FAULTS,
        processes::OF_MEMBERS,
        network::FAULTS,
        disks::FAULTS,
        operations::FAULTS,
        transactions::FAULTS,
        queues::FAULTS,
        storage::FAULTS,
        slow_nodes::FAULTS,
    ];
    let mut all: Vec<&Fault> = lists.into_iter().flatten().collect();
    all.sort_by_key(|fault| fault.number);
    all.into_iter()
}

/// The faults with this name or number.
pub fn chosen(word: &str) -> Vec<&'static Fault> {
    let number: Option<u32> = word.parse().ok();
    let meant = |fault: &&Fault| fault.name == word || Some(fault.number) == number;
    faults().filter(meant).collect()
}

/// One line of the checklist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry {
    pub number: u32,
    pub happens: &'static str,
    pub holds: &'static str,
}

const fn entry(number: u32, happens: &'static str, holds: &'static str) -> Entry {
    Entry { number, happens, holds }
}

/// What may happen to a cluster, and what must hold then. The results list each entry, run or not. Every entry
/// also requires that no acknowledged record is lost, duplicated or reordered. The first entry is the baseline.
#[rustfmt::skip]
pub const CHECKLIST: &[Entry] = &[
    entry(0, "no fault (baseline)", "no produce fails; the load's own gaps are included in every other row"),
    entry(1, "a partition leader is killed", "writes continue on another replica"),
    entry(2, "a leader gets SIGTERM", "leadership moves first; no produce fails"),
    entry(3, "a follower is killed", "writes continue; the follower leaves the ISR"),
    entry(4, "the active controller is killed", "clients continue; metadata changes resume within a second"),
    entry(5, "a node that is leader, active controller and coordinator is killed", "writes, metadata changes and groups continue"),
    entry(6, "two of three nodes are killed", "no write is acknowledged during the outage; recovery is automatic"),
    entry(7, "all nodes are killed and restarted", "every acknowledged record survives"),
    entry(8, "all machines lose power at once and drop unsynced writes", "`fsync` loses nothing; with `replicated` the loss is bounded and reported"),
    entry(9, "the last ISR member loses power", "replicas with intact logs are elected first"),
    entry(10, "a broker is in a crash loop", "the others keep 80 % of their throughput"),
    entry(11, "a leader is paused and resumed", "its stale acknowledgements have no effect"),
    entry(12, "the active controller is paused and resumed", "its stale decisions have no effect"),
    entry(13, "a client is paused with a request in flight", "no duplicates when it resumes"),
    entry(14, "a leader is partitioned from its followers but not from clients", "it acknowledges nothing, and later truncates its log"),
    entry(15, "a leader is partitioned from the controllers only", "two leaders never acknowledge at the same time"),
    entry(16, "clients are partitioned from one broker", "only requests to that broker fail"),
    entry(17, "packets pass in one direction only", "no split brain"),
    entry(18, "two nodes cannot reach each other, but a third reaches both", "writes continue without endless elections"),
    entry(19, "the network fails and recovers every 3 s", "elections stay bounded; the high watermark never decreases"),
    entry(20, "packets are dropped, delayed, duplicated, reordered and corrupted", "corruption is detected; order is preserved"),
    entry(21, "one follower's link is limited to 1 Mbit/s", "the follower leaves the ISR and rejoins; producers do not wait for it"),
    entry(22, "every connection is reset once", "clients see only a delay"),
    entry(23, "a leader's disk is full", "producers get a retriable error; reads continue; writes resume without a restart"),
    entry(24, "a follower's disk is full", "the follower leaves the ISR, and rejoins once space is free"),
    entry(25, "the active controller's disk is full", "the other controllers carry on"),
    entry(26, "writes fail with EIO, or one fsync does", "the replica stops; unsynced records are never served"),
    entry(27, "a disk stalls for 10 s", "the stall is detected and leadership moves"),
    entry(28, "a bit flips in a closed segment of one replica", "the corruption is reported and repaired; the corrupt replica is not elected"),
    entry(29, "a log's tail, a page, its indexes or its epochs are missing at startup", "the log is repaired or copied again, without gaps"),
    entry(30, "a broker's data directory is deleted", "its replicas start empty and join the ISR after catching up"),
    entry(31, "a broker restarts from an old disk backup", "the stale copy is detected, and joins the ISR after catching up"),
    entry(32, "a clock jumps by an hour, or back and forth", "no elections; no recent data is deleted"),
    entry(33, "a broker rejoins 1 GiB behind, under load", "it catches up while producers keep 80 % of their throughput"),
    entry(34, "replicas are reassigned while nodes are killed", "each move completes or rolls back; at most one replica is missing"),
    entry(35, "a topic is deleted and recreated while a broker is down", "old records never reappear"),
    entry(36, "partitions are added and settings changed while a leader is killed", "each change is applied once"),
    entry(37, "an operator forces an unclean election", "clients detect the truncation; only the lost tail is missing"),
    entry(38, "rolling restart under load", "no produce fails; each pause is short"),
    entry(39, "a dead voter is replaced", "the quorum stays available"),
    entry(40, "a group member is killed, paused or duplicated", "each partition has one owner; the group stabilises"),
    entry(41, "the coordinator moves during a rebalance", "members keep or regain their partitions"),
    entry(42, "an offset commit is lost, or its coordinator dies before responding", "records may be redelivered, but none is skipped"),
    entry(43, "a transactional producer is killed, an old one returns", "`read_committed` consumers see all of a transaction or none of it"),
    entry(44, "logs are compacted while leaders change", "each key keeps its latest value and its offset"),
    entry(45, "a firewall rejects traffic between a leader and the controllers", "the leader is fenced, and serves again within a second of the rule's removal"),
    entry(46, "large batches cross a slow link", "every batch arrives; with demotions off, the ISR does not shrink; other writes continue"),
    entry(47, "a leader or transaction coordinator is killed, paused, partitioned or out of disk space, or all nodes restart", "transactions continue and stay atomic; workers process each record once"),
    entry(48, "producers send faster than the disks write", "the producers slow down; no replica leaves the ISR, and other writes continue"),
    entry(49, "the disk of a move's target fills up", "no produce fails; the moves wait, and finish once space is free"),
    entry(50, "a broker is lost for good", "self-healing rebuilds its replicas on the other brokers"),
    entry(51, "a leader's disk fills up and stays full", "leadership moves, and writes continue on the other replicas"),
    entry(52, "a follower that serves a consumer is partitioned from the other nodes", "the consumer continues on the leader without an offset reset, and returns later"),
    entry(53, "a leader of a queue is killed or paused", "deliveries continue; no confirmed record returns, and none is skipped"),
    entry(54, "the coordinator of a share group is killed", "deliveries continue; confirmed acknowledgements survive"),
    entry(55, "a queue consumer is killed while it holds records", "another member gets the records: at once if it shares the partition, otherwise after its next heartbeat"),
    entry(56, "the partitions of a queue move to another broker", "deliveries continue; no confirmed record returns, and none is skipped"),
    entry(57, "an EndTxn request is delayed into the producer's next transaction", "the request does not end that transaction, with either transaction protocol"),
    entry(58, "one of a broker's two disks dies", "its partitions get new leaders as after a kill; those on the other disk are untouched"),
    entry(59, "one of a broker's two disks hangs", "its partitions get new leaders, and the disk goes offline; those on the other disk are untouched"),
    entry(60, "the bucket, a shared folder, hangs or fails", "writes, recent reads, failovers and restarts continue; afterwards uploads resume, and every offset is readable"),
    entry(61, "a firewall drops traffic to a leader's gRPC port, but its heartbeats pass", "leadership moves to a replica that the others can reach"),
    entry(62, "each sync of one node takes 600 ms", "the node is demoted and named; writes continue without it"),
    entry(63, "a node is frozen for 0.8 of each second", "the node is demoted and named; writes continue without it"),
    entry(64, "one node's links lose 10 % of their packets", "the node is demoted and named; writes continue without it"),
    entry(65, "a leader's outbound links are limited to 1 Mbit/s", "the leader is demoted and named, not its followers"),
    entry(66, "a node's session times out again and again", "the node is demoted and named"),
    entry(67, "a healthy node is killed while a slow one is demoted", "the demoted node rejoins the ISRs, and writes continue"),
];

#[cfg(test)]
mod tests {
    use crate::fault::{Act, Ask, Loss, Step, Target, flat};

    use super::*;

    #[test]
    fn names_are_unique_and_numbers_those_of_the_checklist() {
        for (index, fault) in faults().enumerate() {
            assert_eq!(chosen(fault.name), [fault]);
            assert!(faults().take(index).all(|other| other.name != fault.name));
            assert!(
                CHECKLIST.iter().any(|line| line.number == fault.number),
                "{}",
                fault.name
            );
        }
        assert_eq!(chosen("29").len(), 4);
        assert!(chosen("no such").is_empty());
    }

    /// Tracks whether the nodes run when a step begins, as far as the earlier steps tell.
    fn walk(steps: &[Step], running: &mut bool) {
        let mut others = true;
        for step in steps {
            match step {
                Step::Kill | Step::KillWithAddress | Step::Terminate => {
                    assert!(*running, "{steps:?}");
                    *running = false;
                }
                Step::Start | Step::CatchUp(_) => {
                    assert!(!*running, "{steps:?}");
                    *running = true;
                }
                Step::Damage(_) | Step::LosePower => assert!(!*running, "{steps:?}"),
                Step::Each(inner) => {
                    let mut one = *running;
                    walk(inner, &mut one);
                    assert!(one);
                }
                Step::Others(inner) | Step::Another(inner) => walk(inner, &mut others),
                Step::Times(_, inner) => walk(inner, running),
                _ => {}
            }
        }
        assert!(others, "{steps:?} leave others down");
    }

    #[test]
    fn every_fault_leaves_the_cluster_whole() {
        for fault in faults() {
            let mut running = true;
            walk(fault.steps, &mut running);
            assert_eq!(running, !fault.loses_victims(), "{}", fault.name);
            let steps = flat(fault.steps);
            let count = |wanted: &dyn Fn(&Step) -> bool| steps.iter().filter(|step| wanted(step)).count();
            let same = |bad: &dyn Fn(&Step) -> bool, good: &dyn Fn(&Step) -> bool| {
                assert_eq!(count(bad), count(good), "{}", fault.name);
            };
            let breaks = |step: &Step| matches!(step, Step::LinkFault(..) | Step::Trouble(_) | Step::KillWithAddress);
            same(&breaks, &|step| matches!(step, Step::Clear | Step::Mend));
            same(&|step| matches!(step, Step::Outage(_)), &|step| {
                *step == Step::OutageOver
            });
            same(&|step| *step == Step::Pause, &|step| *step == Step::Resume);
            same(&|step| matches!(step, Step::Fill | Step::FillAlmost), &|step| {
                *step == Step::Free
            });
            same(&|step| *step == Step::Starve, &|step| *step == Step::StopStarving);
            same(&|step| *step == Step::PauseClient, &|step| *step == Step::ResumeClient);
            same(&|step| matches!(step, Step::Member(Act::Kill(_))), &|step| {
                matches!(step, Step::Member(Act::Start(_)))
            });
            same(&|step| matches!(step, Step::Member(Act::Pause(_))), &|step| {
                matches!(step, Step::Member(Act::Resume(_)))
            });
            assert_eq!(steps.last(), Some(&Step::InSync), "{}", fault.name);
        }
    }

    #[test]
    fn who_is_hit_beside_the_load_is_there() {
        for fault in faults() {
            let steps = flat(fault.steps);
            let has = |wanted: fn(&Step) -> bool| steps.iter().any(wanted);
            assert_eq!(
                has(|step| *step == Step::PauseClient),
                fault.with_client,
                "{}",
                fault.name
            );
            assert_eq!(
                has(|step| matches!(step, Step::Member(_))),
                fault.members.is_some(),
                "{}",
                fault.name
            );
            if fault.target == Target::TransactionCoordinator {
                assert!(fault.with_transactions, "{}", fault.name);
            }
            let elects = has(|step| *step == Step::Ask(Ask::UncleanElection));
            assert_eq!(elects, fault.loss == Loss::BeyondChosen, "{}", fault.name);
            if matches!(fault.loss, Loss::Newest(_)) {
                assert!(
                    fault.configs.contains(&("klamm.durability", "replicated")),
                    "{}",
                    fault.name
                );
            }
            if has(|step| matches!(step, Step::CatchUp(_))) {
                let place = |wanted: fn(&Step) -> bool| steps.iter().position(wanted);
                let down = place(|step| matches!(step, Step::Kill | Step::Terminate));
                let behind = place(|step| *step == Step::FallBehind);
                let usual = place(|step| matches!(step, Step::Usual(_)));
                assert!(down < behind && behind < usual, "{}", fault.name);
            }
        }
    }

    #[test]
    fn every_number_is_there_once() {
        let numbers: Vec<u32> = CHECKLIST.iter().map(|line| line.number).collect();
        assert_eq!(numbers, (0..=67).collect::<Vec<_>>());
    }
}
