//! A fixed amount of memory, the items in it, and the queue of items that wait for room.
//!
//! Room is reserved before a download starts. An item is then protected until it has been read, or until no reader has
//! asked for it for a few seconds. Without that, more readers than the pool can serve would evict each other's blocks
//! unread, and none would advance.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use klamm_types::{Moment, Offset};

use super::Failure;
use super::item::{Content, ENTRY_BYTES, Item, Key, Level, Scope};

const PROTECTION: Duration = Duration::from_secs(5);
/// A reader that never finishes a block cannot protect it for longer than this.
const PROTECTION_MAX: Duration = Duration::from_secs(60);
/// An unread item ranks above the items that are read within this time.
const UNREAD_BONUS: Duration = Duration::from_secs(60);
/// A footer is small and needed for each of its blocks, so manifests and pages are evicted first.
const FOOTER_BONUS: Duration = Duration::from_secs(30);
/// A queued item is dropped unless a reader repeats its request within this time. The time is shorter than
/// [`PROTECTION`], so the requests of a reader that pauses cannot evict the blocks that it has not read yet.
const REQUEST_LIFE: Duration = Duration::from_secs(2);
/// A request beyond this limit is ignored until the reader repeats it.
const QUEUE_MAX: usize = 16_384;

#[derive(Debug)]
pub(super) struct Pool {
    bytes_max: usize,
    /// Includes the reservations.
    bytes: usize,
    entries: BTreeMap<Key, Entry>,
    queue: VecDeque<Key>,
    /// The entries whose downloads have ended, in the order of eviction.
    ranks: BTreeSet<(Moment, Key)>,
}

#[derive(Debug)]
pub(super) struct Entry {
    pub state: State,
    /// [`Item::manifest`].
    pub manifest: Arc<str>,
    /// [`Item::batch_bytes`].
    pub batch_bytes: u64,
    memory: usize,
    /// When the item was last requested while queued, or when its download ended.
    pub since: Moment,
    rank: Option<Moment>,
}

#[derive(Debug)]
pub(super) enum State {
    Queued(Item),
    Loading,
    Ready(Content),
    Failed(Failure),
}

