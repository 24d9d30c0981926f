//! Mirrors, which copy topics from another cluster at the same offsets. The brokers run them. Only Klamm has this API.

mod description;

use klamm_types::{ErrorCode, NodeId};
use klamm_wire::{ApiKey, EncodeError, ManageMirrorRequest, ManageMirrorResponse};

use super::{Admin, AdminError, Kind, accept, decode, required};
use crate::error::RequestError;
use crate::net::Reply;

pub use description::{
    BucketSource, Mirror, MirrorPartition, MirrorPreview, MirrorPreviewTopic, MirrorState, MirrorTopic, NotCopied,
    SkippedRange,
};

/// A mirror to create.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NewMirror {
    pub name: String,
    /// The source's brokers as host:port, separated by commas, or the URL of its bucket.
    pub bootstrap_servers: String,
    /// A client properties file for the source. The file must exist on every broker of this cluster.
    pub config_path: Option<String>,
    /// A regular expression for whole topic names. `None` means all topics.
    pub topic_pattern: Option<String>,
    /// A regular expression for topics to leave out, even if `topic_pattern` matches them.
    pub exclude_pattern: Option<String>,
    pub copy_acls: bool,
    /// A limit in bytes per second.
    pub rate: Option<u64>,
    /// Set if the source is a Klamm cluster's bucket.
    pub bucket: Option<BucketOptions>,
}

/// How a mirror reads a bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct BucketOptions {
    /// Chooses among several clusters that share the bucket's prefix.
    pub generation: Option<String>,
    /// Reads the last restore point up to this Unix time, and no later one.
    pub as_of_ms: Option<i64>,
    /// Restores the whole cluster, which must be empty. The topics become writable without a promotion.
    pub restores: bool,
    /// The restore finishes despite omissions of these [kinds](NotCopied::kind). With `offline`, it may use a partial
    /// restore point.
    pub accepted_omissions: Vec<String>,
    /// Reads the restore point with this [number](super::RestorePoint::round), and no later one.
    pub point: Option<u64>,
    /// With `restores`: brings back only this topic, into a cluster that may be in use.
    pub topic: Option<String>,
    /// The name of that topic in this cluster, if it differs.
    pub new_name: Option<String>,
    /// With `topic`: restores the topic's tiered records instead of a restore point. They are not a consistent snapshot.
    pub tiered: bool,
}

#[derive(Clone, Copy)]
enum Action {
    List = 0,
    Describe = 1,
    Status = 2,
    BrokerStatus = 3,
    CheckConfig = 4,
    DryRun = 5,
    Create = 6,
    Alter = 7,
    Pause = 8,
    Resume = 9,
    Promote = 10,
    Failover = 11,
    Recopy = 12,
    Delete = 13,
    CheckTakeover = 14,
    TakeOver = 15,
    Relocate = 16,
}

impl NewMirror {
    /// A mirror of all topics, without a login, ACLs or a rate limit.
    pub fn new(name: impl Into<String>, bootstrap_servers: impl Into<String>) -> NewMirror {
        NewMirror {
            name: name.into(),
            bootstrap_servers: bootstrap_servers.into(),
            config_path: None,
            topic_pattern: None,
            exclude_pattern: None,
            copy_acls: false,
            rate: None,
            bucket: None,
        }
    }
}

impl Admin {
    /// Creates a mirror. Its topics appear shortly afterwards.
    ///
    /// # Errors
    /// The name is taken (`DUPLICATE_RESOURCE`), a broker can't use the config file, or the source can't be reached.
    pub async fn create_mirror(&self, mirror: &NewMirror) -> Result<Mirror, AdminError> {
        let request = self.new_mirror_request(Action::Create, mirror);
        let reply = self
            .call_any(Kind::Change, &request)
            .await
            .map_err(explain_old_broker)?;
        one_mirror("creating the mirror", &reply)
    }

    /// Lists what a mirror would copy and what it would leave out, without creating it.
    ///
    /// # Errors
    /// The same as for [`Admin::create_mirror`].
    pub async fn preview_mirror(&self, mirror: &NewMirror) -> Result<MirrorPreview, AdminError> {
        let request = self.new_mirror_request(Action::DryRun, mirror);
        let reply = self.call_any(Kind::Read, &request).await.map_err(explain_old_broker)?;
        Ok(MirrorPreview::from_wire(&accepted("previewing the mirror", &reply)?))
    }

    /// All mirrors with the states of their topics, but without partitions.
    ///
    /// # Errors
    /// The cluster can't be reached.
    pub async fn list_mirrors(&self) -> Result<Vec<Mirror>, AdminError> {
        let request = self.mirror_request(Action::List, "", None);
        let reply = self.call_any(Kind::Read, &request).await?;
        let response = accepted("listing the mirrors", &reply)?;
        let mirrors = response.mirrors.iter();
        Ok(mirrors.map(|mirror| Mirror::from_wire(mirror, &response)).collect())
    }

