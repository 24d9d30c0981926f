//! The handle of one bucket: it checks keys, limits concurrency, repeats requests that fail at once, and counts them.

use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::memory::Memory;
use crate::store::{Extent, Object, Store, total_bytes};
use crate::url::is_key;
use crate::{Cause, Error, Operation, Url, runtime};

/// The length of a full page of [`Bucket::list_page`].
pub const PAGE_OBJECTS: usize = 1000;
/// The most objects that [`Bucket::list`] returns.
const LISTED_OBJECTS_MAX: usize = 1_000_000;
/// The pause after a refusal doubles up to the maximum. Jitter shortens it by up to a half.
const PAUSE_FIRST: Duration = Duration::from_millis(25);
const PAUSE_MAX: Duration = Duration::from_secs(3);
/// Enough for a store that refuses a fifth of all requests, and short enough to report an outage within seconds.
const ATTEMPTS: u32 = 8;
/// While requests of the same kind succeed, the store only throttles, and a request keeps trying.
const ATTEMPTS_WHILE_THROTTLED: u32 = 20;
/// The deletions that one call runs at once.
const DELETIONS_AT_ONCE: usize = 16;

/// A request, which starts when it is first polled and is cancelled when it is dropped. Any runtime may await it.
pub type Pending<T> = BoxFuture<'static, Result<T, Error>>;

/// The totals of one operation. Each attempt counts as a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub requests: u64,
    /// The requests that met an outage. A missing object is an answer, and does not count.
    pub errors: u64,
    pub bytes: u64,
}

/// A prefix in an object store. Keys are relative to the [`Url`]; their parts consist of letters, digits and `._=+~-`,
/// and do not begin with a dot. Clones share their connections and counts.
#[derive(Clone)]
pub struct Bucket(Arc<Inner>);

/// Where the requests of a bucket run.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Threads {
    Own,
    Callers,
}

struct Inner {
    url: Url,
    store: Box<dyn Store>,
    threads: Threads,
    lanes: [Lane; 4],
}

/// Each operation has its own limit, so that reads never delay uploads.
struct Lane {
    turns: Semaphore,
    tally: Mutex<Tally>,
}

#[derive(Default)]
struct Tally {
    counts: Counts,
    answers: u64,
    failure: Option<Error>,
}

impl Bucket {
    pub(crate) fn new(url: Url, store: Box<dyn Store>, threads: Threads) -> Bucket {
        let lanes = Operation::ALL.map(|operation| Lane {
            turns: Semaphore::new(match operation {
                Operation::Get => 256,
                Operation::Put => 64,
                Operation::List | Operation::Delete => 32,
            }),
            tally: Mutex::default(),
        });
        Bucket(Arc::new(Inner {
            url,
            store,
            threads,
            lanes,
        }))
    }

    /// An empty bucket for tests, which starts no thread.
    pub fn in_memory() -> Bucket {
        Bucket::new(Url::in_memory(), Box::new(Memory::default()), Threads::Callers)
    }

    pub fn url(&self) -> &Url {
        &self.0.url
    }

    /// Durably stores the concatenated parts. Readers see the whole object or none of it.
    pub fn put(&self, key: &str, parts: Vec<Bytes>) -> Pending<()> {
        self.start(Operation::Put, key, move |inner, key| {
            Box::pin(async move {
                inner
                    .request(Operation::Put, key, &|| inner.store.put(key, &parts))
                    .await?;
                inner.lane(Operation::Put).tally.lock().counts.bytes += total_bytes(&parts);
                Ok(())
            })
        })
    }

    /// Reads a whole object, unless it is larger than `bytes_max`.
    pub fn get(&self, key: &str, bytes_max: u64) -> Pending<Bytes> {
        only_piece(self.read(key, Extent::Whole { bytes_max }))
    }

