//! Finds the problems that leaders and in-sync replicas do not show. This file asks the cluster, and `rules` decides.

mod damage;
mod doubts;
mod memory;
mod recovery;
mod rules;
mod storage;
mod validation;

use std::time::Duration;

use futures_util::future::{BoxFuture, join, join_all, join5};
use futures_util::{StreamExt, stream};
use klamm_types::ErrorCode;
use tokio::time::Instant;

use super::{Admin, AdminError, ClusterBroker, ConfigResource, GroupListing, Kind, Mirror, TopicDescription};
use crate::error::RequestError;
use crate::runtime::timeout_at;

/// The time for one request, including its retries. Brokers wait two seconds for each other.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(5);
/// Share groups and mirrors that are not reached within this time are reported as unchecked.
const SURVEY_TIME_MAX: Duration = Duration::from_secs(10);
const REQUESTS_AT_ONCE: usize = 16;

/// Something that needs an operator's attention.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Problem {
    pub area: ProblemArea,
    /// The topic, group or mirror. `None` if the problem concerns the whole area.
    pub name: Option<String>,
    pub severity: Severity,
    pub text: String,
    /// How to fix the problem. Commands are in backticks.
    pub advice: String,
}

/// The kind of thing that has a problem.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ProblemArea {
    Topic,
    Queue,
    Mirror,
    Disk,
    Backup,
    StreamsGroup,
    Broker,
}

/// How serious a problem is, beginning with the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Work has stopped, or records are lost.
    Critical,
    Warning,
    /// A check was refused or got no response, so it may have missed a problem.
    Unchecked,
}

impl ProblemArea {
    /// "topic", "queue", "mirror", "disk", "backup", "streams group" or "broker".
    pub fn noun(self) -> &'static str {
        match self {
            ProblemArea::Topic => "topic",
            ProblemArea::Queue => "queue",
            ProblemArea::Mirror => "mirror",
            ProblemArea::Disk => "disk",
            ProblemArea::Backup => "backup",
            ProblemArea::StreamsGroup => "streams group",
            ProblemArea::Broker => "broker",
        }
    }
}

impl Admin {
    /// Offline disks, full memory budgets, damage, late backups, partitions with too few replicas, set-aside records, an
    /// unfinished recovery, gaps in schema validation, stalled queues, streams groups that are not ready, and failed
    /// mirrors, the worst first. Topics, groups and brokers that the user may not describe are not checked.
    ///
    /// ```no_run
    /// # async fn example(client: klamm_client::Client) -> Result<(), klamm_client::admin::AdminError> {
    /// for problem in client.admin().find_problems().await? {
    ///     println!("{} {:?}: {}", problem.area.noun(), problem.name, problem.text);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The cluster can't be reached.
    pub fn find_problems(&self) -> BoxFuture<'_, Result<Vec<Problem>, AdminError>> {
        Box::pin(async move {
            let (brokers, topics) = (
                self.describe_cluster().await?.brokers,
                self.describe_all_topics().await?,
            );
            let survey = Survey {
                admin: self,
                brokers,
                topics,
                deadline: Instant::now() + SURVEY_TIME_MAX,
            };
            let ((storage, damage), recovery, topics, groups, mirrors) = join5(
                join(survey.storage(), survey.damage()),
                survey.recovery(),
                survey.topics(),
                survey.groups(),
                survey.mirrors(),
            )
            .await;
            let mut problems = [storage, damage, recovery, topics, groups, mirrors].concat();
            problems.sort_by_key(|problem| problem.severity);
            Ok(problems)
        })
    }
}

struct Survey<'a> {
    admin: &'a Admin,
    brokers: Vec<ClusterBroker>,
    topics: Vec<TopicDescription>,
    deadline: Instant,
}

