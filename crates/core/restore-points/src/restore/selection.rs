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
        topic.restored(image)
    } else {
        topic.attached(image)
    }
}
