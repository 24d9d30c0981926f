//! Copies committed offsets. The local coordinator decides whether a mirrored offset may replace the stored one (see
//! [`MIRRORED_EPOCH`]), so a copy can't race with a consumer that moves here.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use klamm_client::{Cluster, CommittedOffset, IsolationLevel, TopicPartition};
use klamm_coordinator::offsets::MIRRORED_EPOCH;
use klamm_metadata::config::OFFSETS_TOPIC;
use klamm_mirroring::omission::{Kind, Omission, first_behind, hidden_groups};
use klamm_mirroring::topics::is_same_topic;
use klamm_types::{ErrorCode, LeaderEpoch, Offset};
use klamm_wire::ListGroupsRequest;

use super::access;
use super::cluster::{CONCURRENCY, Offsets, Peer};
use super::error::{Error, code_of};
use super::task::SyncContext;
use crate::source::describe;

type Committed = BTreeMap<TopicPartition, CommittedOffset>;

/// The groups with offsets in mirrored topics.
#[derive(Default)]
pub(super) struct Groups {
    known: BTreeMap<String, Copied>,
    /// Whether the source may hide groups. The source logs each probe as a denial, so probes are rare.
    are_hidden: Option<bool>,
    /// The most groups that were known at once. A promotion of their topics does not make other groups more likely.
    visible_max: usize,
}

#[derive(Default)]
struct Copied {
    /// The last offsets that were sent to the local coordinator.
    offsets: Committed,
    omission: Option<Omission>,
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
    context: &'a SyncContext,
    topics: BTreeSet<String>,
    high_watermarks: Offsets,
    pass: Pass,
}

impl Groups {
    /// Copies the offsets of the topics in `source`. A failing group does not stop the other groups.
    pub async fn copy(
        &mut self,
        context: &SyncContext,
        source: &Cluster,
        pass: Pass,
        omitted: &mut Vec<Omission>,
    ) -> Result<(), Error> {
        let image = context.port.image();
        let intact = source.topics.values().filter(|topic| {
            let local = image.mirrored_topic_by_name(&topic.name);
            local.is_some_and(|local| is_same_topic(local, topic.id))
        });
        let topics: Vec<String> = intact.map(|topic| topic.name.to_string()).collect();
        if topics.is_empty() {
            // The report of a promotion of the last topics may follow this pass.
            omitted.extend(self.hidden());
            return Ok(());
        }
        let local = context.local.metadata(&topics).await?;
        let scope = &Scope {
            context,
            topics: topics.into_iter().collect(),
            high_watermarks: context.local.ends(&local, IsolationLevel::ReadUncommitted).await,
            pass,
        };
        // No broker lists a group whose coordinator is offline.
        let mut names = Names::default();
        names.consumer.extend(self.known.keys().cloned());
        let listed = list(&context.source, source, &mut names).await;
        let mut outcome = listed.or_else(|error| uncopied(ALL, error).map(|item| omitted.push(item)));
        names.consumer.retain(|name| !names.share.contains(name));
        let (known, share) = (&self.known, &names.share);
        let all: Vec<String> = names.consumer.union(share).cloned().collect();
        let copies = stream::iter(all).map(|name| async move {
            let copied = if share.contains(&name) {
                scope.check_share_group(&name).await
            } else {
                scope.copy(&name, known.get(&name)).await
            };
            let copied = copied.or_else(|error| uncopied(&name, error).map(Copied::omitting));
            (copied, name)
        });
        let copies: Vec<_> = copies.buffer_unordered(CONCURRENCY).collect().await;
        for (copied, name) in copies {
            match copied {
                Ok(copied) if !copied.offsets.is_empty() || copied.omission.is_some() => {
                    omitted.extend(copied.omission.clone());
                    self.known.insert(name, copied);
                }
                Ok(_) if pass == Pass::Periodic => {
                    self.known.remove(&name);
                }
                Ok(_) => {}
                Err(error) => {
                    omitted.extend(self.known.get(&name).and_then(|known| known.omission.clone()));
                    outcome = Err(error);
                }
            }
        }
        if pass == Pass::Final {
            check_coordinators(&context.source).await?;
        }
        if self.are_hidden.is_none() || pass == Pass::Final {
            self.are_hidden = Some(access::hides_groups(&context.source, source).await?);
        }
        self.visible_max = self.visible_max.max(self.known.len());
        omitted.extend(self.hidden());
        outcome
    }

    fn hidden(&self) -> Option<Omission> {
        (self.are_hidden == Some(true)).then(|| hidden_groups(self.visible_max))
    }

    /// Makes the next pass commit unchanged offsets too, so that they don't expire, and probe the permissions again.
    pub fn refresh(&mut self) {
        self.known.values_mut().for_each(|copied| copied.offsets.clear());
        self.are_hidden = None;
    }

    /// The groups whose offsets follow the source.
    pub fn copied(&self) -> BTreeSet<String> {
        let copied = self.known.iter().filter(|(_, copied)| copied.omission.is_none());
        copied.map(|(name, _)| name.clone()).collect()
    }
}

impl Copied {
    fn omitting(omission: Omission) -> Copied {
        Copied {
            offsets: Committed::new(),
            omission: Some(omission),
        }
    }
}

