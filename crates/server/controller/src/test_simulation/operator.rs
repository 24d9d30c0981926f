//! A careless operator, who adds and removes voters at any moment, and often names the wrong node or store.
//!
//! The planned faults all end, which would hide a change that makes the quorum depend on a dead node. So each run
//! finishes with outages in which the dead nodes stay down until the quorum has committed a write without them.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use klamm_types::{NodeId, Uuid};
use tokio::time::sleep;

use super::clients::Client;
use super::node::address;
use super::world::{HEALING_MS, World};
use super::{Loss, below, number};
use crate::tests::harness::registration;
use crate::tests::members::voters;
use crate::{ControllerClient, VoterAction, VoterChange};

const OUTAGES: u32 = 2;
/// Longer than any outage, so that only [`World::heal`] restarts a node.
const DOWNTIME_MS: u64 = 10 * HEALING_MS;

fn draw_change(nodes: &[NodeId], voters: &[NodeId]) -> VoterChange {
    let is_mistake = || below(10) == 0;
    let node_id = if is_mistake() {
        NodeId(99)
    } else {
        nodes[below(nodes.len() as u64) as usize]
    };
    VoterChange {
        node_id,
        store_id: is_mistake().then(|| Uuid::from_u128(number())),
        action: if voters.contains(&node_id) == is_mistake() {
            VoterAction::Add
        } else {
            VoterAction::Remove
        },
    }
}

impl Client {
    /// Changes voters during the planned faults. A removal with an unknown outcome counts against `voters_min`.
    pub async fn operate(self, nodes: Vec<NodeId>, voters_min: usize) -> turmoil::Result {
        let client = self.connect();
        let mut removed_perhaps = BTreeSet::new();
        while !self.stopping.get() {
            sleep(Duration::from_millis(200 + below(1_200))).await;
            let Ok(quorum) = client.describe_quorum(Duration::from_secs(1)).await else {
                continue;
            };
            let voters = voters(&quorum);
            let change = draw_change(&nodes, &voters);
            if change.action == VoterAction::Remove {
                let stays = |id: &&NodeId| **id != change.node_id && !removed_perhaps.contains(*id);
                if voters.iter().filter(stays).count() < voters_min {
                    continue;
                }
                removed_perhaps.insert(change.node_id);
            }
            if self.request(&client, change).await && change.action == VoterAction::Add {
                removed_perhaps.remove(&change.node_id);
            }
        }
        self.history.borrow_mut().operator_is_done = true;
        Ok(())
    }

    /// Sends several changes at once, often before the leader has missed a heartbeat, and then commits a write.
    async fn operate_in_outage(self, changes: Vec<VoterChange>) -> turmoil::Result {
        let client = self.connect();
        sleep(Duration::from_millis(below(2) * below(1_500))).await;
        join_all(changes.into_iter().map(|change| self.request(&client, change))).await;
        let write = registration(1_000 * self.number as i32, number(), "nowhere:1");
        loop {
            let answer = client
                .submit(write.clone(), Duration::from_secs(1) + super::sync_time() * 4)
                .await;
            if answer.is_ok_and(|reply| reply.error_code == 0) {
                self.history.borrow_mut().operator_is_done = true;
                return Ok(());
            }
            sleep(Duration::from_millis(500)).await;
        }
    }

    /// Returns whether the change was confirmed.
    async fn request(&self, client: &ControllerClient, change: VoterChange) -> bool {
        let result = client.change_voters(change, Duration::from_secs(3)).await;
        let outcome = result.as_ref().map_or_else(ToString::to_string, |()| "done".into());
        let mut history = self.history.borrow_mut();
        history.voter_changes += u64::from(result.is_ok());
        history.unsafe_changes += u64::from(outcome.contains("no live majority"));
        let VoterChange { action, node_id, .. } = change;
        history.timeline.say(format!("{action:?} voter {node_id}: {outcome}"));
        result.is_ok()
    }
}

impl World {
    /// Checks that no request stops a quorum that has survived the loss of some nodes.
    pub fn run_outages(&mut self) -> Result<(), String> {
        let nodes: Vec<NodeId> = self.nodes.keys().copied().collect();
        for outage in 0..OUTAGES {
            self.until(HEALING_MS, "the voters do not settle", World::is_settled)?;
            let voters = self.voters();
            self.kill_minority(nodes.clone(), &voters);
            let changes = (0..=below(3)).map(|_| draw_change(&nodes, &voters)).collect();
            let operator = Client {
                number: 100 + outage,
                controllers: nodes.iter().map(|&id| (id, address(id))).collect(),
                history: self.history.clone(),
                stopping: Default::default(),
            };
            self.history.borrow_mut().operator_is_done = false;
            self.sim
                .client(format!("operator{outage}"), operator.operate_in_outage(changes));
            self.until(HEALING_MS, "no progress after the operator's requests", |world| {
                world.history.borrow().operator_is_done
            })?;
            self.heal();
        }
        self.until(HEALING_MS, "the voters do not settle", World::is_settled)
    }

    /// Whether no change is under way. A node that dies in the middle of a change may legitimately stop the quorum.
    fn is_settled(&self) -> bool {
        let is_idle = self.nodes.values().all(|setup| {
            let observed = setup.observed.borrow();
            let running = observed
                .controller
                .as_ref()
                .and_then(|controller| controller.node.running());
            running.is_some_and(|running| running.changing.try_lock().is_ok())
        });
        self.history.borrow().operator_is_done && is_idle && self.is_whole()
    }

    fn voters(&self) -> Vec<NodeId> {
        let members = self.nodes[&NodeId(1)].members().expect("every node is a member");
        let voters = members.voter_ids().filter_map(|id| members.get_node(&id));
        voters.map(|member| member.node_id).collect()
    }

    /// Kills as many voters as the quorum tolerates, and about half of the observers.
    fn kill_minority(&mut self, mut nodes: Vec<NodeId>, voters: &[NodeId]) {
        nodes.sort_by_cached_key(|_| number::<u64>());
        let minority = nodes
            .iter()
            .filter(|id| voters.contains(id))
            .take((voters.len() - 1) / 2);
        let observers = nodes.iter().filter(|id| !voters.contains(id) && below(2) == 0);
        for &id in minority.chain(observers) {
            self.crash(id, DOWNTIME_MS, Loss::Some);
        }
    }
}
