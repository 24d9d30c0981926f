//! Which brokers have joined and left the ISRs of the partitions led here. Collected, so that the log has one line for
//! each broker and not one for each partition.

use std::collections::{BTreeMap, BTreeSet};

use klamm_types::{BrokerEpoch, NodeId, TopicPartition, counted};
use parking_lot::Mutex;

/// A change waits for so many looks at most, even if partitions are added all the time.
const LOOKS_MAX: u32 = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Change {
    Joined,
    Left,
}

impl Change {
    fn opposite(self) -> Change {
        match self {
            Change::Joined => Change::Left,
            Change::Left => Change::Joined,
        }
    }
}

/// The partitions whose ISR a broker has joined or left.
#[derive(Debug, Default)]
struct Affected {
    partitions: BTreeSet<TopicPartition>,
    /// Some were added since the last look, so more may follow.
    grows: bool,
    looks: u32,
}

#[derive(Debug, Default)]
pub(crate) struct IsrChanges(Mutex<BTreeMap<(NodeId, Change), Affected>>);

impl IsrChanges {
    /// Notes what a proposed ISR changes. If it is proposed again, it counts once.
    pub fn note(&self, partition: TopicPartition, before: &BTreeSet<NodeId>, proposed: &[(NodeId, BrokerEpoch)]) {
        let after: BTreeSet<NodeId> = proposed.iter().map(|(node, _)| *node).collect();
        let joined = after.difference(before).map(|&node| (node, Change::Joined));
        let left = before.difference(&after).map(|&node| (node, Change::Left));
        let mut changes = self.0.lock();
        for change in joined.chain(left) {
            // The log says how it is, not what was for a moment.
            let opposite = (change.0, change.1.opposite());
            if let Some(before) = changes.get_mut(&opposite) {
                before.partitions.remove(&partition);
            }
            changes.retain(|_, affected| !affected.partitions.is_empty());
            let affected = changes.entry(change).or_default();
            affected.grows |= affected.partitions.insert(partition);
        }
    }

    /// One line for each broker and kind of change to which nothing was added since the last call.
    pub fn take_lines(&self) -> Vec<String> {
        let mut changes = self.0.lock();
        let complete = changes.extract_if(.., |_, affected| {
            affected.looks += 1;
            !std::mem::take(&mut affected.grows) || affected.looks >= LOOKS_MAX
        });
        let line = |((broker, change), Affected { partitions, .. }): ((NodeId, Change), Affected)| {
            let happened = match change {
                Change::Joined => "has caught up",
                Change::Left => "is no longer in sync",
            };
            let count = partitions.len();
            format!("broker {broker} {happened}: {}", counted(count, "partition"))
        };
        complete.map(line).collect()
    }
}

#[cfg(test)]
mod tests {
    use klamm_types::{PartitionId, TopicId};

    use super::*;

    #[test]
    fn a_broker_has_one_line_for_all_its_partitions() {
        let changes = IsrChanges::default();
        let propose = |number, before: &[i32], after: &[i32]| {
            let partition = TopicPartition {
                topic: TopicId::from_u128(1),
                partition: PartitionId(number),
            };
            let before = before.iter().map(|&node| NodeId(node)).collect();
            let after: Vec<_> = after.iter().map(|&node| (NodeId(node), BrokerEpoch(7))).collect();
            changes.note(partition, &before, &after);
        };
        propose(0, &[1, 3], &[1, 2, 3]);
        assert!(changes.take_lines().is_empty(), "more may follow");
        propose(1, &[1, 3], &[1, 2]);
        assert!(changes.take_lines().is_empty(), "more may follow");
        propose(1, &[1, 3], &[1, 2]);
        assert_eq!(
            changes.take_lines(),
            [
                "broker 2 has caught up: 2 partitions",
                "broker 3 is no longer in sync: 1 partition"
            ]
        );
        assert!(changes.take_lines().is_empty());
        propose(0, &[1, 2, 3], &[1, 3]);
        propose(0, &[1, 3], &[1, 2, 3]);
        assert!(changes.take_lines().is_empty(), "more may follow");
        assert_eq!(changes.take_lines(), ["broker 2 has caught up: 1 partition"]);
    }
}
