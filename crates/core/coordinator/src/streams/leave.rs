//! Members leave for good or for a while, or are removed when a timer has run out.

use std::collections::BTreeSet;

use super::call::{Heartbeat, HeartbeatReply};
use super::group::{Group, Timer, Transient};
use super::heartbeat::sender;
use super::member::{Grants, Progress};
use super::record::Record;
use super::{Refusal, existing, put, targets, write};
use crate::consumer::member::{LEFT_FOR_A_WHILE, MemberState};
use crate::draft::Draft;
use crate::history::render::sentence;
use crate::history::{Happened, Removal};

/// The tombstones of this many members fit into one decision even with the longest ids. The next tick follows at once.
const REMOVALS_PER_TICK_MAX: usize = 100;

/// Handles a heartbeat with the epoch -1 or -2.
pub(super) fn leave(draft: &mut Draft<'_>, call: &Heartbeat) -> Result<HeartbeatReply, Refusal> {
    let member = sender(existing(draft)?, call)?;
    let (id, will_return) = (&call.member, call.member_epoch == LEFT_FOR_A_WHILE);
    draft.history(Happened::MemberLeft {
        member: id.clone(),
        reason: will_return.then(|| "temporarily, as a static member".to_owned()),
    });
    if will_return {
        // The member keeps its tasks until it returns or its session ends.
        let away = Progress {
            epoch: LEFT_FOR_A_WHILE,
            state: MemberState::Stable,
            pending: Grants::new(),
            ..member.progress.clone()
        };
        write(draft, Record::Progress(id.clone(), Some(away)));
        put(draft, Transient::Disarm(id.clone(), Timer::Revocation));
    } else {
        erase(draft, id);
        targets::refresh(draft, Some(format!("member {id} left")));
    }
    targets::store_shutdown(draft, call.requests_shutdown.then_some(id));
    Ok(HeartbeatReply {
        member_epoch: call.member_epoch,
        ..HeartbeatReply::default()
    })
}

/// One or more timers have run out.
pub(crate) fn tick(draft: &mut Draft<'_>, group: &Group) {
    let now = draft.at.moment;
    let due = group.timers.in_order().take_while(|(moment, _, _)| *moment <= now);
    let (mut removed, mut first_cause) = (BTreeSet::new(), None);
    for (_, id, timer) in due.take(REMOVALS_PER_TICK_MAX) {
        let cause = match timer {
            Timer::Session => Removal::SessionExpired,
            Timer::Revocation => Removal::RevocationTimedOut,
            Timer::InitialDelay => {
                put(draft, Transient::Disarm(String::new(), timer));
                continue;
            }
        };
        if removed.insert(id) {
            let member = id.to_owned();
            let removal = Happened::MemberRemoved { member, cause };
            first_cause.get_or_insert_with(|| sentence(&removal));
            draft.history(removal);
            erase(draft, id);
        }
    }
    if first_cause.is_some() {
        targets::refresh(draft, first_cause);
        targets::store_shutdown(draft, None);
    }
}

/// Deletes a member's records, in Kafka's order.
pub(super) fn erase(draft: &mut Draft<'_>, id: &str) {
    write(draft, Record::Progress(id.to_owned(), None));
    write(draft, Record::Target(id.to_owned(), None));
    write(draft, Record::Profile(id.to_owned(), None));
}
