//! The cluster's limits on topics and partitions. They refuse growth only.

use klamm_types::ErrorCode;

use crate::config::{ClusterConfig, SCHEMAS_TOPIC, is_internal_topic};
use crate::decide::overlay::Refusal;
use crate::image::Image;

/// The running totals of one request.
pub(in crate::decide) struct Room {
    config: ClusterConfig,
    topics: usize,
    partitions: usize,
}

impl Room {
    pub fn of(image: &Image) -> Room {
        let counted = image.topics().values().filter(|topic| !is_exempt(&topic.name));
        Room {
            config: image.cluster_config(),
            topics: counted.clone().count(),
            partitions: counted.map(|topic| topic.partitions.len()).sum(),
        }
    }

    pub fn take_topic(&mut self, name: &str, partitions: usize) -> Result<(), Refusal> {
        if is_exempt(name) {
            return Ok(());
        }
        if self.topics >= self.config.max_topics {
            let text = format!(
                "The cluster has {} topic(s), and the cluster setting klamm.max.topics allows {}.",
                self.topics, self.config.max_topics
            );
            return Err(Refusal::new(ErrorCode::PolicyViolation, text));
        }
        self.take_partitions(partitions)?;
        self.topics += 1;
        Ok(())
    }

    pub fn take_growth(&mut self, name: &str, existing: usize, added: usize) -> Result<(), Refusal> {
        // An exempt topic is not in the total, so it could otherwise grow without end.
        self.take_partitions(if is_exempt(name) { existing + added } else { added })
    }

    fn take_partitions(&mut self, added: usize) -> Result<(), Refusal> {
        let total = self.partitions + added;
        if total > self.config.max_partitions {
            let text = format!(
                "The cluster would have {total} partitions, but the cluster setting klamm.max.partitions allows {}.",
                self.config.max_partitions
            );
            return Err(Refusal::new(ErrorCode::PolicyViolation, text));
        }
        self.partitions = total;
        Ok(())
    }
}

/// Groups, transactions and schemas create their topics on first use, which must also work in a full cluster.
fn is_exempt(name: &str) -> bool {
    is_internal_topic(name) || name == SCHEMAS_TOPIC
}
