//! The phases of a restore. Each step can be repeated, so another broker can take over at any moment.
//!
//! ```text
//! Items ─► Topics ─► Records ─► Groups ─► Seals ─► Finish ─► Idle
//! ```
//!
//! No topic becomes writable until all are complete, so that every transaction is whole. An omission that the operator
//! has not accepted leads to `Idle`, from where [`Restore::restart`] looks again.

use std::collections::BTreeSet;
use std::sync::Arc;

use klamm_metadata::Image;
use klamm_metadata::mirror::{self, Link, MirroredTopic};
use klamm_mirroring::omission::{Kind, Omission, Weight, stops_restore, unrestored};
use klamm_types::TopicId;

use super::items::{Item, Items};
use super::selection::select;
use crate::survey::catalog::Catalog;

/// What the shell must do next. It calls [`Restore::done`] once the step has succeeded.
#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    /// Adds settings, users, ACLs and quotas.
    AddItems(Vec<Item>),
    CreateTopics,
    /// Succeeds once the leaders have committed all records of these topics.
    AwaitRecords(Vec<Arc<MirroredTopic>>),
    SetGroups(Vec<Arc<MirroredTopic>>),
    Seal(Vec<Arc<MirroredTopic>>),
    /// Adds the ACLs on the cluster, and closes the link.
    Finish(Vec<Item>),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Items,
    Topics,
    Records,
    Groups,
    Seals,
    Finish,
    Idle,
}

#[derive(Debug, Default)]
pub struct Restore {
    phase: Phase,
    has_all_items: bool,
    /// The topics whose records were last checked. Their revisions fence the seals.
    checked: Vec<Arc<MirroredTopic>>,
    of_items: Vec<Omission>,
    of_topics: Vec<Omission>,
    of_groups: Vec<Omission>,
    of_finish: Vec<Omission>,
}

impl Restore {
    /// The link, the bucket or the cluster may have changed.
    pub fn restart(&mut self) {
        self.phase = if self.has_all_items {
            Phase::Topics
        } else {
            Phase::Items
        };
    }

    pub fn omissions(&self) -> Vec<Omission> {
        [&self.of_items[..], &self.of_topics, &self.of_groups, &self.of_finish].concat()
    }

    /// `None` while the restore waits. `settled` are the sealed topics whose groups have been moved past the seal.
    pub fn step(&mut self, image: &Image, link: &Link, catalog: &Catalog, settled: &BTreeSet<TopicId>) -> Option<Step> {
        let source = catalog.image.as_ref().filter(|_| link.restores_cluster());
        let items = || source.map(|source| Items::of(source, image)).unwrap_or_default();
        let mut topics = image.topics_of_mirror(&link.name);
        match self.phase {
            Phase::Items => {
                let Items { first, omitted, .. } = items();
                self.of_items = omitted;
                Some(Step::AddItems(first))
            }
            Phase::Topics => Some(Step::CreateTopics),
            Phase::Records | Phase::Finish if self.is_blocked(image, link, catalog) => None,
            Phase::Records => {
                self.checked = topics.filter(|topic| topic.follows_source()).cloned().collect();
                Some(Step::AwaitRecords(self.checked.clone()))
            }
            Phase::Groups => Some(Step::SetGroups(self.checked.clone())),
            Phase::Seals => Some(Step::Seal(self.checked.clone())),
            Phase::Finish => {
                let are_writable =
                    topics.all(|topic| topic.phase == mirror::Phase::Promoted && settled.contains(&topic.id));
                are_writable.then(|| Step::Finish(items().last))
            }
            Phase::Idle => None,
        }
    }

    /// Takes the omissions of the last step.
    pub fn done(&mut self, link: &Link, omitted: Vec<Omission>) {
        self.phase = match self.phase {
            Phase::Items => {
                self.of_items.extend(omitted);
                self.has_all_items = self.of_items.iter().all(|item| item.weight != Weight::Missing);
                Phase::Topics
            }
            Phase::Topics => {
                self.of_topics = omitted;
                Phase::Records
            }
            Phase::Records if self.checked.is_empty() => Phase::Finish,
            // The groups of a cluster that is in use keep their positions.
            Phase::Records if !link.restores_cluster() => Phase::Seals,
            Phase::Records => Phase::Groups,
            Phase::Groups => {
                self.of_groups = omitted;
                if stops_restore(link, &self.of_groups) {
                    Phase::Idle
                } else {
                    Phase::Seals
                }
            }
            Phase::Seals => {
                // The metadata no longer report the failure of a sealed topic.
                self.of_groups
                    .extend(self.checked.iter().filter_map(|topic| unrestored(topic)));
                Phase::Finish
            }
            Phase::Finish | Phase::Idle => {
                self.of_finish = omitted;
                Phase::Idle
            }
        };
    }

    fn is_blocked(&self, image: &Image, link: &Link, catalog: &Catalog) -> bool {
        let failed = Vec::from_iter(image.topics_of_mirror(&link.name).filter_map(|topic| unrestored(topic)));
        let (selected, others) = select(image, link, catalog);
        let is_refused = |name: &str| {
            self.of_topics
                .iter()
                .any(|item| item.weight == Weight::Missing && item.kind == Kind::Topic && item.name == name)
        };
        // A topic that was deleted for a new copy is absent until the next restart.
        let is_absent = |name: &str| image.mirrored_topic_by_name(name).is_none() && !is_refused(name);
        let omissions = [&self.of_items, &self.of_topics, &others, &failed];
        selected.iter().any(|topic| is_absent(&topic.listed.name))
            || omissions.iter().any(|omitted| stops_restore(link, omitted))
    }
}