impl Survey<'_> {
    async fn topics(&self) -> Vec<Problem> {
        let is_uneven = |topic: &TopicDescription| {
            topic
                .partitions
                .windows(2)
                .any(|pair| pair[0].replicas.len() != pair[1].replicas.len())
        };
        let moves = if self.topics.iter().any(is_uneven) {
            self.ask(self.admin.list_partition_reassignments()).await.ok()
        } else {
            None
        };
        let internal = self
            .topics
            .iter()
            .filter(|topic| rules::factor_setting(&topic.name).is_some());
        let could_grow = internal
            .flat_map(|topic| &topic.partitions)
            .any(|partition| partition.replicas.len() < self.brokers.len());
        // Without the right to read the settings, internal topics are checked like other topics.
        let mut settings = Vec::new();
        if could_grow && let Some(broker) = self.brokers.iter().find(|broker| !broker.fenced) {
            let resource = ConfigResource::Broker(broker.id);
            settings = self
                .ask(self.admin.describe_configs(&resource))
                .await
                .unwrap_or_default();
        }
        let problems = self.topics.iter().filter_map(|topic| {
            let setting =
                rules::factor_setting(&topic.name).and_then(|name| settings.iter().find(|entry| entry.name == name));
            let configured: Option<usize> = setting.and_then(|entry| entry.value.as_ref()?.parse().ok());
            rules::of_topic(topic, moves.as_ref(), configured.unwrap_or(0).min(self.brokers.len()))
        });
        problems.collect()
    }

    async fn groups(&self) -> Vec<Problem> {
        let mut problems = Vec::from_iter(rules::of_coordinators(&self.topics));
        let (mut listings, mut checks) = (Vec::new(), Vec::new());
        for broker in self.brokers.iter().filter(|broker| !broker.fenced) {
            listings.push(self.groups_at(broker));
        }
        for listed in join_all(listings).await {
            match listed {
                Ok(groups) => checks.extend(groups.into_iter().map(|group| self.group(group))),
                Err(reason) => problems.push(rules::unchecked(ProblemArea::Queue, None, &reason)),
            }
        }
        problems.extend(stream::iter(checks).buffered(REQUESTS_AT_ONCE).concat().await);
        problems
    }

    async fn groups_at(&self, broker: &ClusterBroker) -> Result<Vec<GroupListing>, String> {
        // A broker that is loading its groups is asked again, but an unreachable broker is not.
        let attempt = || async {
            match self.admin.list_groups_at(broker.id).await {
                Err(error) if error.code() == Some(ErrorCode::CoordinatorLoadInProgress) => Err(error),
                listed => Ok(listed),
            }
        };
        let listed = self.ask(async { self.admin.retry(Kind::Read, attempt).await? }).await;
        listed.map_err(|reason| format!("broker {}: {reason}", broker.id))
    }

    async fn group(&self, listed: GroupListing) -> Vec<Problem> {
        if listed.group_type.is_share() {
            return self.queue(listed.group_id).await;
        }
        if listed.state.to_string() != "NotReady" {
            return Vec::new();
        }
        let statuses = self.ask(async { Ok(self.admin.describe_streams_group(&listed.group_id).await?.statuses) });
        vec![rules::of_unready_streams_group(
            &listed.group_id,
            &statuses.await.unwrap_or_default(),
        )]
    }

    async fn queue(&self, group: String) -> Vec<Problem> {
        match self.ask(self.admin.share_group_status(&group)).await {
            Ok(status) => rules::of_queue(&group, &status),
            Err(reason) => vec![rules::unchecked(ProblemArea::Queue, Some(&group), &reason)],
        }
    }

    async fn mirrors(&self) -> Vec<Problem> {
        let mirrors = match self.ask(self.admin.list_mirrors()).await {
            Ok(mirrors) => mirrors,
            Err(reason) => return vec![rules::unchecked(ProblemArea::Mirror, None, &reason)],
        };
        let checks: Vec<_> = mirrors.into_iter().map(|mirror| self.mirror(mirror)).collect();
        stream::iter(checks).buffered(REQUESTS_AT_ONCE).concat().await
    }

    /// Asks each broker for its own view, because a full status would wait for an unreachable source.
    async fn mirror(&self, mut mirror: Mirror) -> Vec<Problem> {
        let (mut requests, mut problems) = (Vec::new(), Vec::new());
        for broker in self.brokers.iter().filter(|broker| !broker.fenced) {
            requests.push(self.ask(self.admin.mirror_status_on(broker.id, &mirror.name)));
        }
        for view in join_all(requests).await {
            match view {
                Ok(view) => add_view(&mut mirror, view),
                Err(reason) => problems = vec![rules::unchecked(ProblemArea::Mirror, Some(&mirror.name), &reason)],
            }
        }
        problems.extend(rules::of_mirror(&mirror));
        problems
    }

    /// A cluster that lacks an API has nothing to report through it.
    async fn ask<T: Default>(&self, request: impl Future<Output = Result<T, AdminError>>) -> Result<T, String> {
        match timeout_at(self.deadline.min(Instant::now() + REQUEST_TIME_MAX), request).await {
            Ok(Err(AdminError::Request {
                cause: RequestError::Unsupported { .. },
                ..
            })) => Ok(T::default()),
            Ok(Err(AdminError::Request { cause, .. })) => Err(cause.to_string()),
            Ok(result) => result.map_err(|error| error.to_string()),
            Err(_) => Err("no response in time".to_owned()),
        }
    }
}

/// Adds the error and the obstacles that one broker knows of.
fn add_view(mirror: &mut Mirror, view: Mirror) {
    mirror.error = mirror.error.take().or(view.error);
    for topic in view.topics {
        if let Ok(index) = mirror.topics.binary_search_by(|known| known.name.cmp(&topic.name)) {
            let held_up = topic
                .partitions
                .into_iter()
                .filter(|partition| partition.obstacle.is_some());
            mirror.topics[index].partitions.extend(held_up);
        }
    }
}
