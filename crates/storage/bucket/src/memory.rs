//! A store in memory, for tests.

use std::collections::{BTreeMap, BTreeSet};

use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;

use crate::Cause;
use crate::store::{Extent, Object, Store};

#[derive(Default)]
pub(crate) struct Memory(Mutex<BTreeMap<String, Bytes>>);

#[async_trait]
impl Store for Memory {
    async fn put(&self, key: &str, parts: &[Bytes]) -> Result<(), Cause> {
        self.0.lock().insert(key.to_owned(), parts.concat().into());
        Ok(())
    }

    async fn get(&self, key: &str, extent: &Extent) -> Result<Vec<Bytes>, Cause> {
        let object = self.0.lock().get(key).cloned().ok_or(Cause::NotFound)?;
        let pieces = extent.within(object.len() as u64)?.into_iter();
        Ok(pieces
            .map(|piece| object.slice(piece.start as usize..piece.end as usize))
            .collect())
    }

    async fn list(&self, folder: &str, after: Option<&str>, count: usize) -> Result<Vec<Object>, Cause> {
        let objects = self.0.lock();
        let wanted = objects
            .iter()
            .filter(|(key, _)| key.starts_with(folder) && Some(key.as_str()) > after);
        let listed = wanted.take(count).map(|(key, bytes)| Object {
            key: key.clone(),
            size: bytes.len() as u64,
            modified_ms: 0,
        });
        Ok(listed.collect())
    }

    async fn folders(&self, folder: &str) -> Result<Vec<String>, Cause> {
        let name = |key: &String| Some(key.strip_prefix(folder)?.split_once('/')?.0.to_owned());
        let names: BTreeSet<String> = self.0.lock().keys().filter_map(name).collect();
        Ok(names.into_iter().collect())
    }

    async fn delete(&self, key: &str) -> Result<(), Cause> {
        self.0.lock().remove(key);
        Ok(())
    }
}
