//! Places new replicas: evenly over the brokers, and each partition over as many racks as possible.
//!
//! Live brokers come first, then those with the fewest replicas. A random starting point breaks ties, so that small
//! topics do not all begin on the same broker. Cordoned brokers get no replicas. Each leader gets varying followers,
//! so that many brokers share its partitions when it fails.

use std::collections::{BTreeMap, BTreeSet};

use klamm_types::{DirectoryId, ErrorCode, LeaderEpoch, NodeId, PartitionEpoch, counted};

use super::overlay::{Overlay, Refusal};
use crate::config::min_isr_for;
use crate::image::{Image, PartitionState};

/// The number of new partitions and their replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Wanted {
    pub partitions: usize,
    pub replication_factor: usize,
}

#[derive(Clone, Debug, Default)]
struct Load {
    /// Counts for the topic that is being placed; the other two are for the whole cluster.
    topic_leaders: usize,
    topic_replicas: usize,
    leaders: usize,
    replicas: usize,
    /// How often the broker follows each preferred leader, in this topic and in the whole cluster.
    topic_follows: BTreeMap<NodeId, usize>,
    follows: BTreeMap<NodeId, usize>,
}

#[derive(Clone, Debug)]
struct Candidate {
    broker: NodeId,
    rack: Option<String>,
    may_lead: bool,
    disk_full: bool,
    load: Load,
}

/// Returns replica lists for new partitions, taking the topic's existing ones into account. Fails if no broker may lead
/// or if there are fewer brokers than replicas.
pub(super) fn place(
    overlay: &mut Overlay,
    existing: &[Vec<NodeId>],
    wanted: Wanted,
) -> Result<Vec<Vec<NodeId>>, Refusal> {
    let mut candidates = candidates(overlay.image(), existing);
    let (available, factor) = (candidates.len(), wanted.replication_factor);
    let refuse = |why: String| {
        let text = format!("Unable to replicate the partition {factor} time(s): {why}");
        Err(Refusal::new(ErrorCode::InvalidReplicationFactor, text))
    };
    let cordoned = overlay.image().brokers().len() - available;
    if cordoned > 0 && available < factor {
        return refuse(format!(
            "Only {} can accept new replicas, with {cordoned} cordoned.",
            counted(available, "broker")
        ));
    }
    if !candidates.iter().any(|candidate| candidate.may_lead) {
        return refuse("All brokers are currently fenced or in controlled shutdown.".into());
    }
    if available < factor {
        return refuse(format!(
            "The target replication factor of {factor} cannot be reached because only {available} broker(s) are \
             registered."
        ));
    }
    let start = overlay.random() % candidates.len() as u64;
    candidates.rotate_left(usize::try_from(start).unwrap_or(0));
    let mut placed = Vec::with_capacity(wanted.partitions);
    for _ in 0..wanted.partitions {
        placed.push(place_one(
            overlay.image(),
            &mut candidates,
            &[],
            wanted.replication_factor,
        ));
    }
    even_out(&mut candidates, &mut placed);
    Ok(placed)
}

/// Leaders are chosen by their own counts, so the last ones can give a broker more of the topic's replicas than its
/// neighbours have. Such a broker passes follower replicas on, within its rack.
fn even_out(candidates: &mut [Candidate], placed: &mut [Vec<NodeId>]) {
    for replicas in placed.iter_mut().rev() {
        for position in 1..replicas.len() {
            let Some(from) = candidates.iter().position(|one| one.broker == replicas[position]) else {
                continue;
            };
            let (rack, count) = (&candidates[from].rack, candidates[from].load.topic_replicas);
            let takers = candidates.iter().enumerate().filter(|(_, other)| {
                let can_take = other.may_lead && !other.disk_full && !replicas.contains(&other.broker);
                other.load.topic_replicas + 1 < count && other.rack == *rack && can_take
            });
            if let Some((to, _)) = takers.min_by_key(|(_, other)| other.load.topic_replicas) {
                candidates[from].load.topic_replicas -= 1;
                candidates[to].load.topic_replicas += 1;
                replicas[position] = candidates[to].broker;
            }
        }
    }
}

