//! Controllers with slow or cut links: large entries and snapshots get through, and nobody is left behind.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use klamm_metadata_records::requests::controller_request::Request;
use klamm_transport::NodeIdentity;
use klamm_types::{Incarnation, NodeId};
use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::{Instant, sleep, timeout};

use super::network::Limited;
use super::node::{self, Setup, address, name};
use super::world::memory_folder;
use super::{Planted, Simulation, number};
use crate::store::codec::ENTRY_BYTES_MAX;
use crate::tests::harness::registration;
use crate::{Controller, ControllerClient, MetadataEvent, Timing};

const LIMIT: Duration = Duration::from_secs(120);

/// Three controllers, and a fourth that joins when `joins` is set.
#[derive(Clone)]
struct Quorum {
    nodes: BTreeMap<NodeId, Setup>,
    client: ControllerClient,
    joins: Rc<Cell<bool>>,
}

const JOINING: NodeId = NodeId(4);

/// Runs `story` as a client of the quorum.
fn tell<Story: Future<Output = ()> + 'static>(story: impl FnOnce(Quorum) -> Story + 'static) {
    // This variable can plant the bug again, to check that the tests then fail.
    let planted = std::env::var("KLAMM_PLANTED").is_ok_and(|bug| bug == "TransfersWithDeadline");
    let _simulation = Simulation::begin(7, planted.then_some(Planted::TransfersWithDeadline));
    let _limited = Limited::begin();
    let folder = memory_folder();
    let mut sim = turmoil::Builder::new()
        .rng_seed(7)
        .tick_duration(Duration::from_millis(1))
        .simulation_duration(Duration::from_secs(600))
        .min_message_latency(Duration::ZERO)
        .max_message_latency(Duration::from_millis(2))
        .tcp_capacity(1 << 20)
        .build();
    let founders: BTreeMap<NodeId, String> = (1..=3).map(|id| (NodeId(id), address(NodeId(id)))).collect();
    let joins = Rc::new(Cell::new(false));
    let mut nodes = BTreeMap::new();
    for id in (1..=4).map(NodeId) {
        let timing = Timing {
            snapshot_entries: 16,
            log_entries_kept: 2,
            ..Timing::default()
        };
        let setup = Setup::new(id, folder.path(), &founders, timing);
        let (host, may_join) = (setup.clone(), joins.clone());
        sim.host(name(id), move || {
            let (host, may_join) = (host.clone(), may_join.clone());
            async move {
                while id == JOINING && !may_join.get() {
                    sleep(Duration::from_millis(10)).await;
                }
                node::run(host).await
            }
        });
        nodes.insert(id, setup);
    }
    sim.client("client", async move {
        let identity = NodeIdentity::new(NodeId(100), Incarnation::from_u128(number()), None);
        let client = ControllerClient::new(founders, identity, super::network::dialer())?;
        story(Quorum { nodes, client, joins }).await;
        Ok(())
    });
    sim.run().unwrap();
}

impl Quorum {
    fn controller(&self, id: NodeId) -> Option<Controller> {
        self.nodes[&id].observed.borrow().controller.clone()
    }

    fn leader(&self) -> Controller {
        let mut controllers = self.nodes.keys().filter_map(|id| self.controller(*id));
        controllers.find(Controller::is_active).expect("a controller is active")
    }

    /// From now on, everything that a controller sends shares a slow link.
    fn slow_down(&self, megabits_per_second: u64) {
        for id in self.nodes.keys() {
            Limited::set_rate(turmoil::lookup(name(*id)), megabits_per_second * 1_000_000 / 8);
        }
    }

    /// Registers a broker whose rack name has `bytes` bytes. Returns the entry's index and how long it took.
    async fn write(&self, broker: i32, bytes: usize) -> (u64, Duration) {
        let mut request = registration(broker, number(), "nowhere:1");
        if let Request::RegisterBroker(request) = &mut request {
            request.rack = Some("r".repeat(bytes));
        }
        let begun = Instant::now();
        let reply = self.client.submit(request, LIMIT).await.expect("an answer");
        assert_eq!(reply.error_code, 0, "{}", reply.error_message);
        (reply.applied_index, begun.elapsed())
    }

