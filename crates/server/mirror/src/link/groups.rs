//! Copies committed offsets. The local coordinator decides whether a mirrored offset may replace the stored one (see
//! [`MIRRORED_EPOCH`]), so a copy can't race with a consumer that moves here.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use klamm_client::{Cluster, CommittedOffset, IsolationLevel, TopicPartition};
use klamm_coordinator::offsets::MIRRORED_EPOCH;
use klamm_mirroring::omission::{Kind, Omission};
use klamm_mirroring::topics::is_same_topic;
use klamm_types::{ErrorCode, LeaderEpoch};
use klamm_wire::ListGroupsRequest;

use super::cluster::{CONCURRENCY, Offsets, Peer};
use super::error::{Error, code_of};
use super::task::Round;

type Committed = BTreeMap<TopicPartition, CommittedOffset>;

/// The groups with offsets in mirrored topics.
#[derive(Default)]
pub(super) struct Groups(BTreeMap<String, Copied>);

#[derive(Default)]
struct Copied {
    /// The last offsets that were sent to the local coordinator.
    offsets: Committed,
    refusal: Option<&'static str>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Pass {
    /// Skips unchanged groups, and partitions that are unavailable or in an open transaction.
    Periodic,
    /// Copies every offset, or fails.
    Final,
}

/// The group ids of a cluster, by kind.
#[derive(Default)]
pub(super) struct Names {
    pub consumer: BTreeSet<String>,
    pub share: BTreeSet<String>,
}

/// The inputs that all groups of one pass share.
struct Scope<'a> {
    round: &'a Round,
    topics: BTreeSet<String>,
    high_watermarks: Offsets,
    pass: Pass,
}

impl Groups {
    /// Copies the offsets of the topics in `source`. A failing group does not stop the other groups.
    pub async fn copy(&mut self, round: &Round, source: &Cluster, pass: Pass) -> Result<(), Error> {
        let image = round.port.image();
        let intact = source.topics.values().filter(|topic| {
            let local = image.mirrored_topic_by_name(&topic.name);
            local.is_some_and(|local| is_same_topic(local, topic.id))
        });
        let topics: Vec<String> = intact.map(|topic| topic.name.to_string()).collect();
        if topics.is_empty() {
            return Ok(());
        }
        let local = round.local.metadata(&topics).await?;
        let scope = &Scope {
            round,
            topics: topics.into_iter().collect(),
            high_watermarks: round.local.ends(&local, IsolationLevel::ReadUncommitted).await,
            pass,
        };
        // No broker lists a group whose coordinator is offline.
        let mut names = Names::default();
        names.consumer.extend(self.0.keys().cloned());
        let mut outcome = list(&round.source, source, &mut names).await;
        for name in names.share {
            names.consumer.remove(&name);
            self.0.entry(name).or_default().refusal = Some(SHARE_GROUP);
        }
        let known = &self.0;
        let copies =
            stream::iter(names.consumer).map(|name| async move { (scope.copy(&name, known.get(&name)).await, name) });
        let copies: Vec<_> = copies.buffer_unordered(CONCURRENCY).collect().await;
        for (copied, name) in copies {
            match copied {
                Ok(copied) if !copied.offsets.is_empty() || copied.refusal.is_some() => {
                    self.0.insert(name, copied);
                }
                Ok(_) if pass == Pass::Periodic => {
                    self.0.remove(&name);
                }
                Ok(_) => {}
                Err(error) => outcome = Err(error),
            }
        }
        outcome
    }

    /// Makes the next pass commit unchanged offsets too, so that they don't expire.
    pub fn forget_offsets(&mut self) {
        self.0.values_mut().for_each(|copied| copied.offsets.clear());
    }

    pub fn omitted(&self) -> impl Iterator<Item = Omission> {
        self.0
            .iter()
            .filter_map(|(name, copied)| Some(Kind::Group.omit(name, copied.refusal?)))
    }
}

