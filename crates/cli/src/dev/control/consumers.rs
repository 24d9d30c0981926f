//! Waits until a group's members are fetching. An assignment is not enough: a member that has yet to look up the end of
//! its partition would skip a record that is written now.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use klamm_client::Client;
use klamm_client::admin::{GroupDescription, GroupState};
use klamm_control::{Members, Problem, WaitForConsumers};
use klamm_types::counted;

use super::groups::{describe, positions};
use super::kafka::problem;
use super::{Dev, Wait};
use crate::dev::faults::Faults;
use crate::dev::fetchers::{Fetchers, Reader};

/// Members of other groups that have not fetched for this long count as idle. Some clients hold a fetch for 5 s.
const IDLE_AFTER: Duration = Duration::from_secs(6);

impl Dev {
    pub(super) async fn wait_for_consumers(&self, wanted: &WaitForConsumers, wait: &Wait) -> Result<Members, Problem> {
        let client = self.client(wait).await?;
        let watch = FetchWatch(&self.nodes.shared.faults, rand::random());
        let mut settled = Vec::new();
        let mut settled_at = Instant::now();
        loop {
            let group = describe(&client, &wanted.group).await?;
            let (group, readers) = match assigned(group, wanted) {
                Ok(found) => found,
                Err(obstacle) => {
                    settled.clear();
                    wait.pause(format!("group {} {obstacle}", wanted.group)).await;
                    continue;
                }
            };
            let missing = if group.group_type.is_share() {
                // The first ShareFetch request fixes the start offset.
                let starts = positions(&client, &group).await?;
                readers
                    .into_iter()
                    .find(|(_, partition)| !starts.contains_key(partition))
            } else {
                if settled != group.members {
                    settled.clone_from(&group.members);
                    settled_at = Instant::now();
                    watch.with(|fetchers| fetchers.await_only(&readers));
                }
                let mut missing = watch.with(|fetchers| fetchers.first_missing(&[]));
                if missing.is_none() && settled_at.elapsed() < IDLE_AFTER {
                    let others = readers_outside(&client, &wanted.group).await?;
                    missing = watch.with(|fetchers| fetchers.first_missing(&others));
                }
                missing
            };
            let Some((client_id, partition)) = missing else {
                return Ok(Members {
                    members: group.members.len(),
                });
            };
            wait.pause(format!(
                "client {client_id:?} is not fetching {partition}; most consumers fetch only while they are polled"
            ))
            .await;
        }
    }
}

/// The group and its readers of the wanted topics, or the rest of a sentence about the group.
fn assigned(
    group: Option<GroupDescription>,
    wanted: &WaitForConsumers,
) -> Result<(GroupDescription, BTreeSet<Reader>), String> {
    let group = group.ok_or("does not exist; most consumers join only while they are polled")?;
    let members = wanted.members.unwrap_or(1);
    if group.members.len() < members {
        return Err(format!("has {} of {}", group.members.len(), counted(members, "member")));
    }
    if group.state != GroupState::Stable {
        return Err(format!("is {}", group.state));
    }
    let mut readers: BTreeSet<Reader> = readers_of(&group).collect();
    let mut topics: BTreeSet<&str> = wanted.topics.iter().map(String::as_str).collect();
    if topics.is_empty() {
        topics.extend(
            group
                .members
                .iter()
                .flat_map(|member| &member.topics)
                .map(|topic| &**topic),
        );
    } else {
        readers.retain(|(_, partition)| topics.contains(&*partition.topic));
    }
    topics.retain(|&topic| readers.iter().all(|(_, partition)| &*partition.topic != topic));
    match topics.first() {
        Some(topic) => Err(format!("has no partition of topic {topic}, which may not exist")),
        None if readers.is_empty() => Err("has no partitions".to_owned()),
        None => Ok((group, readers)),
    }
}

fn readers_of(group: &GroupDescription) -> impl Iterator<Item = Reader> {
    group.members.iter().flat_map(|member| {
        member
            .assignment
            .iter()
            .map(|partition| (member.client_id.clone(), partition.clone()))
    })
}

async fn readers_outside(client: &Client, own: &str) -> Result<Vec<Reader>, Problem> {
    let mut readers = Vec::new();
    for listed in client.admin().list_groups().await.map_err(problem)? {
        if listed.group_id != own
            && listed.state != GroupState::Empty
            && let Some(group) = describe(client, &listed.group_id).await?
            && !group.group_type.is_share()
        {
            readers.extend(readers_of(&group));
        }
    }
    Ok(readers)
}

/// The nodes report their fetches from the first use of this value until it is dropped.
struct FetchWatch<'a>(&'a Faults, u64);

impl FetchWatch<'_> {
    fn with<T>(&self, use_fetchers: impl FnOnce(&mut Fetchers) -> T) -> T {
        self.0
            .with(|rules| use_fetchers(rules.fetchers.entry(self.1).or_default()))
    }
}

impl Drop for FetchWatch<'_> {
    fn drop(&mut self) {
        self.0.with(|rules| rules.fetchers.remove(&self.1));
    }
}