impl Scope<'_> {
    async fn copy(&self, group: &str, before: Option<&Copied>) -> Result<Copied, Error> {
        let SyncContext { source, local, .. } = self.context;
        let mut copied = Copied::default();
        for (key, mut committed) in read(source, group, &self.topics, self.pass).await? {
            // An offset beyond the high watermark would make a consumer reset its position.
            match self.high_watermarks.get(&key) {
                Ok(end) => committed.offset = committed.offset.min(end),
                Err(error) if self.pass == Pass::Final => return Err(error),
                Err(_) => continue,
            }
            copied.offsets.insert(key, committed);
        }
        let is_stored = before.is_some_and(|before| before.offsets == copied.offsets && before.omission.is_none());
        if is_stored && self.pass == Pass::Periodic {
            return Ok(copied);
        }
        if let Some(reason) = commit(local, group, copied.offsets.clone()).await? {
            let own = read(local, group, &self.topics, Pass::Periodic).await?;
            copied.omission = Some(match first_behind(&positions(&copied.offsets), &positions(&own)) {
                Some(key) => {
                    Kind::Group.missing(group, format!("the source's offset for {key} is ahead, but {reason}"))
                }
                None => Kind::Group.omit(group, reason),
            });
        }
        Ok(copied)
    }

    /// A share group lacks nothing once the operator has set its start offsets here.
    async fn check_share_group(&self, group: &str) -> Result<Copied, Error> {
        let theirs = read_share(&self.context.source, group, &self.topics).await?;
        if theirs.is_empty() {
            return Ok(Copied::default());
        }
        let ours = match read_share(&self.context.local, group, &self.topics).await {
            Err(error) if error.is_lasting() => BTreeSet::new(),
            ours => ours?,
        };
        Ok(Copied::omitting(if theirs.is_subset(&ours) {
            Kind::Group.omit(
                group,
                "share groups are not copied; this one has its own start offsets here",
            )
        } else {
            Kind::Group.missing(group, SHARE_GROUP)
        }))
    }
}

/// The name of an omission that concerns all groups.
pub(super) const ALL: &str = "offsets";
pub(super) const SHARE_GROUP: &str =
    "share groups are not copied; set the start with `klamm group reset-offsets --share`";

/// Turns a lasting error into an omission, which the operator can accept. Other errors are worth a retry.
pub(super) fn uncopied(group: &str, error: Error) -> Result<Omission, Error> {
    match error.admin_code() {
        Some(ErrorCode::GroupAuthorizationFailed) => {
            Ok(Kind::Group.missing(group, "the source's user needs Describe on the group"))
        }
        _ if error.is_lasting() => Ok(Kind::Group.missing(group, describe(&error))),
        _ => Err(error),
    }
}

/// Fails while groups have no coordinator, because no broker lists them. Only a user who may describe the topic can tell.
async fn check_coordinators(source: &Peer) -> Result<(), Error> {
    let cluster = source.metadata(&[OFFSETS_TOPIC.to_owned()]).await?;
    let mut partitions = cluster.topics.values().flat_map(|topic| &topic.partitions);
    match partitions.find(|partition| partition.leader.is_none()) {
        Some(offline) => Err(source.refused(format!("{OFFSETS_TOPIC}-{}", offline.id), ErrorCode::LeaderNotAvailable)),
        None => Ok(()),
    }
}

fn positions(offsets: &Committed) -> BTreeMap<&TopicPartition, Offset> {
    offsets.iter().map(|(key, committed)| (key, committed.offset)).collect()
}

/// Commits the mirrored offsets of these topics again, so that they don't expire while nothing is copied.
pub(super) async fn keep(local: &Peer, topics: &BTreeSet<String>) -> Result<(), Error> {
    let mut names = Names::default();
    list(local, &local.metadata(&[]).await?, &mut names).await?;
    let kept = stream::iter(names.consumer).map(|name| async move {
        let offsets = read(local, &name, topics, Pass::Periodic).await?;
        commit(local, &name, offsets).await.map(|_| ())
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
                if group.group_type.eq_ignore_ascii_case("share") {
                    names.share.insert(group.group_id.to_owned());
                } else {
                    names.consumer.insert(group.group_id.to_owned());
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

/// The group's offsets in these topics.
pub(super) async fn read(peer: &Peer, group: &str, topics: &BTreeSet<String>, pass: Pass) -> Result<Committed, Error> {
    let (mut offsets, codes) = match peer.ask(peer.client.admin().try_group_offsets(group)).await {
        Err(error) if error.admin_code() == Some(ErrorCode::GroupIdNotFound) => return Ok(Committed::new()),
        found => found?,
    };
    offsets.retain(|key, _| topics.contains(&*key.topic));
    match codes.into_iter().find(|(key, _)| topics.contains(&*key.topic)) {
        Some((key, code)) if pass == Pass::Final => Err(peer.refused(format!("{key} in group {group}"), code)),
        _ => Ok(offsets),
    }
}

/// The partitions of these topics in which a share group has a start offset.
pub(super) async fn read_share(
    peer: &Peer,
    group: &str,
    topics: &BTreeSet<String>,
) -> Result<BTreeSet<TopicPartition>, Error> {
    let mut offsets = match peer.ask(peer.client.admin().list_share_group_offsets(group)).await {
        Err(error) if error.admin_code() == Some(ErrorCode::GroupIdNotFound) => return Ok(BTreeSet::new()),
        found => found?,
    };
    offsets.retain(|key, offset| topics.contains(&*key.topic) && offset.start_offset.is_some());
    Ok(offsets.into_keys().collect())
}

/// Returns the reason if the coordinator keeps the group's local progress instead.
pub(crate) async fn commit(local: &Peer, group: &str, mut offsets: Committed) -> Result<Option<&'static str>, Error> {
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
