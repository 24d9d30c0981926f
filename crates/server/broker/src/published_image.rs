//! The metadata image that clients and coordinators see. A node publishes an image after its partitions have applied
//! it.

use std::sync::Arc;

use arc_swap::ArcSwap;
use klamm_metadata::Image;
use tokio::sync::watch;

/// The newest published image, and its index.
#[derive(Clone)]
pub struct PublishedImage {
    image: Arc<ArcSwap<Image>>,
    index: watch::Receiver<u64>,
}

impl PublishedImage {
    /// Also returns the slot for later images. The publisher MUST store an image there before it sends the image's
    /// index.
    pub fn new(image: Arc<Image>, index: watch::Receiver<u64>) -> (PublishedImage, Arc<ArcSwap<Image>>) {
        let image = Arc::new(ArcSwap::new(image));
        let published = PublishedImage {
            image: image.clone(),
            index,
        };
        (published, image)
    }

    pub fn image(&self) -> Arc<Image> {
        self.image.load_full()
    }

    pub fn watch(&self) -> watch::Receiver<u64> {
        self.index.clone()
    }

    /// Waits until the published image contains an entry.
    pub async fn wait_for(&self, index: u64) {
        let mut published = self.index.clone();
        // An error means that the node is stopping. The caller's timeout ends the wait.
        if published.wait_for(|&published| published >= index).await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}
