//! The shared bucket, which refuses requests and damages objects.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use klamm_tiering::Address;
use klamm_tiering::survey::{Answer, Extent, Listed, Objects, PAGE_KEYS, StoreError};
use klamm_types::Timestamp;
use parking_lot::Mutex;

use crate::rng::Rng;

pub const URL: &str = "s3://sim";

pub struct Store {
    pub now: Timestamp,
    /// The steps per thousand that damage an object.
    pub damage_per_mille: u64,
    /// The objects as they were written.
    objects: BTreeMap<String, (Bytes, Timestamp)>,
    /// The damaged bytes that readers get; `None` for an object that has vanished.
    damaged: BTreeMap<String, Option<Bytes>>,
    /// The requests per thousand that fail despite the client's retries.
    refusals: u64,
    rng: Mutex<Rng>,
}

/// Reads the store, with or without its faults.
pub struct Reader<'a> {
    store: &'a Store,
    has_faults: bool,
}

/// The store answers at once, so a survey never waits.
pub fn finish<T>(survey: impl Future<Output = T>) -> T {
    let mut survey = pin!(survey);
    loop {
        if let Poll::Ready(outcome) = survey.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return outcome;
        }
    }
}

impl Store {
    pub fn new(rng: Rng) -> Store {
        Store {
            now: Timestamp(1_800_000_000_000),
            objects: BTreeMap::new(),
            damaged: BTreeMap::new(),
            refusals: 0,
            damage_per_mille: 60,
            rng: Mutex::new(rng),
        }
    }

    pub fn advance(&mut self, is_calm: bool) {
        self.now.0 += 1000;
        let rng = self.rng.get_mut();
        if is_calm || rng.per_mille(100) {
            self.refusals = if is_calm {
                0
            } else {
                [0, 0, 10, 200][rng.below(4) as usize]
            };
        }
        if !is_calm
            && rng.per_mille(self.damage_per_mille)
            && let Some((key, (bytes, _))) = self
                .objects
                .iter()
                .nth(rng.below(self.objects.len() as u64 + 1) as usize)
        {
            let mut bytes = bytes.to_vec();
            let position = rng.below(bytes.len() as u64) as usize;
            bytes[position] ^= 1 << rng.below(8);
            bytes.truncate(if rng.per_mille(200) { position } else { usize::MAX });
            self.damaged
                .insert(key.clone(), rng.per_mille(700).then(|| bytes.into()));
        }
    }

    pub fn reader(&self) -> Reader<'_> {
        Reader {
            store: self,
            has_faults: true,
        }
    }

    /// Shows only what the clusters have done.
    pub fn faultless(&self) -> Reader<'_> {
        Reader {
            store: self,
            has_faults: false,
        }
    }

    pub fn has(&self, key: &str) -> bool {
        self.objects.contains_key(key)
    }

    pub fn is_intact(&self, key: &str) -> bool {
        self.has(key) && !self.damaged.contains_key(key)
    }

    /// A PUT that fails may still take effect.
    pub fn put(&mut self, key: &str, bytes: Bytes) -> Result<(), StoreError> {
        let outcome = self.admit();
        if outcome.is_ok() || self.rng.get_mut().per_mille(300) {
            self.objects.insert(key.to_owned(), (bytes, self.now));
            self.damaged.remove(key);
        }
        outcome
    }

    /// Returns whether the object existed.
    pub fn delete(&mut self, key: &str) -> Result<bool, StoreError> {
        self.admit()?;
        self.damaged.remove(key);
        Ok(self.objects.remove(key).is_some())
    }

    fn admit(&self) -> Result<(), StoreError> {
        if self.rng.lock().per_mille(self.refusals) {
            Err(StoreError::Failed("503 SlowDown".to_owned()))
        } else {
            Ok(())
        }
    }
}

impl Reader<'_> {
    fn bytes(&self, key: &str) -> Option<&Bytes> {
        match self.store.damaged.get(key).filter(|_| self.has_faults) {
            Some(damaged) => damaged.as_ref(),
            None => self.store.objects.get(key).map(|(bytes, _)| bytes),
        }
    }

    fn below<'a>(&'a self, folder: &'a str) -> impl Iterator<Item = (&'a String, &'a Bytes, Timestamp)> {
        let inside = self
            .store
            .objects
            .range(folder.to_owned()..)
            .take_while(move |(key, _)| key.starts_with(folder));
        inside.filter_map(|(key, (_, modified))| Some((key, self.bytes(key)?, *modified)))
    }

    fn answer<T: Send + 'static>(&self, outcome: Result<T, StoreError>) -> Answer<'_, T> {
        let admitted = if self.has_faults { self.store.admit() } else { Ok(()) };
        Box::pin(std::future::ready(admitted.and(outcome)))
    }
}

impl Objects for Reader<'_> {
    fn get(&self, address: Address, extent: Extent) -> Answer<'_, Bytes> {
        let bytes = self.bytes(&address.key).and_then(|bytes| match extent {
            Extent::Whole { bytes_max } => (bytes.len() as u64 <= bytes_max).then(|| bytes.clone()),
            Extent::Range(range) => {
                (range.end <= bytes.len() as u64).then(|| bytes.slice(range.start as usize..range.end as usize))
            }
        });
        self.answer(bytes.ok_or_else(|| StoreError::Lost(format!("{} is missing", address.key))))
    }

    fn list(&self, folder: Address, after: Option<String>) -> Answer<'_, Vec<Listed>> {
        let later = self.below(&folder.key).filter(|(key, ..)| Some(*key) > after.as_ref());
        let listed = later.map(|(key, bytes, modified)| Listed {
            key: key.clone(),
            size: bytes.len() as u64,
            modified,
        });
        self.answer(Ok(listed.take(PAGE_KEYS).collect()))
    }

    fn folders(&self, folder: String) -> Answer<'_, Vec<String>> {
        let names = self
            .below(&folder)
            .filter_map(|(key, ..)| key[folder.len()..].trim_start_matches('/').split_once('/'));
        let names: BTreeSet<&str> = names.map(|(name, _)| name).collect();
        self.answer(Ok(names.into_iter().map(str::to_owned).collect()))
    }
}
