//! The settings, users, ACLs and quotas that a restore adds. Whatever the new cluster already has is kept, because the
//! operator's own login depends on it.

use std::collections::BTreeMap;

use klamm_metadata::Image;
use klamm_metadata::access::{Permission, ResourceType};
use klamm_metadata::config::{BACKUP_MAX_LOSS, ConfigSource, HIGHEST_SCHEMA_ID, RECOVERY_HOLD};
use klamm_metadata::feature::RECORD_VERSION;
use klamm_metadata::image::Resource;
use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_metadata_records::metadata::{self as schema, MetadataRecord, ProducerIds};
use klamm_mirroring::omission::{Kind, Omission};
use klamm_types::counted;
use prost::Message;

/// The old cluster has handed out further ids since the restore point, and those producers may still be running.
const PRODUCER_ID_GAP: i64 = 1 << 32;
/// The same for schemas, whose ids clients have cached and have written into records elsewhere.
const SCHEMA_ID_GAP: i32 = 100_000;

#[derive(Clone, Debug, PartialEq)]
pub struct Item {
    pub kind: Kind,
    pub name: String,
    pub record: MetadataRecord,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Items {
    /// These come before the topics, so that no record is ever without its ACLs.
    pub first: Vec<Item>,
    /// The ACLs on the cluster, which may deny the operator further commands.
    pub last: Vec<Item>,
    pub omitted: Vec<Omission>,
}

impl Items {
    /// The items of `source` that `target` lacks.
    pub fn of(source: &Image, target: &Image) -> Items {
        let present = target.to_records().into_iter().filter_map(Item::of);
        let present: BTreeMap<_, _> = present.map(|item| (item.identity(), item.record)).collect();
        let mut items = Items {
            first: vec![producer_ids(source)],
            last: Vec::new(),
            omitted: unrestored(source, target),
        };
        let stored = source.to_records().into_iter().filter_map(Item::of);
        let stored = stored.filter(|item| item.kind != Kind::Setting || item.name != HIGHEST_SCHEMA_ID);
        for item in stored.chain(Item::of(schema_ids(source))) {
            match (present.get(&item.identity()), item.rule()) {
                (Some(record), _) if *record == item.record => {}
                (Some(_), _) => items
                    .omitted
                    .push(item.kind.warn(item.name, "this cluster keeps its own")),
                (None, Some(rule)) if rule.resource_type == i32::from(ResourceType::Cluster.code()) => {
                    items.last.push(item)
                }
                (None, _) if item.kind == Kind::Setting && item.name == RECOVERY_HOLD => {}
                (None, _) if item.name == BACKUP_MAX_LOSS && target.lacks_bucket().is_some() => {
                    let reason = "this cluster has no bucket, so it takes no backups";
                    items.omitted.push(item.kind.warn(item.name, reason));
                }
                (None, _) => items.first.push(item),
            }
        }
        // An interruption must not leave an ALLOW rule without its DENY rules.
        let allows = |item: &Item| {
            item.rule()
                .is_some_and(|rule| rule.permission == i32::from(Permission::Allow.code()))
        };
        items.first.sort_by_key(allows);
        items.last.sort_by_key(allows);
        items
    }

    /// How many items of this kind a cluster has.
    pub fn count(image: &Image, kind: Kind) -> usize {
        let items = image.to_records().into_iter().filter_map(Item::of);
        let mut names = Vec::from_iter(items.filter(|item| item.kind == kind));
        // A user may have a password for each mechanism.
        names.dedup_by(|one, next| kind == Kind::Password && one.name == next.name);
        names.len()
    }
}

impl Item {
    fn of(record: MetadataRecord) -> Option<Item> {
        let (kind, name) = match record.record.as_ref()? {
            Record::Config(setting) if setting.resource_name.is_empty() => match Image::shared_setting(&setting.name) {
                (Resource::Group(group), name) => (Kind::Setting, format!("{name} of group {group}")),
                (_, name) => (Kind::Setting, name.to_owned()),
            },
            Record::UserScramCredential(credential) => (Kind::Password, credential.name.clone()),
            Record::AccessRule(rule) => (Kind::Acl, format!("{} on {}", rule.principal, rule.resource_name)),
            Record::ClientQuota(quota) => {
                let names = quota
                    .entity
                    .iter()
                    .map(|part| part.name.as_deref().unwrap_or("<default>"));
                (
                    Kind::Quota,
                    format!("{} of {}", quota.key, Vec::from_iter(names).join("/")),
                )
            }
            _ => return None,
        };
        Some(Item { kind, name, record })
    }

