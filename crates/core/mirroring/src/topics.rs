//! Decides which source topics a link creates or follows. A link never touches a local topic that it did not create.

use std::collections::BTreeMap;

use klamm_metadata::Image;
use klamm_metadata::config::{SCHEMAS_TOPIC, is_validation_setting};
use klamm_metadata::image::Resource;
use klamm_metadata::mirror::{Link, MirroredTopic, Selection};
use klamm_metadata_records::id_bytes;
use klamm_metadata_records::requests::{SourceTopic, TopicSetting};
use klamm_types::{TopicId, validate_topic_name};

use crate::omission::{Kind, Omission};

/// A topic in the source's metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    pub name: String,
    /// Zero if the source has no topic ids.
    pub id: TopicId,
    pub partitions: usize,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Discovery {
    /// The topics to create or follow. `_schemas` comes first, because the other topics' records refer to its ids.
    pub selected: Vec<Listed>,
    pub omitted: Vec<Omission>,
}

pub fn discover(image: &Image, link: &Link, source: Vec<Listed>) -> Discovery {
    let mut discovery = Discovery {
        selected: Vec::new(),
        omitted: check_patterns(image, link, &source),
    };
    for topic in source {
        match is_selected(image, link, &topic) {
            Ok(true) => discovery.selected.push(topic),
            Ok(false) => {}
            Err(omission) => discovery.omitted.push(omission),
        }
    }
    discovery.selected.sort_by_key(|topic| topic.name != SCHEMAS_TOPIC);
    discovery
}

/// The error is an omission that the operator should see.
fn is_selected(image: &Image, link: &Link, topic: &Listed) -> Result<bool, Omission> {
    let name = topic.name.as_str();
    let omit = |reason: &str| Err(Kind::Topic.omit(name, reason));
    let missing = |reason: &str| Err(Kind::Topic.missing(name, reason));
    let mirrored = image.mirrored_topic_by_name(name);
    if let Some(own) = mirrored.filter(|mirrored| mirrored.link == link.name) {
        return Ok(is_followed(own) && is_same_topic(own, topic.id));
    }
    match link.selection(name) {
        Selection::Excluded if link.restores() => return omit("the restore excludes the topic"),
        Selection::Excluded => return omit("the mirror excludes the topic"),
        _ if link.excluded.contains(name) => {
            return omit("the topic was deleted here; `klamm mirror recopy` copies it again");
        }
        Selection::Unmatched if name == SCHEMAS_TOPIC => {
            return omit(&format!(
                "the topic pattern excludes the schemas; add |{SCHEMAS_TOPIC} to copy them"
            ));
        }
        Selection::Vendor(vendor) => {
            return omit(&format!(
                "the topic is internal to {vendor}; add its full name to the pattern to copy it"
            ));
        }
        Selection::Selected if !link.closed => {}
        Selection::Selected | Selection::Unmatched | Selection::Internal => return Ok(false),
    }
    match (mirrored, image.topic_by_name(name)) {
        (Some(other), _) => {
            let reason = format!("the topic belongs to the mirror '{}'", other.link);
            let other = image.mirror_link(&other.link);
            if other.is_some_and(|other| other.source_cluster_id == link.source_cluster_id) {
                omit(&reason)
            } else {
                missing(&reason)
            }
        }
        (None, Some(_)) if name == SCHEMAS_TOPIC => {
            missing("this cluster has its own schemas, so the ids in copied records may name other schemas here")
        }
        (None, Some(_)) => missing("a topic with this name already exists here"),
        (None, None) => Ok(true),
    }
}

/// Warns of patterns, and of names in them, that match nothing. A source hides the topics that its user may not describe.
fn check_patterns(image: &Image, link: &Link, source: &[Listed]) -> Vec<Omission> {
    let own = image.topics_of_mirror(&link.name).map(|topic| &*topic.name);
    let names: Vec<&str> = source.iter().map(|topic| topic.name.as_str()).chain(own).collect();
    let advice = |text: &str| {
        if text.contains([',', ' ']) {
            "; a pattern is a regular expression, so separate names with |"
        } else {
            ""
        }
    };
    let (pattern, exclusion) = (link.pattern.as_str(), link.exclusion.as_str());
    let mut warnings = Vec::new();
    let has_topics = image.topics_of_mirror(&link.name).next().is_some();
    if !has_topics && names.iter().all(|name| link.selection(name) != Selection::Selected) {
        let reason = format!(
            "the mirror matches no topic that the source's user may describe{}",
            advice(pattern)
        );
        warnings.push(Kind::Pattern.warn(if pattern.is_empty() { ".*" } else { pattern }, reason));
    } else if !pattern.contains(['(', '[']) {
        let spelled = pattern.split('|').map(|alternative| alternative.replace(r"\.", "."));
        for name in spelled.filter(|name| validate_topic_name(name).is_ok()) {
            if !names.iter().any(|topic| matches_with_dots(&name, topic)) {
                warnings.push(Kind::Topic.warn(name, "the source has no such topic that its user may describe"));
            }
        }
    }
    if !exclusion.is_empty() && !names.iter().any(|name| link.exclusion.matches(name)) {
        let reason = format!("the exclusion matches no topic{}", advice(exclusion));
        warnings.push(Kind::Topic.warn(exclusion, reason));
    }
    warnings
}

