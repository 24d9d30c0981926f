//! The clock skew of a Klamm cluster's nodes.

use klamm_types::NodeId;
use klamm_wire::DescribeClusterRequest;

use super::{Admin, AdminError, accept, decode};

/// A node's clock, compared with the clocks of the majority.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NodeClock {
    pub node: NodeId,
    /// How far the clock is ahead; negative if it is behind. `None` if the broker has found no majority.
    pub skew_ms: Option<i64>,
    /// A node with this clock deletes nothing for its age.
    pub pauses_expiry: bool,
    /// How far this clock has jumped forward, while a jump of the majority's time delays expiry. Otherwise 0.
    pub jump_ms: i64,
    /// How much longer a jump of the majority's time delays expiry. 0 without such a jump.
    pub delay_ms: i64,
}

impl Admin {
    /// The clocks that a broker has read: its own, the controllers', and some other brokers'. The list is empty for
    /// Kafka, for Klamm before 0.1.4, and if the user may not describe the cluster.
    ///
    /// ```no_run
    /// # async fn example(admin: klamm_client::admin::Admin) -> Result<(), klamm_client::admin::AdminError> {
    /// let broker = admin.describe_cluster().await?.brokers[0].id;
    /// for clock in admin.describe_clocks(broker).await? {
    ///     println!("node {}: {:?} ms ahead", clock.node, clock.skew_ms);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The broker can't be reached.
    pub async fn describe_clocks(&self, broker: NodeId) -> Result<Vec<NodeClock>, AdminError> {
        let request = DescribeClusterRequest {
            wants_clocks: true,
            ..Default::default()
        };
        let reply = self.call_node(broker, &request).await?;
        let response = decode::<DescribeClusterRequest>(&reply)?;
        accept("describing the clocks", response.error_code, response.error_message)?;
        let clocks = response.clocks.iter().map(|clock| NodeClock {
            node: NodeId(clock.node_id),
            skew_ms: clock.has_majority.then_some(clock.skew_ms),
            pauses_expiry: clock.pauses_expiry,
            jump_ms: clock.jump_ms,
            delay_ms: clock.delay_ms,
        });
        Ok(clocks.collect())
    }
}