    fn rule(&self) -> Option<&schema::AccessRule> {
        match &self.record.record {
            Some(Record::AccessRule(rule)) => Some(rule),
            _ => None,
        }
    }

    /// The record without its value.
    fn identity(&self) -> Vec<u8> {
        let mut record = self.record.clone();
        match &mut record.record {
            Some(Record::Config(setting)) => setting.value = None,
            Some(Record::ClientQuota(quota)) => quota.value = None,
            Some(Record::UserScramCredential(credential)) => {
                *credential = schema::UserScramCredential {
                    name: credential.name.clone(),
                    mechanism: credential.mechanism,
                    ..schema::UserScramCredential::default()
                };
            }
            _ => {}
        }
        record.encode_to_vec()
    }
}

fn schema_ids(source: &Image) -> MetadataRecord {
    let highest = source
        .config(&Resource::ClusterDefaults, HIGHEST_SCHEMA_ID)
        .and_then(|id| id.parse::<i32>().ok())
        .unwrap_or(0);
    let setting = schema::Config {
        resource_type: schema::ResourceType::Broker.into(),
        resource_name: String::new(),
        name: HIGHEST_SCHEMA_ID.to_owned(),
        value: Some(highest.checked_add(SCHEMA_ID_GAP).unwrap_or(highest).to_string()),
    };
    MetadataRecord {
        version: RECORD_VERSION,
        record: Some(Record::Config(setting)),
    }
}

fn producer_ids(source: &Image) -> Item {
    let ids = ProducerIds {
        broker: -1,
        broker_epoch: -1,
        next_producer_id: source.next_producer_id().0.saturating_add(PRODUCER_ID_GAP),
    };
    Item {
        kind: Kind::Cluster,
        name: "producer ids".to_owned(),
        record: MetadataRecord {
            version: RECORD_VERSION,
            record: Some(Record::ProducerIds(ids)),
        },
    }
}

/// The parts of the source that belong to its nodes, or that a restore must not set going again.
fn unrestored(source: &Image, target: &Image) -> Vec<Omission> {
    let mut omitted = Vec::new();
    for (resource, settings) in source.configs() {
        if let Resource::Broker(id) = resource {
            let reason = "the settings of single brokers are not restored";
            omitted.extend(
                settings
                    .keys()
                    .map(|name| Kind::Setting.omit(format!("{name} of broker {id}"), reason)),
            );
        }
    }
    for (theirs, ours) in source.describe_cluster().into_iter().zip(target.describe_cluster()) {
        if theirs.source == ConfigSource::Node && theirs.value != ours.value {
            let reason = format!(
                "the old nodes were started with {}, but {} applies here",
                theirs.value, ours.value
            );
            omitted.push(Kind::Setting.warn(theirs.name, reason));
        }
    }
    for link in source.mirror_links().filter(|link| !link.closed) {
        let reason = "mirrors are not restored; their topics become ordinary, writable topics";
        omitted.push(Kind::Cluster.warn(format!("mirror {}", link.name), reason));
    }
    if let deleted @ 1.. = source.deleted_topics().count() {
        omitted.push(Kind::Cluster.omit(
            counted(deleted, "deleted topic"),
            "backups do not include deleted topics",
        ));
    }
    omitted
}
