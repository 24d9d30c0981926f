//! Checks the free space on a disk at intervals, and logs when its level changes. The users of the level decide what
//! else happens.

use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use super::{Level, Room, Space};

/// How often the free space is checked.
pub const INTERVAL: Duration = Duration::from_millis(250);

/// Which roles use the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum User {
    /// A broker, with or without a controller beside it.
    Broker,
    /// A controller alone.
    Controller,
}

impl User {
    /// What a level means for the node, as text.
    fn consequence(self, level: Level) -> &'static str {
        match (self, level) {
            (User::Broker, Level::Ample) => "records are accepted",
            (User::Broker, Level::Low) => "records are accepted, but moves to this broker pause; free some space soon",
            (User::Broker, Level::Full) => "producers are refused until space is free; retention and deletes continue",
            (User::Broker, Level::ReadOnly) => {
                "nothing is appended until space is free; reads, retention and deletes continue"
            }
            (User::Controller, Level::Ample) => "metadata changes are accepted",
            (User::Controller, Level::Low) => "metadata changes are accepted; free some space soon",
            (User::Controller, Level::Full) => "metadata changes are accepted; free some space now",
            (User::Controller, Level::ReadOnly) => {
                "this controller will stop when the disk is completely full; free some space now"
            }
        }
    }
}

/// Checks the free space on one disk, and reports when its level changes.
#[derive(Debug)]
pub struct Watch {
    user: User,
    /// The level that was reported last. A write that finds no space changes the level without a report.
    told: Level,
}

impl Watch {
    pub fn new(user: User) -> Watch {
        Watch {
            user,
            told: Level::Ample,
        }
    }

    /// Checks the free space. Returns it if the level is not the one that was reported last.
    pub fn look(&mut self, space: &Space) -> Option<Room> {
        if let Err(error) = space.look() {
            tracing::debug!(%error, "checking the free disk space, or changing the reserve, failed");
        }
        let room = space.room();
        if room.level == self.told {
            return None;
        }
        let (from, to) = (self.told.name(), room.level.name());
        let (available_mib, capacity_mib) = (room.available >> 20, room.capacity >> 20);
        let consequence = self.user.consequence(room.level);
        let path = space.data_dir.display();
        if room.level > self.told {
            tracing::warn!(%path, from, to, available_mib, capacity_mib, "disk space: {consequence}");
        } else {
            tracing::info!(%path, from, to, available_mib, capacity_mib, "disk space: {consequence}");
        }
        self.told = room.level;
        Some(room)
    }
}

/// Watches the disk of a controller without a broker beside it, until nothing else refers to `space`.
pub fn keep(space: &Arc<Space>) -> io::Result<()> {
    let (space, mut watch) = (Arc::downgrade(space), Watch::new(User::Controller));
    let work = move || {
        while let Some(space) = Weak::upgrade(&space) {
            watch.look(&space);
            drop(space);
            std::thread::sleep(INTERVAL);
        }
    };
    let thread = std::thread::Builder::new().name("klamm-disk-watch".to_owned());
    thread.spawn(work).map(drop)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use klamm_log::{Disk, OpenMode, SimDisk};

    use super::*;
    use crate::space::SpaceConfig;

    #[test]
    fn a_level_is_told_once() {
        let disk = SimDisk::new();
        disk.set_capacity(Some(10_000));
        disk.create_dir(Path::new("/data")).unwrap();
        let disk = Arc::new(disk);
        let space = Space::open(disk.clone(), Path::new("/data"), SpaceConfig::SMALL).unwrap();
        let other = disk.open(Path::new("/data/other"), OpenMode::Create).unwrap();
        let mut watch = Watch::new(User::Controller);
        let mut told = |filled| {
            other.set_size(0).unwrap();
            other.allocate(filled).unwrap();
            watch.look(&space).map(|room| room.level)
        };
        assert_eq!(told(0), None);
        assert_eq!(told(8_000), Some(Level::Low));
        assert_eq!(told(8_001), None);
        assert_eq!(told(0), Some(Level::Ample));
    }
}
