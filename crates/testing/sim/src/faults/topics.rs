//! The scratch topic: an operator deletes it and creates it again under the same name, while a producer writes to it.
//!
//! Each incarnation is a new partition of the simulation, with a ledger of its own.

use crate::checks::{Ledger, Writer};
use crate::clients::Producer;
use crate::metadata::{SCRATCH_TOPIC, create_topic, delete_topic, nodes_of};
use crate::world::World;

impl World {
    /// `first` is the broker that gets the first replica.
    pub(super) fn recreate_topic(&mut self, first: usize) {
        if self.plan.setup.scratch_topic {
            self.ask_as_operator(delete_topic(SCRATCH_TOPIC));
            self.ask_as_operator(create_topic(SCRATCH_TOPIC, &[nodes_of(first, self.brokers.len())], &[]));
        }
    }

    /// Starts a ledger and a producer for each new partition, and stops the producers of partitions that are gone.
    pub fn follow_topics(&mut self) {
        for partition in self.controller.number_new_partitions() {
            self.ledgers.push(Ledger::new(Writer::Producers, None));
            let producer = Producer::safest(partition, &self.plan.setup, &mut self.rng);
            self.start_producer(producer);
        }
        for producer in &mut self.producers {
            if self.controller.state(producer.partition).is_none() {
                producer.flights.clear();
            }
        }
    }

    /// The partitions of which the newest metadata give this broker a replica.
    pub fn assigned_to(&self, broker: usize) -> impl Iterator<Item = usize> {
        let node = self.brokers[broker].node;
        (0..self.controller.partitions_count()).filter(move |&partition| {
            let state = self.controller.state(partition);
            state.is_some_and(|state| state.replicas.contains(&node))
        })
    }
}