    /// Makes the leader write a snapshot that has the entry, and purge the log before it.
    async fn make_snapshot(&self, index: u64) {
        let raft = self.leader().node.running().expect("the leader runs").raft;
        let mut metrics = raft.metrics();
        let made = async {
            while metrics
                .borrow_watched()
                .purged
                .is_none_or(|purged| purged.index + 4 < index)
            {
                raft.trigger().snapshot().await.unwrap();
                metrics.changed().await.unwrap();
            }
        };
        timeout(LIMIT, made).await.expect("a snapshot is made");
    }

    fn has_applied(&self, id: NodeId, index: u64) -> bool {
        let controller = self.controller(id);
        controller.is_some_and(|controller| *controller.node.feed.watch().borrow() >= index)
    }

    async fn wait_for_applied(&self, id: NodeId, index: u64) {
        let begun = Instant::now();
        while !self.has_applied(id, index) {
            assert!(begun.elapsed() < LIMIT, "entry {index} does not arrive at node {id}");
            sleep(Duration::from_millis(10)).await;
        }
    }
}

/// Almost the largest entry that is allowed.
const LARGE: usize = ENTRY_BYTES_MAX - 4 * 1024;

#[test]
fn the_largest_entry_gets_through() {
    tell(|quorum| async move {
        quorum.write(10, 1).await;
        let leader = quorum.leader();
        let mut acting = leader.node.acting.subscribe();
        acting.mark_unchanged();
        quorum.slow_down(20);
        let (index, took) = quorum.write(11, LARGE).await;
        for id in (1..=3).map(NodeId) {
            quorum.wait_for_applied(id, index).await;
        }
        println!("an entry of {LARGE} bytes was committed after {took:?}");
        assert!(!acting.has_changed().unwrap(), "the leader was missed");
    });
}

/// The snapshot takes longer than openraft's limit for it, and meanwhile far more entries are written than stay in the
/// log. The link has a quarter of 20 Mbit/s, so that a quarter of the data is enough.
#[test]
fn a_large_snapshot_gets_through_while_entries_are_written() {
    tell(|quorum| async move {
        let mut last = 0;
        for broker in 10..22 {
            (last, _) = quorum.write(broker, LARGE).await;
        }
        let mut acting = quorum.leader().node.acting.subscribe();
        acting.mark_unchanged();
        quorum.make_snapshot(last).await;
        quorum.slow_down(5);
        let begun = Instant::now();
        quorum.joins.set(true);
        let mut slowest = Duration::ZERO;
        let mut broker = 1_000;
        while !quorum.has_applied(JOINING, last) {
            assert!(begun.elapsed() < LIMIT, "the snapshot does not arrive");
            let (_, took) = quorum.write(broker, 1).await;
            slowest = slowest.max(took);
            broker += 1;
            sleep(Duration::from_millis(500)).await;
        }
        println!(
            "the snapshot arrived after {:?}; the slowest write took {slowest:?}",
            begun.elapsed()
        );
        let (index, _) = quorum.write(9, 1).await;
        quorum.wait_for_applied(JOINING, index).await;
        assert!(!acting.has_changed().unwrap(), "the leader was missed");
        assert!(slowest < Duration::from_secs(1), "a write took {slowest:?}");
    });
}

#[test]
fn a_broker_leaves_a_metadata_source_that_is_cut_off_from_the_quorum() {
    tell(|quorum| async move {
        quorum.write(10, 1).await;
        let mut follower = quorum.client.follow_metadata(0);
        let source = loop {
            if let Some(MetadataEvent::Committed { source, .. }) = follower.next().await {
                break source;
            }
        };
        let others = || (1..=3).map(NodeId).filter(|&id| id != source);
        others().for_each(|other| turmoil::partition(name(source), name(other)));
        let is_active = |id| quorum.controller(id).is_some_and(|controller| controller.is_active());
        while is_active(source) || !others().any(is_active) {
            sleep(Duration::from_millis(10)).await;
        }
        let (written, _) = quorum.write(11, 1).await;
        let arrives = async {
            while !matches!(follower.next().await, Some(MetadataEvent::Batch { index, .. }) if index >= written) {}
        };
        timeout(Duration::from_secs(5), arrives)
            .await
            .expect("the entry arrives");
    });
}
