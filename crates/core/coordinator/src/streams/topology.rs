//! An application's topology as its members send it, and the checks that do not depend on the cluster's topics.

use std::collections::BTreeSet;

use klamm_metadata::config::is_internal_topic;
use klamm_types::{ErrorCode, validate_topic_name};

use super::{Refusal, layout};

/// Limit for the names, settings and indexes of a topology together.
const BYTES_MAX: usize = 512 << 10;
const SUBTOPOLOGIES_MAX: usize = 1000;
/// Java's ids are numbers. Every stored assignment repeats them.
const SUBTOPOLOGY_ID_BYTES_MAX: usize = 64;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Topology {
    pub epoch: i32,
    pub subtopologies: Vec<Subtopology>,
}

/// A part of a topology that is connected to the other parts only through topics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Subtopology {
    pub id: String,
    pub source_topics: Vec<String>,
    /// Not supported.
    pub source_patterns: Vec<String>,
    /// A source topic may double as a changelog.
    pub changelogs: Vec<InternalTopic>,
    pub repartition_sinks: Vec<String>,
    pub repartition_sources: Vec<InternalTopic>,
    pub copartition_groups: Vec<CopartitionGroup>,
}

/// A changelog or repartition topic, which belongs to the application.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InternalTopic {
    pub name: String,
    /// 0: the count follows from the source topics.
    pub partitions: i32,
    /// 0 or -1: the cluster's default.
    pub replication_factor: i16,
    pub configs: Vec<(String, String)>,
}

/// Inputs that need equal partition counts, as indexes into the subtopology's lists.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CopartitionGroup {
    pub source_topics: Vec<i16>,
    pub source_patterns: Vec<i16>,
    pub repartition_sources: Vec<i16>,
}

impl Topology {
    /// Every topic that the topology names.
    pub fn topics(&self) -> BTreeSet<&str> {
        let named = self.subtopologies.iter().flat_map(|subtopology| {
            let changelogs = subtopology.changelogs.iter().map(|topic| topic.name.as_str());
            let sinks = subtopology.repartition_sinks.iter().map(String::as_str);
            subtopology.inputs().chain(changelogs).chain(sinks)
        });
        named.collect()
    }

    /// The topics that the user must create.
    pub fn source_topics(&self) -> BTreeSet<&str> {
        let sources = self.subtopologies.iter().flat_map(|part| &part.source_topics);
        sources.map(String::as_str).collect()
    }

    pub(super) fn repartition_sources(&self) -> impl Iterator<Item = &InternalTopic> {
        self.subtopologies.iter().flat_map(|part| &part.repartition_sources)
    }

    pub(super) fn has_patterns(&self) -> bool {
        self.subtopologies.iter().any(|part| !part.source_patterns.is_empty())
    }

    /// Equality, apart from the order of the subtopologies.
    pub(super) fn is_same_as(&self, other: &Topology) -> bool {
        self.epoch == other.epoch && self.by_id() == other.by_id()
    }

    fn by_id(&self) -> Vec<&Subtopology> {
        let mut sorted: Vec<&Subtopology> = self.subtopologies.iter().collect();
        sorted.sort_by_key(|&part| &part.id);
        sorted
    }

    pub(super) fn validate(&self) -> Result<(), Refusal> {
        let checked = self.check();
        checked.map_err(|cause| Refusal::new(ErrorCode::StreamsInvalidTopology, cause))
    }

    fn check(&self) -> Result<(), String> {
        if self.epoch < 0 {
            return Err("the topology epoch is negative".to_owned());
        }
        if self.subtopologies.len() > SUBTOPOLOGIES_MAX {
            return Err(format!("the topology has more than {SUBTOPOLOGIES_MAX} subtopologies"));
        }
        if self.subtopologies.iter().map(Subtopology::bytes).sum::<usize>() > BYTES_MAX {
            return Err("the topology exceeds 512 KiB".to_owned());
        }
        for topic in self.topics() {
            validate_topic_name(topic).map_err(|cause| format!("`{topic:.249}` is not a valid topic name: {cause}"))?;
            if is_internal_topic(topic) {
                return Err(format!("a topology cannot use the cluster's internal topic {topic}"));
            }
        }
        let mut ids = BTreeSet::new();
        for subtopology in &self.subtopologies {
            let id = &subtopology.id;
            if id.len() > SUBTOPOLOGY_ID_BYTES_MAX {
                return Err(format!(
                    "a subtopology id may have at most {SUBTOPOLOGY_ID_BYTES_MAX} bytes"
                ));
            }
            if !ids.insert(id) {
                return Err(format!("two subtopologies have the id {id}"));
            }
            let checked = subtopology.check();
            checked.map_err(|cause| format!("subtopology {id} {cause}"))?;
        }
        let mut seen = BTreeSet::new();
        let mut inputs = self.subtopologies.iter().flat_map(Subtopology::inputs);
        if let Some(topic) = inputs.find(|topic| !seen.insert(*topic)) {
            return Err(format!("the topic {topic} is listed twice as an input"));
        }
        layout::check_derivable(self)
    }
}

impl Subtopology {
    /// The source topics and repartition topics that the tasks read.
    pub fn inputs(&self) -> impl Iterator<Item = &str> {
        let repartitioned = self.repartition_sources.iter().map(|topic| &topic.name);
        self.source_topics.iter().chain(repartitioned).map(String::as_str)
    }

    fn check(&self) -> Result<(), String> {
        if self.inputs().next().is_none() {
            return Err("reads no topic".to_owned());
        }
        if let Some(topic) = self.changelogs.iter().find(|topic| topic.partitions != 0) {
            return Err(format!(
                "must not set a partition count for the changelog {}",
                topic.name
            ));
        }
        if let Some(topic) = self.repartition_sources.iter().find(|topic| topic.partitions < 0) {
            return Err(format!("sets a negative partition count for {}", topic.name));
        }
        let fit = |indexes: &[i16], length| {
            let fits = |index: &i16| usize::try_from(*index).is_ok_and(|index| index < length);
            indexes.iter().all(fits)
        };
        let is_valid = |group: &CopartitionGroup| {
            fit(&group.source_topics, self.source_topics.len())
                && fit(&group.source_patterns, self.source_patterns.len())
                && fit(&group.repartition_sources, self.repartition_sources.len())
        };
        if self.copartition_groups.iter().all(is_valid) {
            Ok(())
        } else {
            Err("has a copartition group with an index that is out of range".to_owned())
        }
    }

    /// An upper estimate of the stored size.
    fn bytes(&self) -> usize {
        const PER_ENTRY: usize = 8;
        let internal = || self.changelogs.iter().chain(&self.repartition_sources);
        let configs = internal().flat_map(|topic| &topic.configs);
        let texts = configs.flat_map(|(key, value)| [key, value]);
        let texts = texts.chain(internal().map(|topic| &topic.name)).chain([&self.id]);
        let texts = texts.chain(&self.source_topics).chain(&self.repartition_sinks);
        let groups = self.copartition_groups.iter().map(|group| {
            PER_ENTRY + 2 * (group.source_topics.len() + group.source_patterns.len() + group.repartition_sources.len())
        });
        texts.map(|text| PER_ENTRY + text.len()).chain(groups).sum()
    }
}
