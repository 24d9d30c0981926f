//! Makes the records of one KIP-848 group. Without a value a record deletes what its key names.

use super::{ConsumerCurrent, ConsumerGroup, ConsumerMember, ConsumerRegex, ConsumerTargetEpoch, Record};
use crate::call::PartitionsByTopic;

/// The records of the group with this name.
#[derive(Clone, Copy, Debug)]
pub struct RecordsOf<'a>(pub &'a str);

impl RecordsOf<'_> {
    pub fn group(self, value: Option<ConsumerGroup>) -> Record {
        let group = self.0.to_owned();
        Record::ConsumerGroup { group, value }
    }

    pub fn member(self, member: &str, value: Option<ConsumerMember>) -> Record {
        let (group, member) = (self.0.to_owned(), member.to_owned());
        Record::ConsumerMember { group, member, value }
    }

    pub fn target_epoch(self, value: Option<ConsumerTargetEpoch>) -> Record {
        let group = self.0.to_owned();
        Record::ConsumerTargetEpoch { group, value }
    }

    pub fn target(self, member: &str, value: Option<PartitionsByTopic>) -> Record {
        let (group, member) = (self.0.to_owned(), member.to_owned());
        Record::ConsumerTarget { group, member, value }
    }

    pub fn current(self, member: &str, value: Option<ConsumerCurrent>) -> Record {
        let (group, member) = (self.0.to_owned(), member.to_owned());
        Record::ConsumerCurrent { group, member, value }
    }

    pub fn regex(self, regex: &str, value: Option<ConsumerRegex>) -> Record {
        let (group, regex) = (self.0.to_owned(), regex.to_owned());
        Record::ConsumerRegex { group, regex, value }
    }

    /// Deletes a member, in Kafka's order.
    pub fn without_member(self, member: &str) -> [Record; 3] {
        [
            self.current(member, None),
            self.target(member, None),
            self.member(member, None),
        ]
    }
}
