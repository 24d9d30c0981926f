//! Faults that pass by themselves. No process is restarted and no copy counts as lost, so every replica must return
//! with all its records.

use klamm_log::disk::sim::{Effect, Fault as DiskFault, Operation};

use crate::broker::DiskState;
use crate::plan::{Fault, What};
use crate::rng::Rng;
use crate::world::{SimEvent, World};

impl World {
    pub(super) fn begin_passing_fault(&mut self, victim: usize, fault: &Fault, rng: &mut Rng) {
        if fault.what == What::Firewall {
            return self.raise_firewall(victim, fault);
        }
        let victims = if rng.per_mille(200) {
            0..self.brokers.len()
        } else {
            victim..victim + 1
        };
        for broker in victims {
            if self.brokers[broker].disk_state != DiskState::Whole {
                continue;
            }
            let (operation, effect) = match rng.below(3) {
                _ if fault.what == What::FailOpens => (None, Effect::Shortage),
                0 => (Some(Operation::SyncData), Effect::Io),
                1 => (Some(Operation::Write), Effect::Io),
                _ => (
                    Some(Operation::Write),
                    Effect::Torn {
                        keep: rng.below(300) as usize,
                    },
                ),
            };
            let planned = DiskFault {
                operation,
                path_contains: ["", ".log"][rng.below(2) as usize].to_owned(),
                skip: rng.below(6),
                times: [1, 3, u64::MAX][rng.below(3) as usize],
                effect,
            };
            self.counts.disk_faults += 1;
            self.brokers[broker].had_write_errors |= fault.what == What::FailWrites;
            for drive in self.brokers[broker].working_drives() {
                drive.disk.inject(planned.clone());
            }
            self.after(fault.lasts, SimEvent::DiskFaultPasses { broker });
        }
    }

    pub fn end_disk_fault(&self, broker: usize) {
        if self.brokers[broker].disk_state == DiskState::Whole {
            self.brokers[broker].take_faults();
        }
    }

    fn raise_firewall(&mut self, victim: usize, fault: &Fault) {
        self.counts.network_faults += 1;
        self.brokers[victim].unreachable_until = self.now + fault.lasts;
        self.break_connections(victim, None);
    }
}
