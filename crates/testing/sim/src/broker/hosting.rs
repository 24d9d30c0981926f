//! Recovers, creates and releases replicas with the broker's own roster and data directories. This file only adds delays
//! and faults, and checks the results.

use std::error::Error;
use std::path::PathBuf;
use std::sync::Arc;

use klamm_hosting::{Disposal, ImageSource, NamedPartition, Order, RenameOutcome};
use klamm_invariants::{Broken, Invariant, core_orderings, no_false_alarm};
use klamm_log::Log;
use klamm_log::disk::sim::PageCache;
use klamm_log::disk::sim::{Effect, Fault, Operation};
use klamm_partition::{DataDir, JournalLayout, LastStop, Opened, Recovery, fault_of};
use klamm_replication::{Event, IoFault, PartitionView};
use klamm_types::{Offset, chain};

use super::hosted::{Here, Host, Hosted, Process, ReplicaId};
use super::worker::Command;
use super::{Broker, DiskState};
use crate::plan::MS;
use crate::world::{AtProcess, World};

const EIO: i32 = 5;

/// A log whose directory has not been renamed yet.
#[derive(Debug)]
pub struct Retiring {
    drive: usize,
    named: NamedPartition,
    disposal: Disposal,
    log: Option<Log>,
    /// The broker keeps the replica on another disk.
    is_spare: bool,
}

impl Retiring {
    pub(super) fn spare(drive: usize, named: NamedPartition, log: Option<Log>, disposal: Disposal) -> Retiring {
        Retiring {
            drive,
            named,
            disposal,
            log,
            is_spare: true,
        }
    }
}

impl Broker {
    /// Whether a fault of the plan is the cause of this error.
    pub fn explains(&self, error: &(dyn Error + 'static)) -> bool {
        let may_fail = self.disk_state != DiskState::Whole
            || self.had_write_errors
            || self.drives.iter().any(|drive| drive.has_failed);
        match fault_of(error) {
            IoFault::Shortage => true,
            IoFault::Os(EIO) => may_fail,
            IoFault::Os(_) | IoFault::Damage | IoFault::Unknown => self.disk_state == DiskState::Broken,
        }
    }

    /// Reads for an invariant. Such a read may open a file or write deferred batches, but must not meet a planned fault.
    pub fn without_faults<T>(&self, read: impl FnOnce() -> T) -> T {
        let planned: Vec<_> = self.drives.iter().map(|drive| drive.disk.take_faults()).collect();
        let result = read();
        for (drive, faults) in self.drives.iter().zip(planned) {
            faults.into_iter().for_each(|fault| drive.disk.inject(fault));
        }
        result
    }
}

impl Host {
    /// `None` if the directory is offline.
    pub(super) fn data(&self, drive: usize) -> Option<Arc<DataDir>> {
        self.directories
            .get(&drive)
            .map(|directory| Arc::clone(&directory.data))
    }
}

impl World {
    /// Creates the replicas that a broker has when the run begins.
    pub fn create_first_replicas(&self, broker: usize) -> Result<(), Box<dyn Error>> {
        for partition in self.assigned_to(broker) {
            let drive = self.brokers[broker].assigned_drive(&self.controller, partition);
            let data = self.brokers[broker].drives[drive.unwrap_or(0)].open(0)?.data;
            let named = self.controller.partition(partition).named();
            data.create(&named, self.log_config(partition), self.wall(broker))?;
        }
        Ok(())
    }

    /// Opens the logs and the journals of one directory of a starting process.
    pub(super) fn recover(
        &mut self,
        (broker, drive): (usize, usize),
        process: &mut Process,
        last_stop: LastStop,
    ) -> Result<(), Box<dyn Error>> {
        let Some(data) = process.host.data(drive) else {
            return Ok(());
        };
        if self.plan.setup.cold_reads {
            self.brokers[broker].drives[drive].disk.set_page_cache(PageCache::Cold);
        }
        let layout = JournalLayout {
            path: process.host.threads.journal(),
            external: None,
        };
        let recovery = Recovery::begin(Arc::clone(&data), last_stop, layout)?;
        let scan = recovery.scan()?;
        for path in scan.leftovers {
            self.remove_folder((broker, drive), &process.host, path);
        }
        // The disk reserve is large enough for the journal's batches.
        let make_room = || {
            if self.brokers[broker].disk_state == DiskState::Whole {
                self.brokers[broker].take_faults();
            }
        };
        let has_several = self.plan.setup.disks > 1;
        let open = |named: NamedPartition| {
            let config = self.log_config(self.controller.number_of(named.id));
            let opened = recovery.open(&named, config, self.wall(broker), &make_room);
            let flushed = opened.and_then(|(mut log, mut state)| {
                if has_several {
                    log.flush()?;
                    state.flushed = log.flushed_offset();
                }
                Ok((log, state))
            });
            (named, flushed)
        };
        let logs: Vec<_> = scan.partitions.into_iter().map(open).collect();
        let (host, directory) = (&mut process.host, self.brokers[broker].drives[drive].directory);
        let recovered = if has_several {
            recovery.finish_in(directory, &logs, &mut host.roster)?
        } else {
            recovery.finish(&logs, &mut host.roster)?
        };
        host.short_logs.insert(drive, recovered.report.short_logs);
        let replicas = recovered.report.replicas.into_iter();
        host.recovered.extend(replicas.map(|replica| (drive, replica)));
        host.may_stop_cleanly &= recovered.may_stop_cleanly;
        for (named, opened) in logs {
            if has_several {
                process.host.found.insert((drive, named.id), opened);
            } else {
                self.begin_replica((broker, drive), process, named, opened);
            }
        }
        if let Some(journal) = recovered.journal {
            process.host.open_journal(drive, journal);
        }
        Ok(())
    }

