//! A node's own copy of the metadata on disk, in case every controller is lost: `klamm quorum recover` can build a
//! new quorum from it.
//!
//! A controller keeps one only if no other controller has a copy of its store. The copy is only for emergencies:
//! nothing reads it while the cluster works, and a node that cannot write it continues.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use klamm_broker::published_image::PublishedImage;
use klamm_controller::{SnapshotError, recover};
use klamm_metadata::Image;
use parking_lot::Mutex;

use crate::config::{NodeConfig, Role};

/// How often the copy is updated, if anything has changed. Controllers write their snapshots as often.
const INTERVAL: Duration = Duration::from_secs(60);
/// The interval starts with this value and doubles, so that a young cluster can be recovered too.
const FIRST_INTERVAL: Duration = Duration::from_millis(250);

/// The metadata to copy, and where the copy is kept.
#[derive(Clone)]
pub(crate) struct MetadataCopy {
    path: PathBuf,
    published: PublishedImage,
    /// One write at a time, because the file is replaced by way of a temporary one.
    writing: Arc<Mutex<()>>,
}

impl MetadataCopy {
    /// `folder`: where a controller on this node would keep its store. `None` if the node needs no copy.
    pub fn new(config: &NodeConfig, folder: &Path, published: PublishedImage) -> Option<MetadataCopy> {
        let file = if !config.has_role(Role::Controller) {
            recover::BROKER_COPY_FILE
        } else if config.controllers.len() == 1 {
            recover::SPARE_FILE
        } else {
            return None;
        };
        Some(MetadataCopy {
            path: folder.join(file),
            published,
            writing: Arc::default(),
        })
    }

    /// Updates the copy at intervals. Ends when the node stops following the metadata.
    pub async fn keep(self) {
        let mut index = self.published.watch();
        let mut interval = FIRST_INTERVAL;
        while index.changed().await.is_ok() {
            self.write().await;
            tokio::time::sleep(interval).await;
            interval = INTERVAL.min(interval * 2);
        }
    }

    /// Writes the metadata published now, unless the copy is as new.
    pub async fn write(&self) {
        let (copy, image) = (self.clone(), self.published.image());
        let work = move || {
            let _writing = copy.writing.lock();
            replace(&copy.path, &image)
        };
        let written = tokio::task::spawn_blocking(work).await;
        if let Err(error) = written.map_err(io::Error::other).and_then(|written| written) {
            tracing::warn!(%error, path = %self.path.display(), "the metadata could not be copied");
        }
    }
}

/// The copy never goes back: after a start, the first metadata may come from a controller that is behind.
fn replace(path: &Path, image: &Image) -> io::Result<()> {
    let age = |image: &Image| (image.applied_term(), image.applied_index());
    let old = match recover::read_snapshot(path) {
        Err(SnapshotError::Io { source, .. }) => return Err(source),
        // A damaged copy is replaced.
        read => read.ok().flatten(),
    };
    if age(image) <= old.as_ref().map_or((0, 0), age) {
        return Ok(());
    }
    // A controller has created its folder, which is missing only if the disk has vanished.
    if let Some(folder) = path.parent().filter(|_| !path.ends_with(recover::SPARE_FILE)) {
        std::fs::create_dir_all(folder)?;
    }
    recover::write_snapshot(path, image)
}

#[cfg(test)]
mod tests {
    use klamm_metadata_records::metadata::MetadataBatch;

    use super::*;

    fn image(index: u64) -> Image {
        let mut image = Image::new();
        for index in 1..=index {
            image.apply_batch(index, 1, &MetadataBatch::default()).unwrap();
        }
        image
    }

    #[test]
    fn the_copy_only_grows() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("quorum").join(recover::BROKER_COPY_FILE);
        let kept = || {
            recover::read_snapshot(&path)
                .unwrap()
                .map(|image| image.applied_index())
        };
        replace(&path, &Image::new()).unwrap();
        assert_eq!(kept(), None);
        for (given, then) in [(3, 3), (2, 3), (5, 5)] {
            replace(&path, &image(given)).unwrap();
            assert_eq!(kept(), Some(then));
        }
        std::fs::write(&path, b"torn").unwrap();
        replace(&path, &image(4)).unwrap();
        assert_eq!(kept(), Some(4));
    }
}