    /// A mirror as one broker's metadata describes it, without lags and rates.
    ///
    /// # Errors
    /// There is no such mirror (`RESOURCE_NOT_FOUND`).
    pub async fn describe_mirror(&self, name: &str) -> Result<Mirror, AdminError> {
        let request = self.mirror_request(Action::Describe, name, None);
        one_mirror("describing the mirror", &self.call_any(Kind::Read, &request).await?)
    }

    /// A mirror with the current lags and rates from all brokers.
    ///
    /// # Errors
    /// There is no such mirror (`RESOURCE_NOT_FOUND`).
    pub async fn mirror_status(&self, name: &str) -> Result<Mirror, AdminError> {
        let request = self.mirror_request(Action::Status, name, None);
        one_mirror(
            "reading the mirror's status",
            &self.call_any(Kind::Read, &request).await?,
        )
    }

    /// Sets or removes the limit in bytes per second.
    ///
    /// # Errors
    /// There is no such mirror (`RESOURCE_NOT_FOUND`).
    pub async fn set_mirror_rate(&self, name: &str, rate: Option<u64>) -> Result<Mirror, AdminError> {
        let mut request = self.mirror_request(Action::Alter, name, None);
        request.rate = rate_to_wire(rate);
        one_mirror(
            "changing the mirror's rate",
            &self.call_any(Kind::Change, &request).await?,
        )
    }

    /// Changes the pattern for new topics. Topics that are already mirrored continue to be copied.
    ///
    /// # Errors
    /// The pattern is invalid, or the whole mirror was promoted.
    pub async fn set_mirror_topics(&self, name: &str, pattern: &str) -> Result<Mirror, AdminError> {
        let request = self.mirror_request(Action::Alter, name, Some(pattern));
        one_mirror(
            "changing the mirror's pattern",
            &self.call_any(Kind::Change, &request).await?,
        )
    }

    /// Replaces the pattern for topics to leave out. The empty pattern excludes nothing. A matching topic that is
    /// already mirrored stops copying and becomes [`MirrorState::Excluded`], but keeps its records.
    ///
    /// # Errors
    /// The pattern is invalid, or the whole mirror was promoted.
    pub async fn set_mirror_exclusion(&self, name: &str, pattern: &str) -> Result<Mirror, AdminError> {
        let mut request = self.mirror_request(Action::Alter, name, None);
        request.excluded_topics = Some(pattern);
        let reply = self
            .call_any(Kind::Change, &request)
            .await
            .map_err(explain_old_broker)?;
        one_mirror("changing the mirror's exclusion", &reply)
    }

    /// Pauses copying, and cancels promotions that have not reached sealing.
    ///
    /// # Errors
    /// There is no such mirror (`RESOURCE_NOT_FOUND`).
    pub async fn pause_mirror(&self, name: &str) -> Result<Mirror, AdminError> {
        let request = self.mirror_request(Action::Pause, name, None);
        one_mirror("pausing the mirror", &self.call_any(Kind::Change, &request).await?)
    }

    /// Resumes a paused mirror.
    ///
    /// # Errors
    /// There is no such mirror (`RESOURCE_NOT_FOUND`).
    pub async fn resume_mirror(&self, name: &str) -> Result<Mirror, AdminError> {
        let request = self.mirror_request(Action::Resume, name, None);
        one_mirror("resuming the mirror", &self.call_any(Kind::Change, &request).await?)
    }

    /// Starts to promote the topics that match a pattern, or the whole mirror. Poll [`Admin::describe_mirror`] for the
    /// outcome: each topic becomes [`MirrorState::Promoted`], or returns to copying with a [`MirrorTopic::message`].
    /// Topics that have failed or are [left out](MirrorState::is_left_out) stay read-only.
    ///
    /// # Errors
    /// No topic matches (`RESOURCE_NOT_FOUND`), or no matching topic can be promoted (`POLICY_VIOLATION`).
    pub async fn promote_mirror(&self, name: &str, topics: Option<&str>) -> Result<Mirror, AdminError> {
        let request = self.mirror_request(Action::Promote, name, topics);
        one_mirror("promoting the mirror", &self.call_any(Kind::Change, &request).await?)
    }

    /// Like [`Admin::promote_mirror`], but the items that [block a promotion](NotCopied::blocks_promotion) are accepted.
    ///
    /// # Errors
    /// The same as for [`Admin::promote_mirror`].
    pub async fn promote_mirror_accepting_omissions(
        &self,
        name: &str,
        topics: Option<&str>,
    ) -> Result<Mirror, AdminError> {
        let mut request = self.mirror_request(Action::Promote, name, topics);
        request.accept_omissions = true;
        let reply = self
            .call_any(Kind::Change, &request)
            .await
            .map_err(explain_old_broker)?;
        one_mirror("promoting the mirror", &reply)
    }