    fn begin_replica(
        &mut self,
        (broker, drive): (usize, usize),
        process: &mut Process,
        named: NamedPartition,
        opened: Opened,
    ) {
        let partition = self.controller.number_of(named.id);
        let replica_id = ReplicaId { broker, partition };
        let (log, state) = match opened {
            Ok(opened) => opened,
            Err(error) if self.brokers[broker].explains(&error) => {
                self.counts.unopened_logs += 1;
                process.host.unopened.insert(partition);
                self.host_later(replica_id, fault_of(&error));
                return self.say(
                    format_args!("{replica_id}"),
                    format_args!("cannot open its log: {}", chain(&error)),
                );
            }
            Err(error) => return self.hold(Err(core_orderings(chain(&error)).at(replica_id))),
        };
        process.host.unopened.remove(&partition);
        let (end, flushed, damage) = (log.log_end_offset(), log.flushed_offset(), state.damaged_from);
        self.say(
            format_args!("{replica_id}"),
            format_args!("starts on disk {drive}: log end {end}, flushed {flushed}, damaged {damage:?}"),
        );
        let files = self.files(replica_id);
        // Recovery flushes a log whose open segment has no flushed batch.
        files.flushed = files.flushed.max(flushed);
        files.written = end;
        if let Some(from) = damage.filter(|_| !files.was_damaged) {
            // No other fault damages data below a recovery point.
            self.hold(Err(no_false_alarm(format!(
                "{replica_id} finds damage at offset {from} during recovery"
            ))));
        }
        let Some(data) = process.host.data(drive) else { return };
        let (node, now) = (self.brokers[broker].node, process.host.moment(self.now));
        let own = Hosted::new(
            (node, process.host.broker_epoch),
            (drive, data),
            named,
            (log, state),
            now,
        );
        process.hosted.insert(partition, own);
    }

    /// Gives the broker's newest image to its roster, and carries out the orders.
    pub(super) fn apply_image(&mut self, broker: usize, process: &mut Process) {
        let image = Arc::new(self.brokers[broker].image.clone());
        let source = if std::mem::take(&mut process.host.has_new_snapshot) || self.rng.per_mille(100) {
            ImageSource::Snapshot
        } else {
            ImageSource::Records
        };
        let changes = process.host.roster.apply(&image, source);
        if let Some(rates) = changes.rates {
            self.update_throttles(broker, &mut process.host, |throttles, now| {
                throttles.set_rates(now, rates)
            });
        }
        self.carry_out_all(broker, process, changes.orders);
        self.for_each_replica(broker, process, World::confirm_damage_report);
        self.for_each_replica(broker, process, World::update_topics);
    }

    /// Finds the disk for each of the roster's newest orders, and carries the orders out.
    pub(super) fn carry_out_all(&mut self, broker: usize, process: &mut Process, orders: Vec<Order>) {
        let (host, known) = (&mut process.host, &self.brokers[broker]);
        let route = |order: Order| {
            let partition = self.controller.number_of(order.partition());
            let drive = match &order {
                Order::Discard(directory, ..) => known.drive_of(*directory),
                Order::Host(named, _) | Order::Adopt(named, _) => {
                    let drive = host.roster.directory_of(named.id).and_then(|id| known.drive_of(id));
                    host.routes.extend(drive.map(|drive| (partition, drive)));
                    drive
                }
                _ => host.routes.get(&partition).copied(),
            };
            (drive.unwrap_or(0), order)
        };
        for (drive, order) in orders.into_iter().map(route).collect::<Vec<_>>() {
            self.carry_out((broker, drive), process, order);
        }
    }

