//! The parts of ManageMirror that concern a bucket: attaching it, restoring from it, and taking its objects over.

use klamm_broker::backend::{BucketChoice, MirrorPreview, MirrorScope, NotCopied, RequestError};
use klamm_metadata::Image;
use klamm_metadata::access::Operation;
use klamm_metadata::feature::{SAFEGUARDS_LEVEL, VERIFIED_BACKUPS_LEVEL};
use klamm_metadata::mirror::{Link, MirrorBucket, OMISSION_KINDS};
use klamm_metadata_records::id_bytes;
use klamm_metadata_records::requests::alter_mirror_request::Change;
use klamm_metadata_records::requests::{AcceptOmissions, TakeOverOrigins};
use klamm_types::{ErrorCode, Timestamp, Uuid};
use klamm_wire::ManageMirrorRequest;

use super::{Action, Call, Outcome, error};
use crate::access::Resource;
use crate::context::Client;
use klamm_broker::access::AccessMode;

const CLUSTER: i8 = 0;
const ATTACH: i8 = 1;
pub(crate) const RESTORE: i8 = 2;

/// The restored ACLs may deny the user who began the restore everything else.
pub(super) fn watches_own_restore(client: &Client, asked: &ManageMirrorRequest<'_>, action: Action) -> bool {
    let image = client.image();
    let bucket = image.mirror_link(asked.name).and_then(|link| link.bucket.as_ref());
    action == Action::Status
        && bucket.is_some_and(|bucket| bucket.restores && bucket.operator == client.principal().to_string())
}

/// Returns `None` unless the request names a bucket.
pub(super) fn check(
    client: &Client,
    image: &Image,
    asked: &ManageMirrorRequest<'_>,
    action: Action,
) -> Result<Option<BucketChoice>, RequestError> {
    let invalid = |message: &str| Err(error(ErrorCode::InvalidRequest, message.to_owned()));
    let is_takeover = matches!(action, Action::CheckTakeover | Action::TakeOver | Action::Relocate);
    let names_source = matches!(action, Action::Create | Action::DryRun | Action::CheckConfig);
    let kinds = &asked.accepted_kinds;
    let kinds_max = if asked.source_kind == RESTORE {
        OMISSION_KINDS.len()
    } else {
        0
    };
    if kinds.len() > kinds_max || !kinds.iter().all(|kind| OMISSION_KINDS.contains(kind)) {
        return invalid(&format!(
            "Only a restore accepts kinds of omissions: {}.",
            OMISSION_KINDS.join(", ")
        ));
    }
    let is_one_topic = !asked.restored_topic.is_empty();
    if is_one_topic == asked.new_name.is_empty() || (is_one_topic && asked.source_kind != RESTORE) {
        return invalid("Only a restore can bring back one topic, and it needs both names.");
    }
    if asked.point_number < 0 || (asked.point_number > 0 && (asked.as_of_ms != -1 || asked.source_kind == CLUSTER)) {
        return invalid("A restore point has a positive number, and is chosen either by number or by time.");
    }
    if asked.tiered && (!is_one_topic || asked.point_number > 0 || asked.as_of_ms != -1) {
        return invalid(
            "Only a restore of one topic can choose the tiered records, and it cannot also choose a point.",
        );
    }
    match asked.source_kind {
        CLUSTER if !is_takeover && asked.generation.is_empty() && asked.as_of_ms == -1 => return Ok(None),
        ATTACH | RESTORE if (names_source || is_takeover) && asked.as_of_ms >= -1 => {}
        _ => return invalid("The kind of source, the generation or the time does not fit the action."),
    }
    if asked.source_kind == RESTORE {
        client.access().check(Operation::AlterConfigs, Resource::Cluster)?;
    }
    let lack = if is_one_topic || action == Action::Relocate {
        image.lacks_level(VERIFIED_BACKUPS_LEVEL, "relocations and restores of one topic")
    } else {
        image.lacks_level(SAFEGUARDS_LEVEL, "links to buckets")
    };
    if let Some(reason) = lack {
        return Err(error(ErrorCode::UnsupportedVersion, reason));
    }
    let generation = Some(asked.generation).filter(|text| !text.is_empty());
    let Ok(generation) = generation.map(str::parse::<Uuid>).transpose() else {
        return invalid("A generation is the name of a folder below the bucket's prefix, and has 22 characters.");
    };
    Ok(Some(BucketChoice {
        generation,
        as_of: (asked.as_of_ms >= 0).then_some(Timestamp(asked.as_of_ms)),
        point: (asked.point_number > 0).then_some(asked.point_number.unsigned_abs()),
        is_tiered: asked.tiered,
        is_forced: asked.force,
    }))
}