    /// Like [`Admin::promote_mirror`], but without the source. Records that have not been copied yet stay behind.
    ///
    /// # Errors
    /// No topic matches (`RESOURCE_NOT_FOUND`).
    pub async fn fail_over_mirror(&self, name: &str, topics: Option<&str>) -> Result<Mirror, AdminError> {
        let request = self.mirror_request(Action::Failover, name, topics);
        one_mirror("failing over the mirror", &self.call_any(Kind::Change, &request).await?)
    }

    /// Copies a failed or deleted topic again from the start. A failed topic's local records are deleted at once.
    ///
    /// # Errors
    /// The topic has neither failed nor been deleted (`POLICY_VIOLATION`).
    pub async fn recopy_mirror_topic(&self, name: &str, topic: &str) -> Result<Mirror, AdminError> {
        let request = self.mirror_request(Action::Recopy, name, Some(topic));
        one_mirror("copying the topic again", &self.call_any(Kind::Change, &request).await?)
    }

    /// Deletes a mirror. Its promoted topics remain.
    ///
    /// # Errors
    /// The mirror has topics that are not promoted (`POLICY_VIOLATION`).
    pub async fn delete_mirror(&self, name: &str) -> Result<(), AdminError> {
        let request = self.mirror_request(Action::Delete, name, None);
        accepted("deleting the mirror", &self.call_any(Kind::Change, &request).await?).map(drop)
    }

    /// Declares the cluster that wrote to a bucket gone, so that this cluster may delete the objects that it has inherited.
    /// `generation` chooses among several clusters in the bucket.
    ///
    /// # Errors
    /// Nothing was inherited from there (`RESOURCE_NOT_FOUND`), or the other cluster still writes (`POLICY_VIOLATION`).
    pub async fn take_over_bucket(&self, url: &str, generation: Option<&str>) -> Result<BucketSource, AdminError> {
        self.takeover(self.takeover_request(Action::TakeOver, url, generation))
            .await
    }

    /// Makes the checks of [`Admin::take_over_bucket`] without changing anything.
    ///
    /// # Errors
    /// The same as for [`Admin::take_over_bucket`].
    pub async fn check_bucket_takeover(&self, url: &str, generation: Option<&str>) -> Result<BucketSource, AdminError> {
        self.takeover(self.takeover_request(Action::CheckTakeover, url, generation))
            .await
    }

    /// Like [`Admin::take_over_bucket`], but needs no evidence that the other cluster is gone.
    ///
    /// # Errors
    /// The same as for [`Admin::take_over_bucket`]. A recent heartbeat of the other cluster is still an error.
    pub async fn force_bucket_takeover(&self, url: &str, generation: Option<&str>) -> Result<BucketSource, AdminError> {
        self.takeover(ManageMirrorRequest {
            force: true,
            ..self.takeover_request(Action::TakeOver, url, generation)
        })
        .await
    }

    /// Checks [`Admin::force_bucket_takeover`], and changes nothing.
    ///
    /// # Errors
    /// The same as for [`Admin::force_bucket_takeover`].
    pub async fn check_forced_bucket_takeover(
        &self,
        url: &str,
        generation: Option<&str>,
    ) -> Result<BucketSource, AdminError> {
        self.takeover(ManageMirrorRequest {
            force: true,
            ..self.takeover_request(Action::CheckTakeover, url, generation)
        })
        .await
    }

    /// Makes the cluster read inherited objects from a copy of their bucket. `config_path` names a file on every broker.
    ///
    /// # Errors
    /// A broker cannot read the URL, or no other cluster has written there.
    pub async fn relocate_bucket(&self, url: &str, config_path: Option<&str>) -> Result<(), AdminError> {
        let request = ManageMirrorRequest {
            config_path: config_path.unwrap_or_default(),
            ..self.takeover_request(Action::Relocate, url, None)
        };
        let reply = self.call_any(Kind::Read, &request).await.map_err(explain_old_broker)?;
        accepted("relocating the inherited objects", &reply).map(drop)
    }