    pub(super) fn carry_out(&mut self, (broker, drive): (usize, usize), process: &mut Process, order: Order) {
        let partition = self.controller.number_of(order.partition());
        let replica_id = ReplicaId { broker, partition };
        if let Some(waiting) = process.host.renaming.get_mut(&partition) {
            return waiting.push((drive, order));
        }
        // Only these orders can end a move's standstill.
        let stands_still = process.hosted.get(&partition).is_some_and(|own| own.stands_still);
        let ends_move = stands_still && matches!(order, Order::Place(..) | Order::Release(..));
        if let Some(waiting) = process.host.waiting.get_mut(&partition).filter(|_| !ends_move) {
            return waiting.push_back(Command::Order(drive, order));
        }
        let job = match order {
            Order::Update(_, view) => {
                if let Some(mut here) = process.here(replica_id) {
                    self.update_view(&mut here, view);
                }
                return;
            }
            Order::Place(_, placement) => return self.place(replica_id, process, placement),
            Order::Adopt(named, view) => return self.adopt((broker, drive), process, named, view),
            Order::Release(named, disposal) => return self.release((broker, drive), process, named, disposal),
            Order::Discard(_, named, disposal) => {
                let found = process.host.found.remove(&(drive, named.id));
                let log = found.and_then(|opened| Some(opened.ok()?.0));
                let is_spare = process.host.roster.directory_of(named.id).is_some();
                self.counts.spare_logs += u64::from(is_spare);
                let retiring = Retiring {
                    is_spare,
                    ..Retiring::spare(drive, named, log, disposal)
                };
                return self.start_retiring(broker, &mut process.host, retiring);
            }
            Order::Host(named, view) => {
                let first = Command::Order(drive, Order::Update(named.id, view));
                process.host.waiting.insert(partition, [first].into());
                AtProcess::Create(drive, named)
            }
            // After a move, the roster orders the rename again.
            Order::Rename(_) if process.hosted.get(&partition).is_some_and(|own| own.drive != drive) => return,
            Order::Rename(named) => {
                process.host.renaming.insert(partition, Vec::new());
                AtProcess::Rename(drive, named)
            }
        };
        let at = self.now + self.disk_delay(broker, 2 * MS, 40 * MS);
        self.tell_process(broker, at, job);
    }

    pub(super) fn update_view(&mut self, here: &mut Here<'_>, mut view: Arc<PartitionView>) {
        Arc::make_mut(&mut view).settings.lag_time_max = self.plan.setup.lag_time_max;
        let config = klamm_partition::log_config_for(self.topic_config(here), view.access);
        here.own.log.set_config(config);
        here.own.view = Some((*view).clone());
        self.feed(here, Event::MetadataChanged(view));
    }

    fn adopt(&mut self, place: (usize, usize), process: &mut Process, named: NamedPartition, view: Arc<PartitionView>) {
        let (broker, partition) = (place.0, self.controller.number_of(named.id));
        let Some(opened) = process.host.found.remove(&(place.1, named.id)) else {
            return;
        };
        // After the loss of a disk, the log may be an outdated original.
        let files = self.files(ReplicaId { broker, partition });
        if files.rename_failed || files.end_before_loss > Offset(0) {
            files.expired_below = Offset(0);
        }
        self.begin_replica(place, process, named, opened);
        if let Some(mut here) = process.here(ReplicaId { broker, partition }) {
            if here.own.replica.is_damaged() {
                self.feed(&mut here, Event::DamageReported);
            }
            self.update_view(&mut here, view);
        }
    }

    fn release(&mut self, place: (usize, usize), process: &mut Process, named: NamedPartition, disposal: Disposal) {
        let ((broker, drive), partition) = (place, self.controller.number_of(named.id));
        let replica_id = ReplicaId { broker, partition };
        if let Some(mut here) = process.here(replica_id) {
            self.discard_copy(&mut here);
            here.host.fetches.wake_all(&mut here.own.replica);
            here.host.waiting.remove(&partition);
        }
        process.host.forget_batches(self.now, drive, named.id);
        process.host.throttles.forget(named.id);
        process.host.unopened.remove(&partition);
        // A replica that was removed and added again in one image may belong on another disk.
        let stays = process.host.roster.directory_of(named.id).is_some();
        self.counts.spare_logs += u64::from(stays && disposal == Disposal::Stray);
        self.files(replica_id).note_release();
        let log = process.hosted.remove(&partition).map(|own| own.log);
        let retiring = Retiring {
            is_spare: false,
            ..Retiring::spare(drive, named, log, disposal)
        };
        self.start_retiring(broker, &mut process.host, retiring);
    }

    pub(super) fn remove_folder(&mut self, (broker, drive): (usize, usize), host: &Host, path: PathBuf) {
        if host.data(drive).is_some_and(|data| data.remove(&path, &mut || ())) {
            self.tell_process(broker, self.now + 20 * MS, AtProcess::Remove(drive, path));
        }
    }

