//! Reads, sets and deletes a group's committed offsets from outside the group.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::BoxFuture;
use klamm_types::ErrorCode;
use klamm_wire::offset_delete_request::{OffsetDeleteRequestPartition, OffsetDeleteRequestTopic};
use klamm_wire::{ApiKey, OffsetDeleteRequest};

use super::{Admin, AdminError, Kind, accept, decode, failed, refused};
use crate::consumer::group::{Identity, commit, committed};
use crate::consumer::{CommittedOffset, TopicPartition};

type Partitions = BTreeSet<TopicPartition>;
type Offsets = BTreeMap<TopicPartition, CommittedOffset>;
/// Partitions that were refused.
type Codes = BTreeMap<TopicPartition, ErrorCode>;

fn nobody() -> Identity {
    Identity {
        generation: -1,
        ..Identity::default()
    }
}

fn unreadable(group_id: &str, code: ErrorCode) -> AdminError {
    refused(&format!("reading the offsets of group {group_id}"), code, None)
}

impl Admin {
    /// All committed offsets of a group. Empty if the group does not exist.
    ///
    /// The group's lag follows from these and the ends of the partitions:
    ///
    /// ```
    /// # tokio::runtime::Runtime::new()?.block_on(async {
    /// # let cluster = klamm_testkit::Cluster::start().await?;
    /// # let client = klamm_client::Client::builder(cluster.bootstrap()).connect().await?;
    /// # let order = klamm_client::ProducerRecord::to("orders").header("unit", "kg").value("7");
    /// # client.producer_builder().build()?.send(order).await?.await?;
    /// # let builder = client.consumer_builder().group("billing").offset_reset(klamm_client::OffsetReset::Earliest);
    /// # let mut consumer = builder.build();
    /// # consumer.subscribe(["orders"])?;
    /// # while consumer.poll(std::time::Duration::from_secs(1)).await?.is_empty() {}
    /// # consumer.commit().await?;
    /// use klamm_client::admin::OffsetSpec;
    ///
    /// let admin = client.admin();
    /// let offsets = admin.list_group_offsets("billing").await?;
    /// for (partition, committed) in &offsets {
    ///     let end = admin.list_offset(&partition.topic, partition.partition, OffsetSpec::Latest).await?;
    ///     let lag = end.map(|end| end.offset.0 - committed.offset.0);
    ///     println!("{partition}: {lag:?}");
    /// }
    /// # assert!(!offsets.is_empty());
    /// # consumer.close().await?;
    /// # cluster.stop().await;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # })?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// The coordinator refuses the request, or can't be reached for `api_timeout`. The same time limit applies to
    /// offsets in an open transaction.
    pub async fn list_group_offsets(
        &self,
        group_id: &str,
    ) -> Result<BTreeMap<TopicPartition, CommittedOffset>, AdminError> {
        self.retry(Kind::Read, || self.list_offsets_once(group_id)).await
    }

    /// Reads a group's offsets once, with an error for each partition that has one. An open transaction therefore
    /// hides only its own partitions.
    #[doc(hidden)]
    #[inline(never)]
    pub fn try_group_offsets<'a>(&'a self, group_id: &'a str) -> BoxFuture<'a, Result<(Offsets, Codes), AdminError>> {
        Box::pin(async move {
            let connection = self.coordinator(group_id).await?;
            let timeout = self.client.config().request_timeout;
            let found = committed(&connection, group_id, &nobody(), None, timeout)
                .await
                .map_err(failed(ApiKey::OffsetFetch))?;
            if found.code.is_error() {
                return Err(unreadable(group_id, found.code));
            }
            let (mut offsets, mut codes) = (Offsets::new(), Codes::new());
            for (key, code, offset) in found.parts {
                if code.is_error() {
                    codes.insert(key, code);
                } else if let Some(offset) = offset {
                    offsets.insert(key, offset);
                }
            }
            Ok((offsets, codes))
        })
    }