    fn takeover_request<'a>(
        &self,
        action: Action,
        url: &'a str,
        generation: Option<&'a str>,
    ) -> ManageMirrorRequest<'a> {
        ManageMirrorRequest {
            bootstrap_servers: url,
            source_kind: 1,
            generation: generation.unwrap_or_default(),
            ..self.mirror_request(action, "", None)
        }
    }

    async fn takeover(&self, request: ManageMirrorRequest<'_>) -> Result<BucketSource, AdminError> {
        let reply = self.call_any(Kind::Read, &request).await.map_err(explain_old_broker)?;
        let preview = MirrorPreview::from_wire(&accepted("taking over the bucket", &reply)?);
        required(preview.bucket, ApiKey::ManageMirror, "the generation")
    }

    /// One broker's part of the status. A single attempt.
    #[doc(hidden)]
    pub async fn mirror_status_on(&self, broker: NodeId, name: &str) -> Result<Mirror, AdminError> {
        let request = self.mirror_request(Action::BrokerStatus, name, None);
        one_mirror("reading the mirror's status", &self.call_node(broker, &request).await?)
    }

    /// Checks that one broker can use the config file. A single attempt.
    #[doc(hidden)]
    pub async fn check_mirror_config_on(&self, broker: NodeId, mirror: &NewMirror) -> Result<(), AdminError> {
        let request = self.new_mirror_request(Action::CheckConfig, mirror);
        accepted("checking the config file", &self.call_node(broker, &request).await?).map(drop)
    }

    fn mirror_request<'a>(&self, action: Action, name: &'a str, topics: Option<&'a str>) -> ManageMirrorRequest<'a> {
        ManageMirrorRequest {
            action: action as i8,
            // The broker's explanation of a timeout must arrive before the client gives up.
            timeout_ms: self.timeout_ms() - self.timeout_ms() / 10,
            name,
            topics,
            ..ManageMirrorRequest::default()
        }
    }

    fn new_mirror_request<'a>(&self, action: Action, mirror: &'a NewMirror) -> ManageMirrorRequest<'a> {
        let bucket = mirror.bucket.as_ref();
        let generation = bucket.and_then(|bucket| bucket.generation.as_deref());
        let accepted = bucket.into_iter().flat_map(|bucket| &bucket.accepted_omissions);
        let topic = bucket.and_then(|bucket| bucket.topic.as_deref());
        // The number 0 must not turn into "the newest point".
        let number = |round: u64| i64::try_from(round).ok().filter(|&round| round > 0).unwrap_or(-1);
        ManageMirrorRequest {
            point_number: bucket.and_then(|bucket| bucket.point).map_or(0, number),
            restored_topic: topic.unwrap_or_default(),
            new_name: bucket
                .and_then(|bucket| bucket.new_name.as_deref())
                .or(topic)
                .unwrap_or_default(),
            tiered: bucket.is_some_and(|bucket| bucket.tiered),
            source_kind: bucket.map_or(0, |bucket| if bucket.restores { 2 } else { 1 }),
            generation: generation.unwrap_or_default(),
            // A time before 1970 must not turn into "the newest point".
            as_of_ms: bucket.and_then(|bucket| bucket.as_of_ms).map_or(-1, |ms| ms.max(0)),
            accepted_kinds: accepted.map(String::as_str).collect(),
            bootstrap_servers: &mirror.bootstrap_servers,
            config_path: mirror.config_path.as_deref().unwrap_or_default(),
            excluded_topics: mirror.exclude_pattern.as_deref().filter(|pattern| !pattern.is_empty()),
            copy_acls: mirror.copy_acls,
            rate: rate_to_wire(mirror.rate),
            ..self.mirror_request(action, &mirror.name, mirror.topic_pattern.as_deref())
        }
    }
}

/// A limit of zero must not turn into "no limit".
fn rate_to_wire(rate: Option<u64>) -> i64 {
    rate.map_or(0, |rate| i64::try_from(rate.max(1)).unwrap_or(i64::MAX))
}

/// The request was not sent, because an older broker would ignore a part of it.
fn explain_old_broker(error: AdminError) -> AdminError {
    match error {
        AdminError::Request {
            cause:
                RequestError::Encode {
                    cause: EncodeError::FieldNotInVersion { .. },
                    ..
                },
            ..
        } => AdminError::Refused {
            what: "sending the request".to_owned(),
            code: ErrorCode::UnsupportedVersion,
            message: "The broker is too old to exclude topics, to accept omissions or to read a bucket in this way. \
                      Upgrade the cluster."
                .to_owned(),
        },
        error => error,
    }
}

fn accepted<'a>(what: &str, reply: &'a Reply) -> Result<ManageMirrorResponse<'a>, AdminError> {
    let response = decode::<ManageMirrorRequest<'_>>(reply)?;
    accept(what, response.error_code, response.error_message)?;
    Ok(response)
}

fn one_mirror(what: &str, reply: &Reply) -> Result<Mirror, AdminError> {
    let response = accepted(what, reply)?;
    let mirror = required(response.mirrors.first(), ApiKey::ManageMirror, "the mirror")?;
    Ok(Mirror::from_wire(mirror, &response))
}