    /// Reads exactly this range of an object. An empty range needs no request.
    pub fn get_range(&self, key: &str, range: Range<u64>) -> Pending<Bytes> {
        if range.is_empty() {
            Box::pin(async { Ok(Bytes::new()) })
        } else {
            only_piece(self.get_pieces(key, vec![range]))
        }
    }

    /// Reads consecutive ranges with one request, each into a buffer of its own. No range may be empty.
    pub fn get_pieces(&self, key: &str, pieces: Vec<Range<u64>>) -> Pending<Vec<Bytes>> {
        self.read(key, Extent::Pieces(pieces))
    }

    /// All objects anywhere below a folder, sorted by key. The folder `""` is the whole bucket.
    pub fn list(&self, folder: &str) -> Pending<Vec<Object>> {
        self.start(Operation::List, folder.trim_end_matches('/'), |inner, folder| {
            Box::pin(async move {
                // Page by page, so that a refusal repeats only one page.
                let mut objects: Vec<Object> = Vec::new();
                let mut has_more = true;
                while has_more {
                    let page = inner.list(folder, objects.last().map(|last| last.key.as_str())).await?;
                    has_more = page.len() == PAGE_OBJECTS;
                    objects.extend(page);
                    if objects.len() > LISTED_OBJECTS_MAX {
                        let limit = LISTED_OBJECTS_MAX as u64;
                        return Err(inner.error(Operation::List, folder, Cause::TooLarge { limit }));
                    }
                }
                objects.sort_unstable();
                Ok(objects)
            })
        })
    }

    /// The objects below a folder that follow the key `after`, in the store's order. A page with fewer than
    /// [`PAGE_OBJECTS`] is the last.
    pub fn list_page(&self, folder: &str, after: Option<&str>) -> Pending<Vec<Object>> {
        let after = after.map(str::to_owned);
        self.start(Operation::List, folder.trim_end_matches('/'), move |inner, folder| {
            Box::pin(async move { inner.list(folder, after.as_deref()).await })
        })
    }

    /// The sorted names of a folder's direct subfolders. Some stores keep listing a folder after it has been emptied.
    pub fn list_folders(&self, folder: &str) -> Pending<Vec<String>> {
        self.start(Operation::List, folder.trim_end_matches('/'), |inner, folder| {
            Box::pin(async move {
                let prefix = with_slash(folder);
                let attempt = || inner.store.folders(&prefix);
                let mut names = inner.request(Operation::List, folder, &attempt).await?;
                names.sort_unstable();
                Ok(names)
            })
        })
    }

    /// Deletes objects in any order, and stops at the first failure. A missing object counts as deleted.
    pub fn delete(&self, keys: Vec<String>) -> Pending<()> {
        let bucket = self.clone();
        Box::pin(async move {
            let mut running = FuturesUnordered::new();
            for key in keys {
                if running.len() == DELETIONS_AT_ONCE {
                    running.next().await.transpose()?;
                }
                running.push(bucket.delete_one(&key));
            }
            while running.next().await.transpose()?.is_some() {}
            Ok(())
        })
    }

    pub fn counts(&self, operation: Operation) -> Counts {
        self.0.lane(operation).tally.lock().counts
    }

    /// The error of an operation whose latest request has met an outage.
    pub fn failure(&self) -> Option<Error> {
        self.0.lanes.iter().find_map(|lane| lane.tally.lock().failure.clone())
    }

    fn read(&self, key: &str, extent: Extent) -> Pending<Vec<Bytes>> {
        self.start(Operation::Get, key, move |inner, key| {
            Box::pin(async move {
                let attempt = || inner.store.get(key, &extent);
                let pieces = inner.request(Operation::Get, key, &attempt).await?;
                inner.lane(Operation::Get).tally.lock().counts.bytes += total_bytes(&pieces);
                Ok(pieces)
            })
        })
    }