impl Pool {
    pub fn new(bytes_max: usize) -> Pool {
        Pool {
            bytes_max,
            bytes: 0,
            entries: BTreeMap::new(),
            queue: VecDeque::new(),
            ranks: BTreeSet::new(),
        }
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    pub fn queued(&self) -> usize {
        self.queue.len()
    }

    /// The entry of this level that covers `offset`. Only manifests overlap, and a later one never begins earlier.
    pub fn find(&self, scope: Scope, level: Level, offset: Offset) -> Option<(Key, &Entry)> {
        let mut later = self.ending_in(scope, level, offset..Offset(i64::MAX));
        later.next().filter(|(key, _)| key.base <= offset)
    }

    /// The entries whose last offsets lie in the range.
    fn ending_in(&self, scope: Scope, level: Level, offsets: Range<Offset>) -> impl Iterator<Item = (Key, &Entry)> {
        let after = |end| Key {
            scope,
            level,
            end,
            base: Offset(i64::MAX),
        };
        let keys = after(offsets.start)..after(offsets.end.max(offsets.start));
        self.entries.range(keys).map(|(&key, entry)| (key, entry))
    }

    /// Returns false if the queue is full, or if the item has an entry.
    pub fn request(&mut self, now: Moment, item: Item) -> bool {
        let has_room = self.queue.len() < QUEUE_MAX && !self.entries.contains_key(&item.key);
        if has_room {
            self.queue.push_back(item.key);
            self.entries
                .insert(item.key, Entry::new(now, &item, State::Queued(item.clone())));
        }
        has_room
    }

    /// Notes that a reader still needs the item.
    pub fn keep(&mut self, now: Moment, key: Key) {
        let Some(entry) = self.entries.get_mut(&key) else {
            return;
        };
        match entry.state {
            State::Queued(_) => entry.since = now,
            State::Ready(_) if now.since(entry.since) < PROTECTION_MAX => self.set_rank(key, now + UNREAD_BONUS),
            State::Ready(_) => self.set_rank(key, now),
            State::Loading | State::Failed(_) => {}
        }
    }

    /// Notes that an item has been read, which ends its protection.
    pub fn release(&mut self, now: Moment, key: Key) {
        let rank = match key.level {
            Level::Footer => now + FOOTER_BONUS,
            Level::Block | Level::Page | Level::Manifest => now,
        };
        if self.entries.get(&key).is_some_and(|entry| entry.rank.is_some()) {
            self.set_rank(key, rank);
        }
    }

    /// Releases the blocks whose last offsets lie in the range.
    pub fn release_blocks(&mut self, now: Moment, scope: Scope, offsets: Range<Offset>) {
        let read = self.ending_in(scope, Level::Block, offsets).map(|(key, _)| key);
        for key in read.collect::<Vec<_>>() {
            self.release(now, key);
        }
    }

    /// Reserves room for the oldest request, if it can be made. No request overtakes another, so large items get their
    /// turn.
    pub fn admit(&mut self, now: Moment) -> Option<Item> {
        loop {
            let key = *self.queue.front()?;
            let item = match self.entries.get(&key) {
                Some(Entry {
                    state: State::Queued(item),
                    since,
                    ..
                }) if now.since(*since) < REQUEST_LIFE => item.clone(),
                _ => {
                    self.queue.pop_front();
                    self.entries.remove(&key);
                    continue;
                }
            };
            if !self.make_room(item.reservation(), now + (UNREAD_BONUS - PROTECTION)) {
                return None;
            }
            self.queue.pop_front();
            self.reserve(now, &item);
            return Some(item);
        }
    }

    /// Reserves room for items that no reader waits for. Evicts only read or abandoned items.
    pub fn admit_spare(&mut self, now: Moment, items: &[Item]) -> bool {
        let bytes = items.iter().map(Item::reservation).sum();
        let are_new = items.iter().all(|item| !self.entries.contains_key(&item.key));
        let has_room = are_new && self.queue.is_empty() && bytes <= self.bytes_max && self.make_room(bytes, now);
        if has_room {
            items.iter().for_each(|item| self.reserve(now, item));
        }
        has_room
    }

    /// Ends the download of an admitted item.
    pub fn store(&mut self, now: Moment, key: Key, result: Result<Content, Failure>) {
        let Some(entry) = self.entries.get_mut(&key) else {
            return;
        };
        let (memory, rank, state) = match result {
            Ok(content) => (content.memory(), now + UNREAD_BONUS, State::Ready(content)),
            // A failure is protected too, or a full pool would hide it from the reader.
            Err(failure) => (ENTRY_BYTES, now + UNREAD_BONUS, State::Failed(failure)),
        };
        self.bytes = self.bytes - entry.memory + memory;
        (entry.memory, entry.since, entry.state) = (memory, now, state);
        self.set_rank(key, rank);
    }

    /// Removes the entries of a level to which another manifest has led, unless they are queued or loading.
    pub fn remove_outdated(&mut self, scope: Scope, level: Level, manifest: &str) {
        let all = self.ending_in(scope, level, Offset(i64::MIN)..Offset(i64::MAX));
        let outdated = all.filter(|(_, entry)| *entry.manifest != *manifest);
        for key in outdated.map(|(key, _)| key).collect::<Vec<_>>() {
            self.remove(key);
        }
    }

    /// Removes an entry, unless it is queued or loading.
    pub fn remove(&mut self, key: Key) {
        if let Some(&Entry {
            rank: Some(rank),
            memory,
            ..
        }) = self.entries.get(&key)
        {
            self.ranks.remove(&(rank, key));
            self.entries.remove(&key);
            self.bytes -= memory;
        }
    }

    fn reserve(&mut self, now: Moment, item: &Item) {
        let mut entry = Entry::new(now, item, State::Loading);
        entry.memory = item.reservation();
        self.bytes += entry.memory;
        self.entries.insert(item.key, entry);
    }

    /// Evicts entries up to this rank, but only if that makes enough room. An empty pool has room for any item.
    fn make_room(&mut self, bytes: usize, rank_max: Moment) -> bool {
        let allowed = self.bytes_max.saturating_sub(bytes);
        let (mut left, mut victims) = (self.bytes, Vec::new());
        for &(rank, key) in &self.ranks {
            if left <= allowed || rank > rank_max {
                break;
            }
            left -= self.entries[&key].memory;
            victims.push(key);
        }
        if left <= allowed {
            victims.into_iter().for_each(|key| self.remove(key));
        }
        left <= allowed
    }

    fn set_rank(&mut self, key: Key, rank: Moment) {
        if let Some(entry) = self.entries.get_mut(&key) {
            if let Some(old) = entry.rank.replace(rank) {
                self.ranks.remove(&(old, key));
            }
            self.ranks.insert((rank, key));
        }
    }
}

impl Entry {
    fn new(now: Moment, item: &Item, state: State) -> Entry {
        Entry {
            state,
            manifest: Arc::clone(&item.manifest),
            batch_bytes: item.batch_bytes(),
            memory: 0,
            since: now,
            rank: None,
        }
    }
}