impl Scope<'_> {
    async fn copy(&self, group: &str, before: Option<&Copied>) -> Result<Copied, Error> {
        let Round { source, local, .. } = self.round;
        let mut copied = Copied::default();
        let Some(found) = read(source, group, &self.topics, self.pass).await? else {
            copied.refusal = Some(UNAUTHORIZED);
            return Ok(copied);
        };
        for (key, mut committed) in found {
            // An offset beyond the high watermark would make a consumer reset its position.
            match self.high_watermarks.get(&key) {
                Ok(end) => committed.offset = committed.offset.min(end),
                Err(error) if self.pass == Pass::Final => return Err(error),
                Err(_) => continue,
            }
            copied.offsets.insert(key, committed);
        }
        let is_stored = before.is_some_and(|before| before.offsets == copied.offsets && before.refusal.is_none());
        if !is_stored || self.pass == Pass::Final {
            copied.refusal = commit(local, group, copied.offsets.clone()).await?;
        }
        Ok(copied)
    }
}

pub(super) const UNAUTHORIZED: &str = "the source's user needs DESCRIBE on the group";
pub(super) const SHARE_GROUP: &str =
    "share groups are not copied; set the start with `klamm group reset-offsets --share`";

/// Commits the mirrored offsets of these topics again, so that they don't expire while nothing is copied.
pub(super) async fn keep(local: &Peer, topics: &BTreeSet<String>) -> Result<(), Error> {
    let mut names = Names::default();
    list(local, &local.metadata(&[]).await?, &mut names).await?;
    let kept = stream::iter(names.consumer).map(|name| async move {
        let offsets = read(local, &name, topics, Pass::Periodic).await?;
        commit(local, &name, offsets.unwrap_or_default()).await.map(|_| ())
    });
    let kept: Vec<_> = kept.buffer_unordered(CONCURRENCY).collect().await;
    kept.into_iter().collect()
}

/// Adds the groups of all brokers that respond. An error means that the list may be incomplete.
pub(super) async fn list(peer: &Peer, cluster: &Cluster, names: &mut Names) -> Result<(), Error> {
    let request = ListGroupsRequest::default();
    let mut outcome = Ok(());
    for reply in join_all(cluster.brokers.values().map(|broker| peer.call(broker, &request))).await {
        outcome = outcome.and(reply.and_then(|reply| {
            let response = reply
                .read::<ListGroupsRequest<'_>>()
                .map_err(|error| peer.failed(error))?;
            for group in &response.groups {
                match group.group_type.eq_ignore_ascii_case("share") {
                    true => names.share.insert(group.group_id.to_owned()),
                    false => names.consumer.insert(group.group_id.to_owned()),
                };
            }
            match code_of(response.error_code) {
                ErrorCode::None => Ok(()),
                code => Err(peer.refused("the list of groups", code)),
            }
        }));
    }
    outcome
}

/// The group's offsets in these topics. `None` if the user may not read them.
pub(super) async fn read(
    peer: &Peer,
    group: &str,
    topics: &BTreeSet<String>,
    pass: Pass,
) -> Result<Option<Committed>, Error> {
    let (mut offsets, codes) = match peer.ask(peer.client.admin().try_group_offsets(group)).await {
        Ok(found) => found,
        Err(error) => {
            return match error.admin_code() {
                Some(ErrorCode::GroupAuthorizationFailed) => Ok(None),
                Some(ErrorCode::GroupIdNotFound) => Ok(Some(Committed::new())),
                _ => Err(error),
            };
        }
    };
    offsets.retain(|key, _| topics.contains(&*key.topic));
    match codes.into_iter().find(|(key, _)| topics.contains(&*key.topic)) {
        Some((key, code)) if pass == Pass::Final => Err(peer.refused(format!("{key} in group {group}"), code)),
        _ => Ok(Some(offsets)),
    }
}

/// Returns the reason if the coordinator keeps the group's local progress instead.
async fn commit(local: &Peer, group: &str, mut offsets: Committed) -> Result<Option<&'static str>, Error> {
    if offsets.is_empty() {
        return Ok(None);
    }
    for committed in offsets.values_mut() {
        committed.leader_epoch = LeaderEpoch(MIRRORED_EPOCH);
    }
    let codes = match local
        .ask(local.client.admin().alter_group_offsets(group, &offsets))
        .await
    {
        Err(error) if error.admin_code() == Some(ErrorCode::UnknownMemberId) => {
            return Ok(Some(
                "the group has had members here; delete it here to copy its offsets again",
            ));
        }
        codes => codes?,
    };
    match codes.iter().find(|(_, code)| **code != ErrorCode::IllegalGeneration) {
        Some((key, &code)) => Err(local.refused(format!("{key} in group {group}"), code)),
        None => Ok((!codes.is_empty()).then_some("offsets that were committed here are not overwritten")),
    }
}
