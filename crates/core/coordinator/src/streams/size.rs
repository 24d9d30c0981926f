//! The memory of a streams group.

use std::sync::Arc;

use super::layout::Layout;
use super::member::{Member, Target, Task};
use super::report::Report;
use super::{Group, InternalTopic, Record, Subtopology, TaskOffsets};
use crate::memory::groups::Part;
use crate::memory::sizes::{client, entry, heap, list, map, optional, pairs, text, texts};

/// The first nodes of the trees of members, targets, timers and the index.
const TREES_BYTES: usize = 2048;
/// A member's entries in those trees.
const MEMBER_ENTRIES_BYTES: usize = 640;

pub(crate) fn touched(record: &Record) -> Part<'_> {
    match record {
        Record::Profile(id, Some(_)) | Record::Target(id, _) | Record::Progress(id, _) => Part::Member(id),
        Record::TargetEpoch(_) => Part::Nothing,
        Record::Epoch(Some(_)) | Record::Topology(_) | Record::Description(_) => Part::Common,
        // The layout goes with the last member.
        Record::Profile(_, None) | Record::Epoch(None) => Part::Whole,
    }
}

impl Group {
    pub(crate) fn bytes(&self, part: Part<'_>) -> usize {
        match part {
            Part::Nothing | Part::Delivery(_) => 0,
            Part::Member(id) => {
                self.members.get(id).map_or(0, |found| member(id, found))
                    + self.targets.get(id).map_or(0, |found| target(id, found))
                    + self.reports.get(id).map_or(0, |found| report(id, found))
            }
            Part::Common => {
                TREES_BYTES
                    + optional(self.stored.shutdown_requested_by.as_ref())
                    + list(&self.topology.subtopologies, subtopology)
                    + texts(&self.stored.rack_tags)
                    + self.description.as_ref().map_or(0, |encoded| heap(encoded.len()))
                    + map(&self.readers)
                    + self.readers.keys().map(|topic| text(topic)).sum::<usize>()
                    + self.layout.as_deref().map_or(0, layout)
            }
            Part::Whole => {
                let members = self.members.iter().map(|(id, found)| member(id, found));
                let targets = self.targets.iter().map(|(id, found)| target(id, found));
                let reports = self.reports.iter().map(|(id, found)| report(id, found));
                self.bytes(Part::Common) + members.chain(targets).chain(reports).sum::<usize>()
            }
        }
    }
}

/// The timers repeat the member id, and the index has an entry for each task.
fn member(id: &str, member: &Member) -> usize {
    let Member { profile, progress } = member;
    let tasks = progress.assigned.len() + progress.pending.len();
    MEMBER_ENTRIES_BYTES
        + heap(size_of::<Member>())
        + 3 * text(id)
        + 2 * optional(profile.instance.as_ref())
        + optional(profile.rack.as_ref())
        + client(&profile.client)
        + text(&profile.process)
        + optional(profile.endpoint.as_ref().map(|endpoint| &endpoint.host))
        + pairs(&profile.tags)
        + map(&progress.assigned)
        + map(&progress.pending)
        + tasks * entry::<(Task, Arc<str>)>()
}

fn target(id: &str, target: &Target) -> usize {
    entry::<(Arc<str>, Arc<Target>)>() + text(id) + map(target)
}

fn report(id: &str, report: &Report) -> usize {
    let offsets = |offsets: &TaskOffsets| heap(size_of::<TaskOffsets>()) + map(offsets);
    entry::<(Arc<str>, Arc<Report>)>()
        + text(id)
        + heap(size_of::<Report>())
        + offsets(&report.offsets)
        + offsets(&report.end_offsets)
        + map(&report.warmups)
}

fn subtopology(part: &Subtopology) -> usize {
    let copartitioned = list(&part.copartition_groups, |group| {
        let lists = [&group.source_topics, &group.source_patterns, &group.repartition_sources];
        lists.into_iter().map(|indexes| list(indexes, |_| 0)).sum()
    });
    text(&part.id)
        + texts(&part.source_topics)
        + texts(&part.source_patterns)
        + texts(&part.repartition_sinks)
        + list(&part.changelogs, internal_topic)
        + list(&part.repartition_sources, internal_topic)
        + copartitioned
}

fn internal_topic(topic: &InternalTopic) -> usize {
    text(&topic.name) + pairs(&topic.configs)
}

fn layout(layout: &Layout) -> usize {
    map(&layout.counts)
        + layout.counts.keys().map(|topic| text(topic)).sum::<usize>()
        + list(&layout.parts, |part| text(&part.subtopology))
        + optional(layout.problem.as_ref().map(|status| &status.detail))
        + list(&layout.missing, internal_topic)
}
