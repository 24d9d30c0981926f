//! Shows the age of each broker's last scrub, and its totals. Damage that remains is among the cluster's problems.

use klamm_client::admin::Admin;
use klamm_types::{NodeId, counted};

use super::Finding;
use crate::commands::scrub::last_pass;

/// `None` for a broker that has no scrub, or does not tell this user.
pub(super) async fn check(admin: &Admin, broker: NodeId) -> Option<Finding> {
    let status = admin.describe_scrub(broker).await.ok()?;
    let found = counted(status.segments_found, "damaged segment");
    let mut text = format!(
        "last pass: {}; {found} found, {} repaired",
        last_pass(&status),
        status.segments_repaired
    );
    if status.offsets_given_up > 0 {
        text += &format!(", {} given up", counted(status.offsets_given_up, "offset"));
    }
    Some(Finding::good(&format!("scrub of broker {broker}"), text))
}
