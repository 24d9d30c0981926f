//! Gives the code that surveys a bucket its requests.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use klamm_bucket::{Bucket, Buckets, Cause, Pending, Url};
use klamm_tiering::Address;
use klamm_tiering::survey::{Answer, Extent, Listed, Objects, PAGE_KEYS, StoreError};
use klamm_types::Timestamp;

use super::TierError;

const _: () = assert!(PAGE_KEYS == klamm_bucket::PAGE_OBJECTS);

type OpenOrigin = dyn Fn(&Address) -> Result<Bucket, TierError> + Send + Sync;

/// A bucket, and the buckets from which its cluster has inherited objects.
#[derive(Clone)]
pub struct BucketObjects {
    bucket: Bucket,
    open_origin: Arc<OpenOrigin>,
}

/// Opens another cluster's bucket. `config_path` names a small file with its settings, or is empty.
///
/// # Errors
/// The URL or the settings are unusable.
pub fn open_origin(buckets: &Buckets, url: &str, config_path: &Path) -> Result<Bucket, TierError> {
    let unusable = |reason: String| TierError::Origin {
        url: url.to_owned(),
        reason,
    };
    let parsed = url.parse::<Url>().map_err(|error| unusable(error.to_string()))?;
    let properties = Some(config_path).filter(|path| !path.as_os_str().is_empty());
    buckets
        .open(&parsed, properties)
        .map_err(|error| unusable(error.to_string()))
}

impl BucketObjects {
    pub fn new(
        bucket: Bucket,
        open_origin: impl Fn(&Address) -> Result<Bucket, TierError> + Send + Sync + 'static,
    ) -> BucketObjects {
        BucketObjects {
            bucket,
            open_origin: Arc::new(open_origin),
        }
    }

    pub fn bucket(&self) -> &Bucket {
        &self.bucket
    }

    /// Looks in the bucket itself first: an operator may have moved or copied the origin's folder there.
    pub(super) async fn read<T>(
        &self,
        address: &Address,
        request: impl Fn(&Bucket) -> Pending<T>,
    ) -> Result<T, TierError> {
        match request(&self.bucket).await {
            Err(error) if address.bucket.is_some() && error.is_not_found() => {}
            outcome => return Ok(outcome?),
        }
        let origin = (self.open_origin)(address)?;
        request(&origin).await.map_err(of_origin)
    }

    pub(super) async fn range(&self, address: &Address, range: Range<u64>) -> Result<Bytes, TierError> {
        self.read(address, |bucket| bucket.get_range(&address.key, range.clone()))
            .await
    }
}

/// An origin that no longer exists has lost its objects, whereas a missing own bucket is an outage.
fn of_origin(mut error: klamm_bucket::Error) -> TierError {
    if error.cause == Cause::NoSuchBucket {
        error.cause = Cause::NotFound;
    }
    error.into()
}

impl From<TierError> for StoreError {
    fn from(error: TierError) -> StoreError {
        if error.is_lost() {
            StoreError::Lost(error.to_string())
        } else {
            StoreError::Failed(error.to_string())
        }
    }
}

impl Objects for BucketObjects {
    fn get(&self, address: Address, extent: Extent) -> Answer<'_, Bytes> {
        Box::pin(async move {
            Ok(match extent {
                Extent::Whole { bytes_max } => {
                    self.read(&address, |bucket| bucket.get(&address.key, bytes_max))
                        .await?
                }
                Extent::Range(range) => self.range(&address, range).await?,
            })
        })
    }

    fn list(&self, folder: Address, after: Option<String>) -> Answer<'_, Vec<Listed>> {
        Box::pin(async move {
            let list = |bucket: &Bucket| bucket.list_page(&folder.key, after.as_deref());
            let page = match folder.bucket {
                Some(_) => list(&(self.open_origin)(&folder)?).await.map_err(of_origin)?,
                None => list(&self.bucket).await.map_err(TierError::from)?,
            };
            let listed = page.into_iter().map(|object| Listed {
                key: object.key,
                size: object.size,
                modified: Timestamp(object.modified_ms),
            });
            Ok(listed.collect())
        })
    }

    fn folders(&self, folder: String) -> Answer<'_, Vec<String>> {
        Box::pin(async move { Ok(self.bucket.list_folders(&folder).await.map_err(TierError::from)?) })
    }
}
