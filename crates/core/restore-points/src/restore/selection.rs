//! Decides which topics of a bucket a link copies.

use std::collections::BTreeMap;

use klamm_metadata::Image;
use klamm_metadata::config::OFFSETS_TOPIC;
use klamm_metadata::mirror::Link;
use klamm_mirroring::omission::{Kind, Omission, Weight};
use klamm_mirroring::topics::{self, Discovery};

use super::topics::{Shape, SourceTopic, offline};
use crate::survey::catalog::Catalog;

/// The topics that the link selects, and the omissions of the others.
pub fn select<'a>(image: &Image, link: &Link, catalog: &'a Catalog) -> (Vec<&'a SourceTopic>, Vec<Omission>) {
    let (wanted, unbacked): (Vec<_>, Vec<_>) = catalog
        .topics
        .iter()
        .partition(|topic| topic.has_records || link.restores());
    let listed = wanted.iter().map(|topic| topic.listed.clone()).collect();
    let Discovery { selected, mut omitted } = topics::discover(image, link, listed);
    for topic in unbacked.iter().filter(|topic| link.wants(&topic.listed.name)) {
        omitted.push(Kind::Topic.warn(
            &topic.listed.name,
            "klamm.backup.enable=false keeps it out of the bucket",
        ));
    }
    if link.restores() {
        // An empty cluster is a valid backup, but a mistyped pattern must not look like a success.
        if let Some(index) = omitted.iter().position(|item| item.kind == Kind::Pattern) {
            let pattern = omitted.remove(index).name;
            let unmatched = Kind::Pattern.missing(pattern, "no topic of the restore point is selected");
            omitted.extend((!wanted.is_empty()).then_some(unmatched));
        }
        let new_name = link
            .restored_topic()
            .and(link.bucket.as_ref())
            .map(|bucket| &bucket.new_name);
        if let Some(name) = new_name.filter(|name| wanted.is_empty() && image.mirrored_topic_by_name(name).is_none()) {
            let reason = format!(
                "the source topic has been deleted, or the bucket has lost it; undo a deletion with `klamm topic restore`, \
                 or abandon this restore with `klamm mirror delete {}`",
                link.name
            );
            omitted.push(Kind::Topic.missing(name, reason));
        }
        let deleted = omitted
            .iter_mut()
            .filter(|item| item.kind == Kind::Topic && link.excluded.contains(&*item.name));
        deleted.for_each(|item| item.weight = Weight::Missing);
        let is_chosen = |name: &str| match link.restored_topic() {
            Some(topic) => name == topic,
            None => name == OFFSETS_TOPIC || link.wants(name),
        };
        omitted.extend(catalog.point().into_iter().flat_map(|point| offline(point, is_chosen)));
    }
    let by_id: BTreeMap<_, _> = wanted.into_iter().map(|topic| (topic.listed.id, topic)).collect();
    (
        selected
            .iter()
            .filter_map(|listed| by_id.get(&listed.id).copied())
            .collect(),
        omitted,
    )
}

pub fn shape(image: &Image, link: &Link, topic: &SourceTopic) -> Shape {
    if link.restores() {
        let mut shape = topic.restored(image);
        hold_retention(link, topic, &mut shape);
        shape
    } else {
        topic.attached(image)
    }
}

/// Retention counts from the records' timestamps, so the old limits would delete what the restore has brought back.
/// A single topic therefore loses its limits. The topics of a cluster go back into service, and keep theirs unless at
/// least half of the retention has passed since the point.
fn hold_retention(link: &Link, topic: &SourceTopic, shape: &mut Shape) {
    let value = |name: &str| {
        topic
            .settings
            .iter()
            .find(|setting| setting.name == name)
            .map(|setting| setting.value.as_str())
    };
    if !topic.has_records || value("cleanup.policy").is_some_and(|policy| !policy.contains("delete")) {
        return;
    }
    let age_ms = link
        .bucket
        .as_ref()
        .map_or(0, |bucket| link.created_at_ms.saturating_sub(bucket.point_time_ms));
    let mut lifted = Vec::new();
    for name in ["retention.ms", "retention.bytes"] {
        let limit = value(name).and_then(|text| text.parse::<i64>().ok()).unwrap_or(-1);
        if limit >= 0 && (link.restored_topic().is_some() || (name == "retention.ms" && age_ms >= limit / 2)) {
            shape.settings.insert(name.to_owned(), "-1".to_owned());
            lifted.push(format!("{name}={limit}"));
        }
    }
    if !lifted.is_empty() {
        let (name, limits) = (&topic.listed.name, lifted.join(" "));
        let reason = format!(
            "the old retention could delete the restored records at once, so the restore lifts it; `klamm topic alter {name} \
             {limits}` sets it again"
        );
        shape
            .omitted
            .push(Kind::Setting.warn(format!("retention of {name}"), reason));
    }
}