/// A dot is the only character of a topic name that has a meaning in a pattern.
fn matches_with_dots(pattern: &str, topic: &str) -> bool {
    let mut pairs = pattern.bytes().zip(topic.bytes());
    pattern.len() == topic.len() && pairs.all(|(wanted, found)| wanted == found || wanted == b'.')
}

/// Whether the source's settings and group offsets still apply to the topic.
pub fn is_followed(topic: &MirroredTopic) -> bool {
    topic.follows_source() && !topic.is_left_out() && topic.failure().is_none()
}

/// Without topic ids, a recreated topic can't be recognized here.
pub fn is_same_topic(topic: &MirroredTopic, source_id: TopicId) -> bool {
    source_id == TopicId::ZERO || topic.source_topic_id.is_none_or(|known| known == source_id)
}

/// The description to send to the controller. `None` if the local topic is up to date.
pub fn change(image: &Image, source: &Listed, mut settings: BTreeMap<String, String>) -> Option<SourceTopic> {
    let name = source.name.as_str();
    if name == SCHEMAS_TOPIC {
        // The controller keeps this topic compacted.
        settings.remove("cleanup.policy");
    }
    let mut removed = Vec::new();
    if let Some((local, mirrored)) = image.topic_by_name(name).zip(image.mirrored_topic_by_name(name)) {
        let resource = Resource::Topic(local.name.clone());
        let own = image.configs().get(&resource).into_iter().flat_map(|own| own.keys());
        removed.extend(
            own.filter(|name| is_validation_setting(name) && !settings.contains_key(*name))
                .cloned(),
        );
        settings.retain(|name, value| image.config(&resource, name) != Some(value));
        let learns_id = mirrored.source_topic_id.is_none() && source.id != TopicId::ZERO;
        if settings.is_empty() && removed.is_empty() && source.partitions <= local.partitions.len() && !learns_id {
            return None;
        }
    }
    let setting = |(name, value)| TopicSetting {
        name,
        value: Some(value),
    };
    let removed = removed.into_iter().map(|name| TopicSetting { name, value: None });
    Some(SourceTopic {
        topic_id: id_bytes(source.id.as_bytes()),
        partitions: i32::try_from(source.partitions).unwrap_or(i32::MAX),
        configs: settings.into_iter().map(setting).chain(removed).collect(),
    })
}

