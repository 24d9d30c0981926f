//! Replaces the quorum with one that is rebuilt from older metadata, as `klamm quorum recover` does.
//!
//! The log keeps its indexes: the rebuilt image is a snapshot that follows the lost quorum's last entry.

use std::sync::Arc;

use klamm_invariants::{Broken, core_orderings};
use klamm_metadata::Image;
use klamm_metadata::core::Event;
use klamm_metadata::decide::{Overlay, recover_quorum};
use klamm_metadata::feature::RECORD_VERSION;
use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_metadata_records::metadata::{BrokerEpochFloor, MetadataRecord};
use klamm_types::Timestamp;

use super::{AtController, CONTROLLERS, Metadata};
use crate::plan::Time;
use crate::world::World;

/// How much a recovery raises leader epochs and broker epochs.
const EPOCH_MARGIN: u16 = 1_000;

impl Metadata {
    /// The snapshot with which the current quorum began, if that quorum was rebuilt.
    pub fn recovered_image(&self) -> Option<&Image> {
        self.is_recovered.then_some(&self.first_image)
    }

    /// The number of entries since the run began, or since the last recovery.
    pub fn losable_entries(&self) -> u64 {
        self.entries_count() - self.first_image.applied_index()
    }

    /// Whether a topic lacks a partition that it had before a recovery.
    pub fn has_dropped_partitions(&self) -> bool {
        self.partitions.iter().any(|known| {
            let topic = self.image.topic(known.topic);
            topic.is_some_and(|topic| topic.partition(known.number).is_none())
        })
    }

    fn rebuild(&mut self, missed: u64, now: Timestamp) -> Result<(), Broken> {
        let mut image = self.first_image.clone();
        for index in image.applied_index() + 1..=self.entries_count() - missed {
            let (term, batch) = &self.entries[index as usize - 1];
            image.apply_batch(index, *term, batch).map_err(core_orderings)?;
        }
        let mut image = Image::from_snapshot(&image.to_snapshot()).map_err(core_orderings)?;
        let broker_epoch = image.highest_broker_epoch().0 + i64::from(EPOCH_MARGIN);
        let floor = MetadataRecord {
            version: RECORD_VERSION,
            record: Some(Record::BrokerEpochFloor(BrokerEpochFloor { broker_epoch })),
        };
        image.apply(&floor).map_err(core_orderings)?;
        let mut overlay = Overlay::new(&image, now, u128::from(self.term) << 32);
        recover_quorum(&mut overlay, EPOCH_MARGIN);
        let batch = overlay.into_batch().map_err(core_orderings)?;
        (self.image, self.leader, self.in_flight) = (image, None, None);
        self.term += 1;
        self.append(self.term, Arc::new(batch))?;
        (self.first_image, self.is_recovered) = (self.image.clone(), true);
        Ok(())
    }
}

impl World {
    /// The quorum is lost together with its last `missed` entries. The new quorum starts after `down`.
    pub fn rebuild_quorum(&mut self, missed: u64, down: Time) {
        for node in 0..CONTROLLERS {
            self.controller(AtController::Back { node });
            self.reach_controller(node, Event::LostLeadership);
        }
        self.say(
            format_args!("quorum"),
            format_args!("is rebuilt without its last {missed} entries"),
        );
        let rebuilt = self.controller.rebuild(missed, self.true_wall());
        self.hold(rebuilt);
        for node in 0..CONTROLLERS {
            self.controller.nodes[node].delivered = self.controller.entries_count();
            let image = self.controller.image.clone();
            self.reach_controller(node, Event::SnapshotInstalled { image });
        }
        self.accept_loss_of_purged_topics();
        self.follow_topics();
        self.checks().follow_tiers();
        self.sessions.fill(None);
        // No fault may elect a controller while requests to the lost quorum are still in flight.
        self.quiet_until = self.quiet_until.max(self.now + down);
        let term = self.controller.term;
        self.at_controllers(self.now + down, AtController::Elect { term });
    }
}
