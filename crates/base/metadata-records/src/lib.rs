//! The messages of the metadata log and of requests to the controller, generated from `proto/klamm/`.
//!
//! This crate makes no decisions and does not depend on gRPC. A few helpers convert message fields to the types of
//! `klamm-types` and refuse malformed ones. Messages are not validated as a whole.

use std::fmt;

use klamm_types::{DirectoryId, NodeId, PartitionId, TopicId, TopicPartition, Uuid};
pub use prost::Message;
pub use prost::bytes::Bytes;

use requests::controller_request::Request;

/// `proto/klamm/metadata.proto`: records, batches, snapshots.
#[allow(clippy::all, reason = "generated")]
pub mod metadata {
    include!(concat!(env!("OUT_DIR"), "/klamm.metadata.rs"));
}

/// `proto/klamm/requests.proto`: the brokers' requests to the controller, and its replies.
#[allow(clippy::all, reason = "generated")]
pub mod requests {
    include!(concat!(env!("OUT_DIR"), "/klamm.requests.rs"));
}

/// A field whose content does not fit its type.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("reading the field {field}: {length} bytes instead of the 16 of an id")]
pub struct BadField {
    pub field: &'static str,
    pub length: usize,
}

/// Converts the 16 bytes of an id. The result can be wrapped in any id type of `klamm-types`.
pub fn uuid(field: &'static str, bytes: &[u8]) -> Result<Uuid, BadField> {
    Uuid::from_slice(bytes).ok_or(BadField {
        field,
        length: bytes.len(),
    })
}

/// Converts an id to the bytes of a message field.
pub fn id_bytes(id: &[u8; 16]) -> Bytes {
    Bytes::copy_from_slice(id)
}

pub fn node_ids(ids: &[i32]) -> Vec<NodeId> {
    ids.iter().map(|&id| NodeId(id)).collect()
}

impl Request {
    /// Marks a retry of a request whose outcome is unknown, because its change may already have been made.
    pub fn tell_again(&mut self) {
        match self {
            Request::DeleteTopics(request) => request.again = true,
            Request::AlterReassignments(request) => request.again = true,
            Request::CreatePartitions(request) => request.again = true,
            Request::AlterUserScramCredentials(request) => request.again = true,
            Request::AlterMirror(request) => request.again = true,
            _ => {}
        }
    }
}

impl metadata::Plan {
    /// Whether the plan is running or paused.
    pub fn is_active(&self) -> bool {
        matches!(self.state(), metadata::PlanState::Running | metadata::PlanState::Paused)
    }
}

impl metadata::PlanMove {
    /// The partition that moves. A malformed topic id becomes zero, which matches no topic.
    pub fn key(&self) -> TopicPartition {
        TopicPartition {
            topic: TopicId::from_slice(&self.topic_id).unwrap_or_default(),
            partition: PartitionId(self.partition),
        }
    }

    /// The directories that the move has chosen, with their brokers.
    pub fn destinations(&self) -> impl Iterator<Item = (NodeId, DirectoryId)> {
        let chosen = self.directories.iter();
        chosen.filter_map(|one| Some((NodeId(one.broker), DirectoryId::from_slice(&one.directory)?)))
    }

    /// The broker and the new directory, if the replica stays on its broker.
    pub fn within_broker(&self) -> Option<(NodeId, DirectoryId)> {
        self.destinations().next().filter(|_| self.from == self.to)
    }
}

/// Without the salt and the keys, because messages may be logged.
impl fmt::Debug for metadata::UserScramCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UserScramCredential")
            .field("name", &self.name)
            .field("mechanism", &self.mechanism)
            .field("iterations", &self.iterations)
            .finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_sixteen_bytes() {
        let id = Uuid::from_u128(7);
        assert_eq!(uuid("topic_id", &id_bytes(&id.0)), Ok(id));
        let error = uuid("topic_id", &[1, 2, 3]).unwrap_err();
        assert_eq!(
            error.to_string(),
            "reading the field topic_id: 3 bytes instead of the 16 of an id"
        );
    }

    #[test]
    fn keys_are_not_shown() {
        let keys = Bytes::from_static(b"marker");
        let credential = metadata::UserScramCredential {
            name: "alice".into(),
            mechanism: 1,
            salt: keys.clone(),
            stored_key: keys.clone(),
            server_key: keys,
            iterations: 4096,
        };
        let request = Request::AlterUserScramCredentials(requests::AlterUserScramCredentialsRequest {
            upsertions: vec![credential],
            ..Default::default()
        });
        let shown = format!("{request:?}");
        assert!(shown.contains("alice") && !shown.contains("marker"), "{shown}");
    }
}
