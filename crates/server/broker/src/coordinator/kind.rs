//! What differs between the coordinators of groups and those of transactions.

use std::future::Future;

use klamm_coordinator::serving::Unwritable;
use klamm_coordinator::{Coordinator, Serving};

use super::load::Source;

pub(super) type ReplyOf<K> = <<K as Kind>::Shard as Coordinator>::Reply;
pub(super) type EffectOf<K> = <<K as Kind>::Shard as Coordinator>::Effect;
pub(super) type ChangeOf<K> = <<K as Kind>::Shard as Coordinator>::Change;

/// The surroundings of one shard.
pub(super) trait Kind: Send + 'static {
    type Shard: Coordinator<Call: Send + 'static, Reply: Send + 'static, Effect: Send, Change: Send, Event: Send>
        + Send
        + 'static;
    /// What the shard learns besides calls and the time.
    type News: Send;

    /// The internal topic whose partitions are the shards.
    const TOPIC: &'static str;

    /// An empty shard, into which the partition is loaded.
    fn begin(&mut self, source: &Source) -> Self::Shard;

    /// Called before the shard waits for the next event.
    fn look(&mut self, source: &Source, shard: &Self::Shard);

    /// Waits for news; `None` if the node stops. Nothing is lost if the future is dropped.
    fn news(&mut self) -> impl Future<Output = Option<Self::News>> + Send;

    /// Passes news to the shard.
    fn take(&mut self, source: &Source, core: &mut Serving<Self::Shard>, news: Self::News) -> Result<(), Unwritable>;

    /// Called with the changes of each decision.
    fn observe(&mut self, changes: &[ChangeOf<Self>])
    where
        Self: Sized;

    /// Carries out what the shard has decided, once it is committed. Never waits.
    fn carry_out(&mut self, source: &Source, effects: Vec<EffectOf<Self>>)
    where
        Self: Sized;
}
