//! Applies metadata images: the roster decides, and this code sends its orders to the workers.
//!
//! Orders are sent under the roster's lock, so they reach each worker in the sequence in which they were decided.

use std::sync::Arc;

use klamm_hosting::{Changes, ImageSource, Order, Roster};
use klamm_metadata::Image;
use klamm_replication::{Event, PartitionView};

use crate::partitions::replicate::throttle;
use crate::partitions::state::command::{Applying, Command, Host, HostedLog, Release, ViewChange};
use crate::partitions::state::hosting::Assigned;
use crate::partitions::state::shared::Shared;
use crate::partitions::topic::settings::TopicSettings;

/// Applies an image unless it is older than the current one.
pub(crate) fn apply(shared: &Arc<Shared>, image: &Arc<Image>, source: ImageSource, applying: &Applying) {
    let assigned = &mut *shared.hosting.assigned.lock();
    if image.applied_index() < shared.hosting.image.load().applied_index() {
        return;
    }
    shared.hosting.image.store(Arc::clone(image));
    let changes = assigned.roster.apply(image, source);
    refresh_settings(shared, image, &changes);
    if let Some(rates) = changes.rates {
        throttle::update(shared, |throttles, now| throttles.set_rates(now, rates));
    }
    for broker in changes.brokers {
        shared.streams.links.forget_failures(broker);
    }
    shared.metrics.leaderships.add(changes.counts.leaderships);
    shared.metrics.isr_shrinks.add(changes.counts.isr_shrinks);
    shared.metrics.isr_expands.add(changes.counts.isr_expands);
    shared.workers.table.assign(changes.orders.iter().map(Order::partition));
    for order in changes.orders {
        send(shared, assigned, order, Some(Arc::clone(applying)));
    }
    assigned
        .deferred
        .retain(|&partition, _| assigned.roster.is_deferred(partition));
    for partition in changes.deferred {
        assigned.deferred.insert(partition, Arc::clone(applying));
    }
}

/// Tells the roster that a directory has given up its name, and sends the orders that have waited for the name.
pub(crate) fn name_freed(shared: &Shared, report: impl FnOnce(&mut Roster) -> Vec<Order>) {
    let mut assigned = shared.hosting.assigned.lock();
    let orders = report(&mut assigned.roster);
    send_all(shared, &mut assigned, orders);
}

/// Sends orders that no new image has caused.
pub(crate) fn send_all(shared: &Shared, assigned: &mut Assigned, orders: Vec<Order>) {
    shared.workers.table.assign(orders.iter().map(Order::partition));
    for order in orders {
        let applying = assigned.deferred.remove(&order.partition());
        send(shared, assigned, order, applying);
    }
}

fn send(shared: &Shared, assigned: &mut Assigned, order: Order, applying: Option<Applying>) {
    let id = order.partition();
    let change = |view: Arc<PartitionView>, applying| {
        let settings = shared.hosting.topic_settings(id.topic);
        let settings = settings.expect("the roster reports a topic as configured before it hosts a replica");
        Box::new(ViewChange {
            partition: id,
            log_config: settings.log_for(view.access),
            view,
            applying,
        })
    };
    let release = |partition, disposal, applying| {
        Box::new(Release {
            partition,
            disposal,
            applying,
        })
    };
    let directory = assigned.roster.directory_of(id);
    if matches!(order, Order::Host(..) | Order::Adopt(..)) {
        let directory = directory.and_then(|directory| shared.directory(directory));
        shared.workers.route(id, directory.map(|directory| directory.number));
    }
    let command = match order {
        Order::Host(partition, view) => {
            let view = change(view, applying);
            Command::Host(Box::new(Host { partition, view }))
        }
        Order::Adopt(partition, view) => {
            let opened = directory.and_then(|directory| assigned.found.remove(&(id, directory)));
            // The broker is stopping, and has closed the log.
            let Some(opened) = opened else { return };
            let is_damaged = opened.as_ref().is_ok_and(|(_, state)| state.damaged_from.is_some());
            let hosted = Command::Hosted(Box::new(HostedLog { partition, opened }));
            shared.workers.send(id, hosted);
            if is_damaged {
                // The registration has reported it.
                shared.workers.send(id, Command::event(id, Event::DamageReported));
            }
            Command::View(change(view, applying))
        }
        Order::Discard(directory, partition, disposal) => {
            assigned.found.remove(&(id, directory));
            if let Some(directory) = shared.directory(directory) {
                let discard = Command::Discard(release(partition, disposal, applying));
                let _ = shared.workers.inboxes()[directory.workers.start].push(discard);
            }
            return;
        }
        Order::Update(_, view) => Command::View(change(view, applying)),
        Order::Place(_, placement) => Command::Place(id, Box::new(placement)),
        Order::Rename(partition) => Command::Rename(Box::new(partition)),
        Order::Release(partition, disposal) => {
            let release = Command::Release(release(partition, disposal, applying));
            shared.workers.send(id, release);
            return shared.workers.route(id, None);
        }
    };
    shared.workers.send(id, command);
}

fn refresh_settings(shared: &Shared, image: &Image, changes: &Changes) {
    if changes.configured.is_empty() && changes.deleted.is_empty() {
        return;
    }
    let mut settings = Arc::unwrap_or_clone(shared.hosting.settings.load_full());
    for topic in &changes.deleted {
        settings.remove(topic);
        shared.validation.violations.forget(*topic);
    }
    for topic in &changes.configured {
        settings.insert(
            topic.id,
            Arc::new(TopicSettings::of(image, &topic.name, shared.config.tail_bytes_max)),
        );
    }
    shared.hosting.settings.store(Arc::new(settings));
}
