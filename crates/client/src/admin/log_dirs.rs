//! Moves replicas between the data directories of a broker.

use std::collections::BTreeMap;

use klamm_types::NodeId;
use klamm_wire::AlterReplicaLogDirsRequest;
use klamm_wire::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};

use super::{Admin, AdminError, accept, decode};
use crate::consumer::TopicPartition;

impl Admin {
    /// Starts moving each of a broker's replicas to the data directory with this absolute path, and returns each
    /// outcome. A replica's current directory cancels its move. [`Admin::describe_disks`] shows the progress.
    ///
    /// With `REPLICA_NOT_AVAILABLE`, the broker does not have the replica yet, and will create it in that directory.
    ///
    /// ```no_run
    /// # async fn example(client: klamm_client::Client) -> Result<(), klamm_client::admin::AdminError> {
    /// use klamm_client::{NodeId, TopicPartition};
    ///
    /// let targets = [(TopicPartition::new("orders", 0), "/disk2/klamm".to_owned())].into();
    /// for outcome in client.admin().alter_replica_log_dirs(NodeId(1), &targets).await?.into_values() {
    ///     outcome?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The broker can't be reached.
    pub async fn alter_replica_log_dirs(
        &self,
        broker: NodeId,
        targets: &BTreeMap<TopicPartition, String>,
    ) -> Result<BTreeMap<TopicPartition, Result<(), AdminError>>, AdminError> {
        let mut by_path: BTreeMap<&str, BTreeMap<&str, Vec<i32>>> = BTreeMap::new();
        for (key, path) in targets {
            let partitions = by_path.entry(path).or_default().entry(&key.topic).or_default();
            partitions.push(key.partition.0);
        }
        let dirs = by_path.into_iter().map(|(path, topics)| {
            let topics = topics.into_iter();
            let topics = topics.map(|(name, partitions)| AlterReplicaLogDirTopic { name, partitions });
            let topics = topics.collect();
            AlterReplicaLogDir { path, topics }
        });
        let request = AlterReplicaLogDirsRequest { dirs: dirs.collect() };
        let reply = self.call_node(broker, &request).await?;
        let mut outcomes = BTreeMap::new();
        for topic in decode::<AlterReplicaLogDirsRequest<'_>>(&reply)?.results {
            for result in topic.partitions {
                let key = TopicPartition::new(topic.topic_name, result.partition_index);
                let outcome = accept(&format!("moving {key} on broker {broker}"), result.error_code, None);
                outcomes.insert(key, outcome);
            }
        }
        Ok(outcomes)
    }
}