/// Whether a new replica on this broker can start copying now.
pub(super) fn can_receive(image: &Image, broker: NodeId) -> bool {
    image.may_lead(broker) && !image.is_cordoned(broker) && !image.is_disk_full(broker)
}

/// Extends each replica list towards the replication factor, with the brokers that can receive replicas now.
pub(super) fn extend(image: &Image, lists: &[Vec<NodeId>], replication_factor: usize) -> Vec<Vec<NodeId>> {
    let mut candidates = candidates(image, lists);
    candidates.retain(|candidate| can_receive(image, candidate.broker));
    lists
        .iter()
        .map(|kept| place_one(image, &mut candidates, kept, replication_factor))
        .collect()
}

fn candidates(image: &Image, existing: &[Vec<NodeId>]) -> Vec<Candidate> {
    let mut loads: BTreeMap<NodeId, Load> = BTreeMap::new();
    for (_, _, state) in image.partitions() {
        for (position, &replica) in state.replicas.iter().enumerate() {
            let load = loads.entry(replica).or_default();
            load.replicas += 1;
            load.leaders += usize::from(position == 0);
            *load.follows.entry(state.replicas[0]).or_default() += 1;
        }
    }
    for replicas in existing {
        for (position, &replica) in replicas.iter().enumerate() {
            let load = loads.entry(replica).or_default();
            load.topic_replicas += 1;
            load.topic_leaders += usize::from(position == 0);
            *load.topic_follows.entry(replicas[0]).or_default() += 1;
        }
    }
    let brokers = image.brokers().iter();
    brokers
        .filter(|(broker, _)| !image.is_cordoned(**broker))
        .map(|(&broker, state)| Candidate {
            broker,
            rack: state.rack.clone(),
            may_lead: image.may_lead(broker),
            disk_full: state.disk_full,
            load: loads.remove(&broker).unwrap_or_default(),
        })
        .collect()
}

fn place_one(image: &Image, candidates: &mut [Candidate], kept: &[NodeId], replication_factor: usize) -> Vec<NodeId> {
    let mut chosen = kept.to_vec();
    let mut racks: BTreeMap<Option<String>, usize> = BTreeMap::new();
    for broker in kept.iter().filter_map(|&id| image.broker(id)) {
        *racks.entry(broker.rack.clone()).or_default() += 1;
    }
    while chosen.len() < replication_factor {
        let leads = chosen.is_empty();
        let free = candidates
            .iter_mut()
            .filter(|candidate| !chosen.contains(&candidate.broker));
        let best = free.min_by_key(|candidate| {
            let in_rack = racks.get(&candidate.rack).copied().unwrap_or(0);
            let load = &candidate.load;
            let counts = match chosen.first() {
                None => [
                    load.topic_leaders,
                    load.topic_replicas,
                    load.leaders,
                    load.replicas,
                    0,
                    0,
                ],
                Some(leader) => {
                    let [in_topic, in_cluster] =
                        [&load.topic_follows, &load.follows].map(|counts| counts.get(leader).copied().unwrap_or(0));
                    [
                        load.topic_replicas,
                        in_topic,
                        load.replicas,
                        in_cluster,
                        load.topic_leaders,
                        load.leaders,
                    ]
                }
            };
            (!candidate.may_lead, in_rack, candidate.disk_full, counts)
        });
        let Some(best) = best else {
            break;
        };
        best.load.topic_replicas += 1;
        best.load.replicas += 1;
        best.load.topic_leaders += usize::from(leads);
        best.load.leaders += usize::from(leads);
        *racks.entry(best.rack.clone()).or_default() += 1;
        chosen.push(best.broker);
        *best.load.topic_follows.entry(chosen[0]).or_default() += 1;
        *best.load.follows.entry(chosen[0]).or_default() += 1;
    }
    chosen
}