    fn delete_one(&self, key: &str) -> Pending<()> {
        self.start(Operation::Delete, key, |inner, key| {
            Box::pin(async move {
                let attempt = || inner.store.delete(key);
                match inner.request(Operation::Delete, key, &attempt).await {
                    Err(error) if error.is_not_found() => Ok(()),
                    outcome => outcome,
                }
            })
        })
    }

    fn start<T, W>(&self, operation: Operation, key: &str, work: W) -> Pending<T>
    where
        T: Send + 'static,
        W: for<'a> FnOnce(&'a Inner, &'a str) -> BoxFuture<'a, Result<T, Error>> + Send + 'static,
    {
        let (inner, key) = (self.0.clone(), key.to_owned());
        Box::pin(async move {
            let is_root = operation == Operation::List && key.is_empty();
            if !is_root && !is_key(&key) {
                let printable: String = key.escape_default().take(200).collect();
                return Err(inner.error(operation, &printable, Cause::BadKey));
            }
            if inner.threads == Threads::Callers {
                return work(&inner, &key).await;
            }
            let (moved, moved_key) = (inner.clone(), key.clone());
            let outcome = runtime::run(async move { work(&moved, &moved_key).await }).await;
            outcome.map_err(|error| inner.error(operation, &key, Cause::Unavailable(error.to_string())))?
        })
    }
}

impl fmt::Debug for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Bucket").field(&self.0.url.as_str()).finish()
    }
}

type Attempt<'a, T> = dyn Fn() -> BoxFuture<'a, Result<T, Cause>> + Sync + 'a;

impl Inner {
    fn lane(&self, operation: Operation) -> &Lane {
        &self.lanes[operation as usize]
    }

    async fn list(&self, folder: &str, after: Option<&str>) -> Result<Vec<Object>, Error> {
        let prefix = with_slash(folder);
        let attempt = || self.store.list(&prefix, after, PAGE_OBJECTS);
        self.request(Operation::List, folder, &attempt).await
    }

    /// A timeout is not repeated: the caller knows better whether the result is still wanted.
    async fn request<T>(&self, operation: Operation, key: &str, attempt: &Attempt<'_, T>) -> Result<T, Error> {
        let lane = self.lane(operation);
        let mut pause = PAUSE_FIRST;
        let mut attempts = 0;
        let mut answers = 0;
        loop {
            let turn = lane.turns.acquire().await;
            attempts += 1;
            lane.tally.lock().counts.requests += 1;
            let outcome = attempt().await.map_err(|cause| self.error(operation, key, cause));
            drop(turn);
            let outage = outcome.as_ref().err().filter(|error| error.cause.is_outage()).cloned();
            let is_transient = matches!(&outage, Some(error) if matches!(error.cause, Cause::Unavailable(_)));
            {
                let mut tally = lane.tally.lock();
                tally.counts.errors += u64::from(outage.is_some());
                tally.answers += u64::from(outage.is_none());
                let is_throttled = std::mem::replace(&mut answers, tally.answers) < tally.answers;
                let limit = if is_throttled {
                    ATTEMPTS_WHILE_THROTTLED
                } else {
                    ATTEMPTS
                };
                if !is_transient || attempts >= limit {
                    tally.failure = outage;
                    return outcome;
                }
            }
            drop(outcome);
            let percent = 50 + (RandomState::new().hash_one(key) % 51) as u32;
            tokio::time::sleep(pause * percent / 100).await;
            pause = PAUSE_MAX.min(pause * 2);
        }
    }

    fn error(&self, operation: Operation, key: &str, cause: Cause) -> Error {
        Error {
            operation,
            location: format!("{}/{key}", self.url),
            cause,
        }
    }
}

fn only_piece(reading: Pending<Vec<Bytes>>) -> Pending<Bytes> {
    Box::pin(async move { Ok(reading.await?.pop().unwrap_or_default()) })
}

fn with_slash(folder: &str) -> String {
    if folder.is_empty() {
        String::new()
    } else {
        format!("{folder}/")
    }
}