fn other_restore(link: &Link, bucket: &MirrorBucket) -> String {
    if bucket.topic.is_empty() {
        return format!(
            "This cluster already has a restore from {} with another restore point or other topics. To begin again, use a \
             new cluster, or delete the topics and run `klamm mirror delete {}`.",
            link.bootstrap_servers, link.name
        );
    }
    let source = if link.restores_tier() {
        "--tiered".to_owned()
    } else {
        format!("--as-of @{}", bucket.point_time_ms)
    };
    format!(
        "The topic '{}' is already a restore of '{}' with `--generation={} {source}`. Repeat those flags to finish that \
         restore, or choose another name with --as.",
        bucket.new_name,
        bucket.topic,
        Uuid::from_slice(&bucket.generation).unwrap_or_default()
    )
}

impl Call<'_> {
    /// The bucket of a new link, as far as the request describes it.
    pub(super) fn new_bucket(&self) -> Option<MirrorBucket> {
        let (choice, restores) = (self.choice?, self.asked.source_kind == RESTORE);
        let operator = restores.then(|| self.client.principal().to_string());
        Some(MirrorBucket {
            generation: id_bytes(&choice.generation.unwrap_or(Uuid::ZERO).0),
            pinned: restores || choice.as_of.is_some() || choice.point.is_some(),
            topic: self.asked.restored_topic.to_owned(),
            new_name: self.asked.new_name.to_owned(),
            restores,
            accepted_omissions: self.accepted_kinds(),
            operator: operator.unwrap_or_default(),
            ..MirrorBucket::default()
        })
    }

    fn accepted_kinds(&self) -> Vec<String> {
        self.asked.accepted_kinds.iter().map(|&kind| kind.to_owned()).collect()
    }

    /// A restore's dry run also works on a cluster that is in use, where it shows what a disaster would cost.
    pub(super) async fn checked_bucket_link(&self, choice: BucketChoice) -> Result<Link, RequestError> {
        let mirrors = self.mirrors()?;
        let found = mirrors.find_in_bucket(self.new_link(), choice);
        let link = self.wait_for("the bucket", found).await??;
        let is_new_topic = link.restored_topic().is_some() && self.link().is_err();
        if !link.restores() || is_new_topic {
            self.try_create(&link).await?;
        }
        self.check_config(&link, MirrorScope::AllBrokers).await?;
        Ok(link)
    }

    /// The metadata do not show whether the nodes enforce ACLs.
    pub(super) fn warn_of_open_access(&self, preview: &mut MirrorPreview) {
        let is_enforced = self.client.shared.settings.access.mode == AccessMode::On;
        if self.asked.source_kind == RESTORE && preview.acls > 0 && !is_enforced {
            preview.warnings.push(NotCopied {
                kind: "setting".to_owned(),
                name: "authorization".to_owned(),
                reason: "this cluster enforces no ACLs, so every client can read the restored topics".to_owned(),
                blocks_promotion: false,
            });
        }
    }

    /// The change for a restore; `None` if the same restore exists already, and needs no change.
    pub(super) async fn begin_restore(&self, choice: BucketChoice) -> Result<Option<Change>, RequestError> {
        let existing = self.link().ok().filter(|link| link.restores());
        let Some((link, bucket)) = existing.as_ref().and_then(|link| Some((link, link.bucket.as_ref()?))) else {
            return Ok(Some(Change::Create(Box::new(
                self.checked_bucket_link(choice).await?.to_message(),
            ))));
        };
        if !self.names_exactly(link, bucket, choice) && !self.finds_same_source(link, bucket, choice).await? {
            return Err(error(ErrorCode::DuplicateResource, other_restore(link, bucket)));
        }
        let kinds = self.accepted_kinds();
        let accepts_more = !link.closed && !kinds.iter().all(|kind| link.accepts(kind));
        Ok(accepts_more.then_some(Change::AcceptOmissions(AcceptOmissions { kinds })))
    }

    /// Whether the request names the source of this restore of one topic. The bucket may no longer have that source.
    fn names_exactly(&self, link: &Link, bucket: &MirrorBucket, choice: BucketChoice) -> bool {
        let current = self.client.image().generation().map(|own| own.id);
        let has_same_source = if link.restores_tier() {
            choice.is_tiered
        } else {
            choice.as_of == Some(Timestamp(bucket.point_time_ms))
        };
        has_same_source
            && link.restored_topic() == Some(self.asked.restored_topic)
            && bucket.new_name == self.asked.new_name
            && link.bootstrap_servers == self.asked.bootstrap_servers
            && choice.generation.or(current) == Uuid::from_slice(&bucket.generation)
    }

    async fn finds_same_source(
        &self,
        link: &Link,
        bucket: &MirrorBucket,
        choice: BucketChoice,
    ) -> Result<bool, RequestError> {
        // For one topic, no generation means the current one.
        let earlier = Uuid::from_slice(&bucket.generation).filter(|_| link.restores_cluster());
        let generation = choice.generation.or(earlier);
        let asked = match self.checked_bucket_link(BucketChoice { generation, ..choice }).await {
            Err(error) if error.code == ErrorCode::ResourceNotFound && !link.restores_cluster() => return Ok(false),
            asked => asked?,
        };
        // The source may have taken later restore points since the restore began.
        let has_same_point = asked.bucket.as_ref().is_some_and(|asked| {
            let is_chosen = choice.as_of.is_some() || choice.point.is_some();
            let is_same = if is_chosen {
                asked.point == bucket.point
            } else {
                asked.generation == bucket.generation && asked.point.is_empty() == bucket.point.is_empty()
            };
            is_same && asked.topic == bucket.topic && asked.new_name == bucket.new_name
        });
        let source = |link: &Link| {
            (
                link.bootstrap_servers.clone(),
                link.pattern.clone(),
                link.exclusion.clone(),
            )
        };
        Ok(has_same_point && source(&asked) == source(link))
    }

    /// Records that the other clusters' objects at the URL are to be read there.
    pub(super) async fn relocate(&self) -> Result<Outcome, RequestError> {
        let mut link = self.new_link();
        let relocated = self
            .wait_for("the bucket", self.mirrors()?.generations_in(&link))
            .await??;
        if let Some((bucket, first)) = link.bucket.as_mut().zip(relocated.first()) {
            bucket.generation = first.generation.clone();
        }
        self.check_config(&link, MirrorScope::AllBrokers).await?;
        let origins = TakeOverOrigins {
            generations: Vec::new(),
            relocated,
        };
        self.submit(self.request(Change::TakeOver(origins))).await?;
        Ok(Outcome::Done)
    }

    pub(super) async fn take_over(&self) -> Result<Outcome, RequestError> {
        let mirrors = self.mirrors()?;
        let checked = mirrors.check_takeover(self.asked.bootstrap_servers, self.choice.unwrap_or_default());
        let takeover = self.wait_for("the bucket", checked).await??;
        let generations = takeover.generations.iter().map(|id| id_bytes(&id.0)).collect();
        let mut request = self.request(Change::TakeOver(TakeOverOrigins {
            generations,
            relocated: Vec::new(),
        }));
        request.validate_only = self.action == Action::CheckTakeover;
        self.submit(request).await?;
        Ok(Outcome::Preview(Box::new(MirrorPreview {
            bucket: Some(takeover.source),
            ..MirrorPreview::default()
        })))
    }
}
