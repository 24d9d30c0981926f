//! Starts, checks and cancels the moves between a broker's log directories.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use anyhow::{anyhow, ensure};
use klamm_client::admin::{Admin, AdminError};
use klamm_client::{ErrorCode, NodeId, TopicPartition};
use tokio::time::{Instant, sleep};

use super::super::text::{self, join, outln};
use super::file::{Assignment, Directories, Replicas};
use super::{Terse, live_brokers, plural};
use crate::failure::Failure;

const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The log directories of some replicas, except for those on brokers that are down and in offline directories.
#[derive(Default)]
pub struct Locations {
    pub current: Directories,
    /// The targets of the replicas that are moving.
    future: Directories,
}

pub async fn locate(admin: &Admin, replicas: &Replicas) -> Result<Locations, AdminError> {
    let mut found = Locations::default();
    for broker in live_brokers(admin).await?.into_keys() {
        let hosted = replicas.iter().filter(|(_, list)| list.contains(&broker));
        let hosted = hosted.map(|(key, _)| key.clone()).collect();
        for disk in admin.describe_disks_of(broker, &hosted).await? {
            for (list, replicas) in [
                (&mut found.current, disk.replicas),
                (&mut found.future, disk.future_replicas),
            ] {
                list.extend(
                    replicas
                        .into_iter()
                        .map(|one| ((broker, one.partition), disk.path.clone())),
                );
            }
        }
    }
    Ok(found)
}

/// Checks that the brokers have the named directories, so that a typo starts no reassignment.
pub async fn check(admin: &Admin, targets: &Directories) -> anyhow::Result<()> {
    let named: BTreeSet<_> = targets.iter().map(|((broker, _), path)| (*broker, path)).collect();
    for (broker, path) in named {
        let disks = admin.describe_disks_of(broker, &BTreeSet::new()).await?;
        ensure!(
            disks.iter().any(|disk| Path::new(&disk.path) == Path::new(path)),
            "broker {broker} stores its logs in {}: replace {path:?} with one of its directories, or with \"any\"",
            join(disks.iter().map(|disk| &disk.path), ", ")
        );
    }
    Ok(())
}

/// Starts the moves. A replica that a reassignment adds to its broker may take a moment to appear.
pub async fn start(admin: &Admin, targets: &Directories, timeout: Duration) -> Result<(), Failure> {
    let mut pending: BTreeMap<NodeId, BTreeMap<TopicPartition, String>> = BTreeMap::new();
    for ((broker, key), path) in targets {
        pending.entry(*broker).or_default().insert(key.clone(), path.clone());
    }
    let began = Instant::now();
    loop {
        for (&broker, paths) in pending.iter_mut().filter(|(_, paths)| !paths.is_empty()) {
            for (key, outcome) in admin.alter_replica_log_dirs(broker, paths).await? {
                match outcome {
                    Err(error) if error.code() == Some(ErrorCode::ReplicaNotAvailable) => {}
                    Err(error) => {
                        let cause = text::message(&error.into());
                        return Err(anyhow!("Failed to alter dir for {key}-{broker}: {cause}").into());
                    }
                    Ok(()) => {
                        let path = paths.remove(&key).unwrap_or_default();
                        outln!(
                            "Successfully started moving log directory to {path} for replica {key} with broker {broker} "
                        )?;
                    }
                }
            }
        }
        let left = pending
            .iter()
            .flat_map(|(broker, paths)| paths.keys().map(move |key| format!("{key}-{broker}")));
        let left: Vec<_> = left.collect();
        if left.is_empty() {
            return Ok(());
        }
        if began.elapsed() >= timeout {
            let (plural, left) = (plural(left.len()), left.join(","));
            let text = format!("Timed out before log directory move{plural} could be started for: {left}");
            return Err(anyhow!(Terse(text)).into());
        }
        sleep(RETRY_INTERVAL).await;
    }
}

/// Prints the state of each move, and returns whether none of them is in progress.
pub async fn verify(admin: &Admin, wanted: &Assignment) -> Result<bool, Failure> {
    let found = locate_moving(admin, wanted).await?;
    let lines = wanted.directories.iter().map(|(replica @ (broker, key), path)| {
        let is_target = |found: &String| Path::new(found) == Path::new(path);
        match (found.current.get(replica), found.future.get(replica)) {
            (None, _) => format!("Partition {key} cannot be found in any live log directory on broker {broker}."),
            (_, Some(future)) if is_target(future) => {
                format!("Reassignment of replica {key}-{broker} is still in progress.")
            }
            (_, Some(future)) => {
                format!("Partition {key} on broker {broker} is being moved to log dir {future} instead of {path}.")
            }
            (Some(current), None) if is_target(current) => {
                format!("Reassignment of replica {key}-{broker} completed successfully.")
            }
            (Some(current), None) => {
                format!("Partition {key} on broker {broker} is not being moved from log dir {current} to {path}.")
            }
        }
    });
    outln!("{}", join(lines, "\n"))?;
    Ok(!wanted
        .directories
        .keys()
        .any(|replica| found.future.contains_key(replica)))
}

/// Sends the moving replicas back to their current directories.
pub async fn cancel(admin: &Admin, wanted: &Assignment, timeout: Duration) -> Result<(), Failure> {
    let Locations { mut current, future } = locate_moving(admin, wanted).await?;
    current.retain(|replica, _| future.contains_key(replica) && wanted.directories.contains_key(replica));
    if current.is_empty() {
        Ok(outln!("None of the specified partition moves are active.")?)
    } else {
        start(admin, &current, timeout).await
    }
}

async fn locate_moving(admin: &Admin, wanted: &Assignment) -> Result<Locations, AdminError> {
    if wanted.directories.is_empty() {
        Ok(Locations::default())
    } else {
        locate(admin, &wanted.replicas).await
    }
}