/// Why the schema registry must not write. An id that it assigned could name another schema at the source.
pub fn registry_write_refusal(image: &Image) -> Option<String> {
    match image.topic_by_name(SCHEMAS_TOPIC) {
        Some(topic) => image.mirror_write_refusal(topic.id),
        None => image.mirror_claiming(SCHEMAS_TOPIC).map(|link| {
            if link.restores() {
                return "The schema registry is read-only until the restore of this cluster has finished.".to_owned();
            }
            format!(
                "The schema registry is read-only because the mirror '{0}' includes the topic '{SCHEMAS_TOPIC}'. \
                 `klamm mirror promote {0}` makes it writable.",
                link.name
            )
        }),
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use klamm_metadata::feature::{METADATA_LEVEL, METADATA_LEVEL_MAX, RECORD_VERSION};
    use klamm_metadata::mirror::{Phase, TopicPattern};
    use klamm_metadata_records::metadata::metadata_record::Record;
    use klamm_metadata_records::metadata::{FeatureLevel, MetadataRecord, MirrorTopic, Topic};

    use super::*;

    pub fn source_id() -> TopicId {
        TopicId::from_u128(77)
    }

    pub fn link(pattern: &str) -> Link {
        Link {
            name: "old".into(),
            pattern: TopicPattern::new(pattern).unwrap(),
            ..Link::default()
        }
    }

    /// The topics have no partitions. A topic without a phase is not mirrored.
    pub fn image(link: &Link, topics: &[(&str, Option<Phase>)]) -> Image {
        let mut image = Image::new();
        let mut apply = |record| {
            image
                .apply(&MetadataRecord {
                    version: RECORD_VERSION,
                    record: Some(record),
                })
                .unwrap()
        };
        apply(Record::FeatureLevel(FeatureLevel {
            name: METADATA_LEVEL.into(),
            level: METADATA_LEVEL_MAX,
        }));
        apply(Record::MirrorLink(link.to_message()));
        for (&(name, phase), id) in topics.iter().zip(10..) {
            let topic_id = id_bytes(TopicId::from_u128(id).as_bytes());
            apply(Record::Topic(Topic {
                topic_id: topic_id.clone(),
                name: name.into(),
            }));
            if let Some(phase) = phase {
                apply(Record::MirrorTopic(MirrorTopic {
                    topic_id,
                    link: link.name.clone(),
                    source_topic_id: id_bytes(source_id().as_bytes()),
                    phase: phase.into(),
                    ..MirrorTopic::default()
                }));
            }
        }
        image
    }

    fn listed(name: &str) -> Listed {
        Listed {
            name: name.into(),
            id: source_id(),
            partitions: 0,
        }
    }

    #[test]
    fn only_new_topics_and_intact_copies_are_selected() {
        let (copying, promoted) = (Some(Phase::Copying), Some(Phase::Promoted));
        let image = image(
            &link(""),
            &[
                ("recreated", copying),
                ("copy", copying),
                ("done", promoted),
                ("ours", None),
            ],
        );
        let mut source = [
            "recreated",
            "copy",
            "done",
            "ours",
            "new",
            "__consumer_offsets",
            "_schemas",
        ]
        .map(listed);
        source[0].id = TopicId::from_u128(78);
        let expected = Discovery {
            selected: ["_schemas", "copy", "new"].map(listed).into(),
            omitted: vec![Kind::Topic.missing("ours", "a topic with this name already exists here")],
        };
        assert_eq!(discover(&image, &link(""), source.to_vec()), expected);
        let narrow = discover(&image, &link("copy"), source.to_vec());
        assert_eq!(narrow.selected, [listed("copy")]);
        assert_eq!(narrow.omitted[0].name, "_schemas");
        assert_eq!(change(&image, &listed("copy"), BTreeMap::new()), None);
    }

    #[test]
    fn excluded_topics_and_patterns_without_a_match_are_listed() {
        let source = ["a.b", "probe", "_confluent-metrics", "__amazon_msk_canary"].map(listed);
        let outcome = |pattern, exclusion, topics: &[_]| {
            let mut link = link(pattern);
            link.exclusion = TopicPattern::new(exclusion).unwrap();
            let Discovery { selected, omitted } = discover(&image(&link, topics), &link, source.to_vec());
            let selected = selected.into_iter().map(|topic| topic.name);
            let omitted = omitted
                .iter()
                .map(|one| format!("{:?} {:?} {}", one.weight, one.kind, one.name));
            Vec::from_iter(selected.chain(omitted)).join("; ")
        };
        // An earlier version has copied the canary.
        assert_eq!(
            outcome("", "probe", &[("__amazon_msk_canary", Some(Phase::Copying))]),
            "a.b; __amazon_msk_canary; Note Topic probe; Note Topic _confluent-metrics"
        );
        assert_eq!(outcome("a.b,probe", "", &[]), "Warning Pattern a.b,probe");
        assert_eq!(outcome(r"a\.b|prove|x.*", "", &[]), "a.b; Warning Topic prove");
        assert_eq!(outcome("probe", "prove", &[]), "probe; Warning Topic prove");
    }

    #[test]
    fn the_registry_is_read_only_from_the_start_of_the_link_until_promotion() {
        for (pattern, topics, is_refused) in [
            ("", &[][..], true),
            ("orders", &[], false),
            ("", &[("_schemas", None)], false),
            ("", &[("_schemas", Some(Phase::Sealing))], true),
            ("", &[("_schemas", Some(Phase::Promoted))], false),
        ] {
            let refusal = registry_write_refusal(&image(&link(pattern), topics));
            assert_eq!(refusal.is_some(), is_refused, "{pattern} {topics:?}");
        }
    }
}
