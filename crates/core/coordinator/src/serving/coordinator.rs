//! What [`super::Serving`] needs from a kind of shard.

use std::time::Duration;

use bytes::Bytes;
use klamm_types::Moment;

use crate::batch::BatchKind;
use crate::call::CallId;
use crate::memory::Memory;
use crate::record::Unreadable;
use crate::shard::At;

/// One partition of an internal topic, as the state of the coordinator that leads it.
///
/// ```text
///  replay* ── start ──► (decide ─ apply)* …
/// ```
pub trait Coordinator {
    type Call;
    /// Whatever can happen to the shard; calls and ticks among it.
    type Event;
    type Change;
    type Reply: std::fmt::Debug;
    /// What the shell has to do once the decision is committed.
    type Effect;

    /// The event that [`Coordinator::next_deadline`] asks for.
    const TICK: Self::Event;

    fn called(id: CallId, call: Self::Call) -> Self::Event;

    /// Decides what the event leads to. MUST NOT depend on anything but the arguments.
    fn decide(&self, at: At, event: Self::Event) -> Decided<Self>;

    /// Applies the changes of a decision.
    fn apply(&mut self, at: At, changes: &[Self::Change]);

    /// The record that this change adds to the log; `None` if it is not logged.
    ///
    /// # Errors
    /// The record cannot be encoded, for example because a name is too long.
    fn written(change: &Self::Change) -> Result<Option<Written>, klamm_wire::EncodeError>;

    /// Applies one record of the log while loading, in log order. A control batch that ends a transaction is replayed
    /// once, without key and value.
    ///
    /// # Errors
    /// The record cannot be decoded. The caller counts it, and goes on if it may be skipped.
    fn replay(&mut self, at: At, kind: BatchKind, key: Option<&Bytes>, value: Option<&Bytes>)
    -> Result<(), Unreadable>;

    /// Whether the shard may serve without a record that cannot be decoded.
    fn may_skip(_: &Unreadable) -> bool {
        true
    }

    /// Ends loading.
    fn start(&mut self, at: At);

    /// When a tick is due; never later than the earliest deadline.
    fn next_deadline(&self) -> Option<Moment>;

    /// How long ago the earliest deadline that others had to meet passed.
    fn late_by(&self, now: Moment) -> Duration;

    /// Restarts the waits for others in full, because the coordinator was suspended.
    fn restart_waits(&mut self, at: At);

    /// Called after a tick was decided and applied.
    fn ticked(&mut self, at: At);

    /// The estimated memory of the shard's state. MUST take constant time.
    fn bytes(&self) -> usize;

    /// Tells the shard how full the node's budget is. MUST affect nothing but the decisions about calls.
    fn set_memory(&mut self, memory: Memory);

    /// Checks what must hold after every change.
    ///
    /// # Errors
    /// Says what is broken.
    fn validate(&self) -> Result<(), String>;
}

/// What a [`Coordinator`] decided about an event.
pub struct Decided<S: Coordinator + ?Sized> {
    /// In order.
    pub changes: Vec<S::Change>,
    /// To be sent when everything appended so far is committed.
    pub replies: Vec<(CallId, S::Reply)>,
    /// To be released at the same time.
    pub effects: Vec<S::Effect>,
    /// The call, or a part of it, was refused because the memory budget is full.
    pub lacks_memory: bool,
}

impl<S: Coordinator + ?Sized> Default for Decided<S> {
    fn default() -> Self {
        Decided {
            changes: Vec::new(),
            replies: Vec::new(),
            effects: Vec::new(),
            lacks_memory: false,
        }
    }
}

/// A record for the log, and the kind of batch that it needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Written {
    pub kind: BatchKind,
    /// `None` for a marker: the batch kind says everything.
    pub record: Option<(Bytes, Option<Bytes>)>,
}