    pub(super) fn start_retiring(&mut self, broker: usize, host: &mut Host, retiring: Retiring) {
        host.retiring += 1;
        let at = self.now + self.disk_delay(broker, 2 * MS, 40 * MS);
        self.tell_process(broker, at, AtProcess::Retire(Box::new(retiring)));
    }

    pub(super) fn create_replica(&mut self, place: (usize, usize), process: &mut Process, named: NamedPartition) {
        let (broker, partition) = (place.0, self.controller.number_of(named.id));
        let replica_id = ReplicaId { broker, partition };
        if let Some(data) = process.host.data(place.1) {
            let files = self.files(replica_id);
            let is_new = !process.host.unopened.contains(&partition);
            if is_new {
                (files.flushed, files.expired_below) = (Offset(0), Offset(0));
            }
            let opened = data.create(&named, self.log_config(partition), self.wall(broker));
            if let Ok((log, _)) = &opened
                && is_new
                && log.log_end_offset() > Offset(0)
            {
                self.hold(Err(Broken {
                    invariant: Invariant::FrontKept,
                    what: format!("{replica_id} is new, but has the records of an earlier replica"),
                }));
            }
            self.begin_replica(place, process, named, opened);
        }
        self.resume_commands(replica_id, process);
    }

    pub(super) fn rename_replica(&mut self, place: (usize, usize), process: &mut Process, named: &NamedPartition) {
        let ((broker, drive), partition) = (place, self.controller.number_of(named.id));
        let outcomes = process.host.data(drive).map(|data| data.rename_all([named]));
        for outcome in outcomes.unwrap_or_default() {
            self.say_of(broker, format_args!("renames partition {partition}: {outcome:?}"));
            if let (RenameOutcome::Renamed, Some(own)) = (outcome, process.hosted.get_mut(&partition)) {
                own.named = named.clone();
            }
            let directory = self.brokers[broker].drives[drive].directory;
            let orders = process.host.roster.renamed(directory, named.id, outcome);
            self.carry_out_all(broker, process, orders);
        }
        for (drive, order) in process.host.renaming.remove(&partition).unwrap_or_default() {
            self.carry_out((broker, drive), process, order);
        }
    }

    pub(super) fn retire_replica(&mut self, broker: usize, process: &mut Process, retiring: Retiring) {
        let (drive, named, disposal) = (retiring.drive, &retiring.named, retiring.disposal);
        process.host.retiring -= 1;
        let Some(data) = process.host.data(drive) else { return };
        let partition = self.controller.number_of(named.id);
        let replica_id = ReplicaId { broker, partition };
        let successor = process.hosted.get(&partition).map(|own| own.drive);
        // A move has ended on a disk that has failed since. The fault has taken the copy, and the original is outdated.
        let assigned = self.brokers[broker].assigned_drive(&self.controller, partition);
        let has_lost_copy =
            disposal == Disposal::Stray && assigned.is_some_and(|drive| self.brokers[broker].drives[drive].has_failed);
        let kept = if successor == Some(drive) {
            Err(core_orderings("a new replica already uses the directory"))
        } else if retiring.is_spare || has_lost_copy {
            Ok(())
        } else {
            self.checks().check_other_copies(replica_id)
        };
        self.hold(kept.map_err(|broken| broken.at(format!("deleting {replica_id}"))));
        let disk = self.brokers[broker].drives[drive].disk.clone();
        // Some renames fail. The plan's own faults are set aside for that moment.
        let failures = if self.controller.state(partition).is_some() {
            100
        } else {
            300
        };
        let planned = self.rng.per_mille(failures).then(|| disk.take_faults());
        if planned.is_some() {
            disk.inject(Fault::next(Operation::Rename, &named.name, Effect::Io));
        }
        let retired = data.retire(named, retiring.log, disposal);
        if let Some(planned) = planned {
            disk.take_faults();
            planned.into_iter().for_each(|fault| disk.inject(fault));
            self.files(replica_id).rename_failed = true;
        } else if self.plan.setup.passing_faults && data.has_failed_to_retire() {
            self.files(replica_id).rename_failed = true;
        } else if !retiring.is_spare && successor.is_none() {
            let files = self.files(replica_id);
            files.note_release();
            (files.flushed, files.written) = (Offset(0), Offset(0));
        }
        self.counts.released_replicas += u64::from(!retiring.is_spare);
        if disposal == Disposal::Delete {
            self.controller.note_deleted_log(partition);
        }
        self.say_of(
            broker,
            format_args!("releases partition {partition} on disk {drive}: {disposal:?}"),
        );
        if let Some(path) = retired {
            let at = self.now + self.rng.between(0, 200 * MS);
            self.tell_process(broker, at, AtProcess::Remove(drive, path));
        }
        let directory = self.brokers[broker].drives[drive].directory;
        let orders = process.host.roster.released(directory, &named.name);
        self.carry_out_all(broker, process, orders);
    }
}
