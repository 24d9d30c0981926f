//! Messages about topics, records and groups.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// A topic to create. A `&str` converts to a topic with the cluster's defaults.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NewTopic {
    pub topic: String,
    pub partitions: Option<i32>,
    pub replication_factor: Option<i16>,
    #[serde(default)]
    pub settings: BTreeMap<String, String>,
}

impl NewTopic {
    pub fn new(topic: impl Into<String>) -> NewTopic {
        NewTopic {
            topic: topic.into(),
            partitions: None,
            replication_factor: None,
            settings: BTreeMap::new(),
        }
    }

    #[must_use]
    pub fn partitions(mut self, count: i32) -> NewTopic {
        self.partitions = Some(count);
        self
    }

    #[must_use]
    pub fn replication_factor(mut self, count: i16) -> NewTopic {
        self.replication_factor = Some(count);
        self
    }

    #[must_use]
    pub fn set(mut self, name: impl Into<String>, value: impl Into<String>) -> NewTopic {
        self.settings.insert(name.into(), value.into());
        self
    }
}

impl From<&str> for NewTopic {
    fn from(topic: &str) -> NewTopic {
        NewTopic::new(topic)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreatedTopic {
    pub topic: String,
    pub partitions: i32,
    pub replication_factor: i16,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Write {
    pub topic: String,
    pub records: Vec<NewRecord>,
}

/// A record to write. A `&str` converts to a record with that value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct NewRecord {
    #[serde(with = "as_base64")]
    pub key: Option<Vec<u8>>,
    #[serde(with = "as_base64")]
    pub value: Option<Vec<u8>>,
    pub headers: Vec<Header>,
    /// `None`: the key decides.
    pub partition: Option<i32>,
}

impl NewRecord {
    pub fn new(key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) -> NewRecord {
        NewRecord {
            key: Some(key.into()),
            value: Some(value.into()),
            ..NewRecord::default()
        }
    }
}

impl From<&str> for NewRecord {
    fn from(value: &str) -> NewRecord {
        NewRecord {
            value: Some(value.into()),
            ..NewRecord::default()
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    pub name: String,
    #[serde(default, with = "as_base64")]
    pub value: Option<Vec<u8>>,
}

/// Where a record was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    pub partition: i32,
    pub offset: i64,
}

/// A topic to read. A `&str` converts to the committed records that the topic has now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Read {
    pub topic: String,
    pub count: Option<usize>,
    #[serde(default)]
    pub uncommitted: bool,
}

impl Read {
    pub fn new(topic: impl Into<String>) -> Read {
        Read {
            topic: topic.into(),
            count: None,
            uncommitted: false,
        }
    }

    /// Waits until the topic has at least this many records.
    #[must_use]
    pub fn count(mut self, count: usize) -> Read {
        self.count = Some(count);
        self
    }

    /// Also returns the records of aborted and open transactions.
    #[must_use]
    pub fn uncommitted(mut self) -> Read {
        self.uncommitted = true;
        self
    }
}

impl From<&str> for Read {
    fn from(topic: &str) -> Read {
        Read::new(topic)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    pub partition: i32,
    pub offset: i64,
    pub timestamp_ms: i64,
    #[serde(with = "as_base64")]
    pub key: Option<Vec<u8>>,
    #[serde(with = "as_base64")]
    pub value: Option<Vec<u8>>,
    pub headers: Vec<Header>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Records<T> {
    pub records: Vec<T>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WaitForGroup {
    pub group: String,
    /// Empty: the topics that the group subscribes to or has offsets for.
    #[serde(default)]
    pub topics: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Group {
    pub group: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Evict {
    pub group: String,
    /// The ids of the members that stay.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub except: Vec<String>,
}

/// A group whose members must be fetching. A `&str` converts to a group with any number of members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct WaitForConsumers {
    pub group: String,
    pub members: Option<usize>,
    /// Empty: the topics that the members subscribe to.
    #[serde(default)]
    pub topics: Vec<String>,
}

impl WaitForConsumers {
    pub fn new(group: impl Into<String>) -> WaitForConsumers {
        WaitForConsumers {
            group: group.into(),
            members: None,
            topics: Vec::new(),
        }
    }

    /// Waits for at least this many members.
    #[must_use]
    pub fn members(mut self, count: usize) -> WaitForConsumers {
        self.members = Some(count);
        self
    }

    /// Waits for this topic instead of all subscribed topics. May be repeated.
    #[must_use]
    pub fn topic(mut self, topic: impl Into<String>) -> WaitForConsumers {
        self.topics.push(topic.into());
        self
    }
}

impl From<&str> for WaitForConsumers {
    fn from(group: &str) -> WaitForConsumers {
        WaitForConsumers::new(group)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Topic {
    pub topic: String,
}

/// How many members of a group an operation has affected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Members {
    pub members: usize,
}

/// The owners of the transactions that an operation has aborted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Aborted {
    pub transactional_ids: Vec<String>,
}

mod as_base64 {
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub fn serialize<S: Serializer>(bytes: &Option<Vec<u8>>, serializer: S) -> Result<S::Ok, S::Error> {
        bytes.as_ref().map(|bytes| STANDARD.encode(bytes)).serialize(serializer)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Vec<u8>>, D::Error> {
        let bytes = Option::<String>::deserialize(deserializer)?.map(|text| STANDARD.decode(text));
        let invalid = |cause| D::Error::custom(format!("keys and values must be Base64: {cause}"));
        bytes.transpose().map_err(invalid)
    }
}
