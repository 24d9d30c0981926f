//! The proposal of `--generate`. As in Kafka, the proposal ignores where the replicas are now; `klamm cluster balance`
//! moves less data.

use std::collections::BTreeMap;

use anyhow::ensure;
use klamm_client::NodeId;

use super::file::Replicas;

/// The brokers that may get replicas, with their racks.
pub type Brokers = BTreeMap<NodeId, Option<String>>;

/// Spreads the partitions evenly over the brokers, and each partition over as many racks as possible.
pub fn propose(current: &Replicas, brokers: &Brokers) -> anyhow::Result<Replicas> {
    let with_rack = brokers.values().flatten().count();
    ensure!(
        with_rack == 0 || with_rack == brokers.len(),
        "Not all brokers have rack information. Add --disable-rack-aware in command line to make replica assignment \
         without rack information."
    );
    let ring: Vec<NodeId> = brokers.keys().copied().collect();
    let mut followers: BTreeMap<NodeId, usize> = BTreeMap::new();
    let mut proposal = Replicas::new();
    for (index, (key, replicas)) in current.iter().enumerate() {
        let (factor, available) = (replicas.len().max(1), ring.len());
        ensure!(
            factor <= available,
            "The target replication factor of {factor} cannot be reached because only {available} broker(s) are \
             registered."
        );
        let mut free = ring.clone();
        free.rotate_left(index % available);
        let mut chosen = vec![free.remove(0)];
        while chosen.len() < factor {
            let in_rack = |broker: &NodeId| chosen.iter().filter(|other| brokers[other] == brokers[broker]).count();
            let best = (0..free.len()).min_by_key(|&at| (in_rack(&free[at]), followers.get(&free[at])));
            let best = free.remove(best.expect("there are at least as many brokers as replicas"));
            *followers.entry(best).or_default() += 1;
            chosen.push(best);
        }
        proposal.insert(key.clone(), chosen);
    }
    Ok(proposal)
}

#[cfg(test)]
mod tests {
    use klamm_client::TopicPartition;

    use super::*;

    #[test]
    fn a_proposal_is_even_and_spans_racks() {
        let current = (0..4)
            .map(|number| (TopicPartition::new("t", number), vec![NodeId(8), NodeId(9)]))
            .collect();
        let racks = [(1, "a"), (2, "a"), (3, "b"), (4, "b")];
        let mut brokers = Brokers::from(racks.map(|(id, rack)| (NodeId(id), Some(rack.to_owned()))));
        let lists: Vec<_> = propose(&current, &brokers).unwrap().into_values().collect();
        assert_eq!(lists, [[1, 3], [2, 4], [3, 1], [4, 2]].map(|list| list.map(NodeId)));

        brokers.insert(NodeId(5), None);
        assert!(propose(&current, &brokers).is_err(), "one broker has no rack");
        assert!(
            propose(&current, &Brokers::from([(NodeId(1), None)])).is_err(),
            "too few brokers"
        );
    }
}