    async fn list_offsets_once(&self, group_id: &str) -> Result<Offsets, AdminError> {
        let (offsets, codes) = self.try_group_offsets(group_id).await?;
        match codes.into_values().next() {
            Some(code) => Err(unreadable(group_id, code)),
            None => Ok(offsets),
        }
    }

    /// Sets offsets of a group without active members. Creates the group if it does not exist. Returns the partitions
    /// that were refused; the others are set.
    ///
    /// # Errors
    /// The group has members (`UNKNOWN_MEMBER_ID`), or the coordinator can't be reached.
    pub async fn alter_group_offsets(
        &self,
        group_id: &str,
        offsets: &BTreeMap<TopicPartition, CommittedOffset>,
    ) -> Result<BTreeMap<TopicPartition, ErrorCode>, AdminError> {
        // Retried like a read, because setting the same offsets twice does no harm.
        self.retry(Kind::Read, || self.alter_offsets_once(group_id, offsets))
            .await
    }

    #[inline(never)]
    fn alter_offsets_once<'a>(
        &'a self,
        group_id: &'a str,
        offsets: &'a Offsets,
    ) -> BoxFuture<'a, Result<Codes, AdminError>> {
        Box::pin(async move {
            let what = format!("setting offsets of group {group_id}");
            let connection = self.coordinator(group_id).await?;
            let timeout = self.client.config().request_timeout;
            let parts = commit(&connection, group_id, &nobody(), offsets, timeout)
                .await
                .map_err(failed(ApiKey::OffsetCommit))?;
            let as_a_whole = |code: &ErrorCode| {
                let group = matches!(
                    code,
                    ErrorCode::UnknownMemberId | ErrorCode::GroupAuthorizationFailed | ErrorCode::InvalidGroupId
                );
                // An unknown partition is reported. Other retriable errors are retried.
                group || (code.is_retriable() && *code != ErrorCode::UnknownTopicOrPartition)
            };
            match parts.iter().map(|(_, code)| code).find(|code| as_a_whole(code)) {
                Some(&code) => Err(refused(&what, code, None)),
                None => Ok(parts.into_iter().filter(|(_, code)| code.is_error()).collect()),
            }
        })
    }

    /// Deletes offsets of a group. Returns the partitions that were refused: `GROUP_SUBSCRIBED_TO_TOPIC` if members
    /// read the topic.
    ///
    /// # Errors
    /// `GROUP_ID_NOT_FOUND`, `NON_EMPTY_GROUP`, or the coordinator can't be reached.
    pub async fn delete_group_offsets(
        &self,
        group_id: &str,
        partitions: &BTreeSet<TopicPartition>,
    ) -> Result<BTreeMap<TopicPartition, ErrorCode>, AdminError> {
        // Retried like a read, because deleting twice does no harm.
        self.retry(Kind::Read, || self.delete_offsets_once(group_id, partitions))
            .await
    }

    async fn delete_offsets_once(&self, group_id: &str, partitions: &Partitions) -> Result<Codes, AdminError> {
        let mut topics: Vec<OffsetDeleteRequestTopic<'_>> = Vec::new();
        for key in partitions {
            let partition = OffsetDeleteRequestPartition {
                partition_index: key.partition.0,
            };
            match topics.last_mut().filter(|last| *last.name == *key.topic) {
                Some(topic) => topic.partitions.push(partition),
                None => topics.push(OffsetDeleteRequestTopic {
                    name: &key.topic,
                    partitions: vec![partition],
                }),
            }
        }
        let request = OffsetDeleteRequest { group_id, topics };
        let reply = self.call_coordinator(group_id, &request).await?;
        let answer = decode::<OffsetDeleteRequest<'_>>(&reply)?;
        accept(
            &format!("deleting offsets of group {group_id}"),
            answer.error_code,
            None,
        )?;
        let mut refusals = BTreeMap::new();
        for topic in &answer.topics {
            for partition in &topic.partitions {
                if let Err(code) = crate::client::check(partition.error_code) {
                    refusals.insert(TopicPartition::new(topic.name, partition.partition_index), code);
                }
            }
        }
        Ok(refusals)
    }
}
