//! Opens a node's own bucket, and the buckets that it attaches or restores from.
//!
//! A request names only a URL and a file on the broker. Endpoints and secrets come from the node's settings or from that
//! file, so a request can never send the node's credentials to another server.

use std::collections::VecDeque;
use std::fmt;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;

use klamm_text::Encodings;
use parking_lot::Mutex;

use crate::bucket::Threads;
use crate::folder::{Folder, IfMissing};
use crate::s3::{Network, S3};
use crate::store::{Store, Timeout};
use crate::url::Place;
use crate::{Bucket, OpenError, Settings, Url};

/// The other buckets whose connections are kept for reuse.
const REMEMBERED_MAX: usize = 64;
/// The limit for a file with settings, credentials or CAs.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The buckets of one node. The default has no bucket of its own.
#[derive(Clone, Default)]
pub struct Buckets(Arc<Inner>);

#[derive(Default)]
struct Inner {
    own: Option<Bucket>,
    settings: Settings,
    others: Mutex<VecDeque<(Settings, Bucket)>>,
}

impl Buckets {
    /// Opens the node's own bucket, if it has a URL. The store is not contacted, so a node starts during an outage.
    ///
    /// # Errors
    /// The settings conflict, or name credentials or CAs that are missing.
    pub fn new(own: Option<&Url>, settings: Settings) -> Result<Buckets, OpenError> {
        let own = own.map(|url| open(url, &settings, IfMissing::Create)).transpose()?;
        Ok(Buckets(Arc::new(Inner {
            own,
            settings,
            others: Mutex::default(),
        })))
    }

    /// The buckets of a node that has this one as its own.
    pub fn of(own: Bucket) -> Buckets {
        Buckets(Arc::new(Inner {
            own: Some(own),
            ..Inner::default()
        }))
    }

    /// The bucket to which this node writes.
    pub fn own(&self) -> Option<&Bucket> {
        self.0.own.as_ref()
    }

    /// Opens a bucket with the settings in a properties file, or else with the node's. The file is read at each call.
    ///
    /// # Errors
    /// The file is unreadable, or the settings are unusable.
    pub fn open(&self, url: &Url, properties: Option<&Path>) -> Result<Bucket, OpenError> {
        let settings = match properties {
            Some(path) => Settings::from_properties(&read_text(path)?, path)?,
            None => self.0.settings.clone(),
        };
        if let Some(own) = self.own().filter(|own| own.url() == url && settings == self.0.settings) {
            return Ok(own.clone());
        }
        let is_same = |(known, bucket): &&(Settings, Bucket)| bucket.url() == url && *known == settings;
        if let Some((_, bucket)) = self.0.others.lock().iter().find(is_same) {
            return Ok(bucket.clone());
        }
        let bucket = open(url, &settings, IfMissing::Fail)?;
        let mut others = self.0.others.lock();
        others.push_front((settings, bucket.clone()));
        others.truncate(REMEMBERED_MAX);
        Ok(bucket)
    }
}

impl fmt::Debug for Buckets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Buckets").field(&self.0.own).finish()
    }
}

fn open(url: &Url, settings: &Settings, if_missing: IfMissing) -> Result<Bucket, OpenError> {
    settings.check()?;
    let store: Box<dyn Store> = match url.place() {
        Place::Folder(path) => Box::new(Folder::new(path, if_missing, Timeout(settings.request_timeout))),
        Place::S3 { bucket, prefix } => {
            let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
            let network = Network::new(settings, &variable)?;
            Box::new(S3::new(bucket, prefix, settings, Arc::new(network), &variable)?)
        }
    };
    Ok(Bucket::new(url.clone(), store, Threads::Own))
}

/// Reads a small regular file. A pipe or a device could block the caller, or never end.
pub(crate) fn read_text(path: &Path) -> Result<String, OpenError> {
    let read = || {
        if !path.metadata()?.is_file() {
            return Err(io::Error::other("it is not a regular file"));
        }
        let mut bytes = Vec::new();
        if File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > FILE_BYTES_MAX {
            return Err(io::Error::other("it is larger than 1 MiB"));
        }
        Ok(klamm_text::decode(&bytes, Encodings::Utf8)?)
    };
    read().map_err(|error: io::Error| OpenError::Unreadable {
        path: path.to_owned(),
        reason: error.to_string(),
    })
}
