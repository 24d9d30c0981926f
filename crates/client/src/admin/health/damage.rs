//! Reports damaged segments, and a scrub that is overdue.

use futures_util::future::join_all;
use klamm_types::{ErrorCode, NodeId};

use super::{Problem, ProblemArea, Severity, Survey, rules};
use crate::admin::{ScrubStatus, SegmentDamage};

/// `klamm scrub status` lists a broker's further segments.
const SEGMENTS_MAX: usize = 20;

impl Survey<'_> {
    pub(super) async fn damage(&self) -> Vec<Problem> {
        let mut checks = Vec::new();
        for broker in self.brokers.iter().filter(|broker| !broker.fenced) {
            checks.push(self.damage_at(broker.id));
        }
        join_all(checks).await.concat()
    }

    async fn damage_at(&self, broker: NodeId) -> Vec<Problem> {
        let described = self.ask(async {
            match self.admin.describe_scrub(broker).await {
                Err(error) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => Ok(ScrubStatus::default()),
                described => described,
            }
        });
        let status = match described.await {
            Ok(status) => status,
            Err(reason) => {
                return vec![rules::unchecked(
                    ProblemArea::Disk,
                    None,
                    &format!("broker {broker}: {reason}"),
                )];
            }
        };
        let mut problems: Vec<Problem> = status.damage.iter().map(|damage| of_segment(broker, damage)).collect();
        problems.sort_by_key(|problem| problem.severity);
        problems.truncate(SEGMENTS_MAX);
        problems.extend(status.is_overdue.then(|| Problem {
            area: ProblemArea::Disk,
            name: None,
            severity: Severity::Warning,
            text: format!("the scrub of broker {broker} is overdue, so damage may go unnoticed"),
            advice: format!(
                "raise `scrub_bytes_per_second`, or run `klamm scrub run --broker {broker}` at a quiet time"
            ),
        }));
        problems
    }
}

fn of_segment(broker: NodeId, damage: &SegmentDamage) -> Problem {
    let SegmentDamage { topic, partition, .. } = damage;
    let state = damage.obstacle.as_deref().unwrap_or("the repair is in progress");
    Problem {
        area: ProblemArea::Topic,
        name: Some(topic.clone()),
        severity: if damage.obstacle.is_some() {
            Severity::Critical
        } else {
            Severity::Warning
        },
        text: format!("partition {partition} is damaged on broker {broker}, in {damage}: {state}"),
        advice: if damage.has_no_copy {
            format!("readers wait there; `klamm scrub give-up {topic} {partition}` removes only these offsets")
        } else {
            "the broker keeps trying to repair the log; see `klamm scrub status`".to_owned()
        },
    }
}
