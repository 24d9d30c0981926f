//! The end of a run: all faults end, and everything must become healthy within a time limit.

use std::time::Duration;

use klamm_invariants::progress;

use super::{SimEvent, World};
use crate::plan::{MS, Time};

/// The limit for healing. Simulated time costs nothing, so a run that needs longer is stuck.
const HEALING_TIME_MAX: Time = 10_000 * MS;
/// A long backlog takes longer to read through a tiny tier cache, or in key order. The limit grows to this time while
/// such reads go on.
const READING_TIME_MAX: Time = 60_000 * MS;
const READ_PAUSE_MAX: Time = 2_000 * MS;

impl World {
    /// Ends all faults.
    pub fn heal(&mut self) {
        self.say(
            format_args!("world"),
            format_args!("-------- all faults have ended --------"),
        );
        self.healed_at = Some(self.now);
        self.cut_links.clear();
        self.storm_until = 0;
        self.network.hurry();
        self.slow_until.fill(0);
        self.held_until.fill(0);
        self.held_up.fill((0, 0));
        self.controller.loses_next = false;
        (self.tiers.store.down_until, self.tiers.store.hangs_until) = (0, 0);
        for member in &mut self.members {
            member.paused_until = self.now.min(member.paused_until);
        }
        for broker in 0..self.brokers.len() {
            self.brokers[broker].take_faults();
            self.repair_drive(broker);
            self.brokers[broker].is_full = false;
            self.brokers[broker].unreachable_until = 0;
            self.use_disk_again(broker);
            self.replace_disk(broker);
            self.write_ends(broker);
            self.resume(broker);
            if self.brokers[broker].process.is_none() {
                let life = self.brokers[broker].life;
                self.after(10 * MS, SimEvent::Start { broker, life });
            }
        }
    }

    /// Ends the run once everything is healthy, or once the time limit has passed.
    pub fn look_around(&mut self) {
        let Some(healed_at) = self.healed_at else {
            return;
        };
        if self.now < healed_at + 400 * MS {
            return self.settle_settings();
        }
        self.settle_settings();
        let last_read = self.last_tiered_read().max(self.checks().last_share_delivery());
        let reading = (last_read + READ_PAUSE_MAX).saturating_sub(healed_at);
        let limit = reading.clamp(HEALING_TIME_MAX, READING_TIME_MAX);
        match self.checks().what_is_missing() {
            None => {
                self.checks().check_final_logs();
                self.say(format_args!("world"), format_args!("the cluster has recovered"));
                self.done = true;
            }
            Some(missing) if self.now > healed_at + limit => {
                self.hold(Err(progress(Duration::from_micros(limit), missing)));
            }
            Some(_) => {}
        }
    }
}