/// Checks the replica list that a request gives for a partition: all brokers must be registered and distinct, one must
/// be alive, and there must be as many as for the earlier partitions.
pub(super) fn check_assignment(
    image: &Image,
    partition: i32,
    replicas: &[NodeId],
    expected: Option<usize>,
    exempt: &[NodeId],
) -> Result<(), Refusal> {
    check_replicas(image, replicas, exempt)?;
    if let Some(expected) = expected.filter(|expected| *expected != replicas.len()) {
        return refuse_list(&format!(
            "a partition with {} replica(s), but this is not consistent with previous partitions, which have \
             {expected} replica(s).",
            replicas.len()
        ));
    }
    if !replicas.iter().any(|&broker| image.may_lead(broker)) {
        let text = format!(
            "All brokers specified in the manual partition assignment for partition {partition} are fenced or in \
             controlled shutdown."
        );
        return Err(Refusal::new(ErrorCode::InvalidReplicaAssignment, text));
    }
    Ok(())
}

/// Checks that the brokers are distinct and accept new replicas. Brokers in `exempt` already hold the partition or its
/// companion, so they may be cordoned or unregistered.
pub(super) fn check_replicas(image: &Image, replicas: &[NodeId], exempt: &[NodeId]) -> Result<(), Refusal> {
    if replicas.is_empty() {
        return refuse_list("an empty replica list.");
    }
    let mut seen = BTreeSet::new();
    for &broker in replicas {
        if !seen.insert(broker) {
            return refuse_list(&format!("the broker {broker} more than once."));
        }
        if exempt.contains(&broker) {
            continue;
        }
        if image.broker(broker).is_none() {
            return refuse_list(&format!("broker {broker}, but no such broker is registered."));
        }
        if image.is_cordoned(broker) {
            return refuse_list(&format!("broker {broker}, but that broker is cordoned."));
        }
    }
    Ok(())
}

fn refuse_list(what: &str) -> Result<(), Refusal> {
    let text = format!("The manual partition assignment includes {what}");
    Err(Refusal::new(ErrorCode::InvalidReplicaAssignment, text))
}

/// A new partition. All live replicas are in sync, because all logs are empty. The first sound one leads.
///
/// Nothing is committed while the ISR is below its minimum, so the replicas that are down then start in the ELR.
pub(super) fn new_partition(overlay: &mut Overlay, topic: &str, replicas: Vec<NodeId>) -> PartitionState {
    let mut state = PartitionState {
        directories: replicas.iter().map(|&broker| pick_directory(overlay, broker)).collect(),
        leader_epoch: LeaderEpoch(0),
        partition_epoch: PartitionEpoch(0),
        replicas,
        ..PartitionState::default()
    };
    let image = overlay.image();
    let registered = state.replicas.iter().filter(|&&id| image.broker(id).is_some());
    let (isr, others): (Vec<NodeId>, Vec<NodeId>) = registered.partition(|&&id| image.may_replica_lead(&state, id));
    let min_isr = min_isr_for(image.min_insync_replicas(topic), &state.replicas);
    if isr.len() < min_isr {
        state.elr = others;
    }
    let flaws = |&id: &NodeId| (image.is_replica_full(&state, id), image.is_demoted(id));
    state.leader = isr.iter().copied().min_by_key(flaws);
    state.isr = isr;
    image.leave_out_demoted(&mut state, min_isr);
    state
}

/// Picks the working directory with the fewest replicas, among those that are neither cordoned nor full if there are any.
/// A random starting point breaks ties.
pub(super) fn pick_directory(overlay: &mut Overlay, broker: NodeId) -> DirectoryId {
    let random = overlay.random();
    let image = overlay.image();
    let Some(state) = image.broker(broker).filter(|state| !state.directories.is_empty()) else {
        return DirectoryId::ZERO;
    };
    if let [only] = state.directories[..] {
        return only;
    }
    let flaws = |&id: &DirectoryId| {
        let is_full = state.directory(id).is_some_and(|directory| directory.full);
        (image.is_directory_cordoned(broker, id), is_full)
    };
    let mut candidates = state.directories.clone();
    candidates.rotate_left(usize::try_from(random % state.directories.len() as u64).unwrap_or(0));
    let fewest = candidates.iter().map(flaws).min();
    candidates.retain(|id| Some(flaws(id)) == fewest);
    overlay.fill_emptiest(&candidates).unwrap_or(DirectoryId::ZERO)
}
