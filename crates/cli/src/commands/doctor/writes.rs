//! Reports the partitions that refuse writes, grouped by cause.

use std::collections::BTreeMap;

use klamm_client::RequestError;
use klamm_client::admin::{Admin, AdminError};
use klamm_types::counted;

use super::{Finding, Level};

/// Further causes are only counted.
const CAUSES_MAX: usize = 10;

pub(super) async fn check(admin: &Admin) -> Vec<Finding> {
    let bad = |text: String, advice: &str| Finding::wrong(Level::Bad, "writes", text, advice);
    let obstacles = match admin.list_write_obstacles().await {
        Ok(obstacles) => obstacles,
        Err(AdminError::Request {
            cause: RequestError::Unsupported { .. },
            ..
        }) => return Vec::new(),
        Err(error) => return vec![bad(format!("cannot be checked: {error}"), "try again")],
    };
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for obstacle in obstacles {
        groups
            .entry((obstacle.cause, obstacle.advice))
            .or_default()
            .push(obstacle.partition);
    }
    let mut findings = Vec::new();
    for ((cause, advice), partitions) in groups.iter().take(CAUSES_MAX) {
        // Operators know their own topics better than the internal ones.
        let named = partitions
            .iter()
            .find(|one| !one.topic.starts_with("__"))
            .unwrap_or(&partitions[0]);
        let others = match partitions.len() - 1 {
            0 => String::new(),
            count => format!(" and {}", counted(count, "other partition")),
        };
        findings.push(bad(format!("refused by {named}{others}: {cause}"), advice));
    }
    let rest: usize = groups.values().skip(CAUSES_MAX).map(Vec::len).sum();
    if rest > 0 {
        findings.push(bad(
            format!("refused by {} for other causes", counted(rest, "more partition")),
            "fix the causes above, and check again",
        ));
    }
    findings
}
