//! Notices dead members long before their sessions expire.
//!
//! A member is *absent* from the moment its connection closes or it misses a heartbeat, until its next heartbeat. The
//! member may well be alive, so it keeps its membership and its assignment, and the assignor only lends its partitions
//! to others. Absence is not logged: a new coordinator notices the missed heartbeats again.

use std::time::Duration;

use klamm_types::Moment;

use super::{Group, Response, Transient, put};
use crate::consumer::resting_interval;
use crate::draft::Draft;
use crate::group::Group as AnyGroup;
use crate::settings::Settings;

/// Members that may have to take over a partition send this many heartbeats per resting interval.
const HASTE: u32 = 4;
/// Limits a large group to 400 heartbeats per second.
const INTERVAL_PER_MEMBER: Duration = Duration::from_micros(2500);

/// What the coordinator expects of a member after its latest heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Session {
    pub(super) ends: Moment,
    /// When the next heartbeat should arrive.
    due: Moment,
    /// When that heartbeat counts as missed.
    missed: Moment,
    connection: Option<u64>,
    pub(super) is_absent: bool,
}

impl Session {
    pub(super) fn new(now: Moment, interval: Duration, settings: &Settings) -> Session {
        Session {
            ends: now + settings.share_session_timeout,
            due: now + interval,
            missed: now + interval * 2,
            connection: None,
            is_absent: false,
        }
    }

    /// The session of a member whose heartbeat may be due at once, because the coordinator was not listening.
    pub(super) fn restarted(now: Moment, interval: Duration, settings: &Settings) -> Session {
        Session {
            due: now,
            ..Session::new(now, interval, settings)
        }
    }
}

/// The heartbeat interval of the group's members. Members learn of a loan only from a heartbeat's response.
pub(super) fn interval(group: &Group, settings: &Settings) -> Duration {
    let members = group.members.len();
    let resting = resting_interval(settings, members).min(settings.share_heartbeat_interval);
    let is_chosen_by_user = settings.consumer_resting_interval >= settings.share_heartbeat_interval;
    if is_chosen_by_user || members < 2 || group.partition_count() < 2 {
        return resting;
    }
    let fair = INTERVAL_PER_MEMBER.saturating_mul(u32::try_from(members).unwrap_or(u32::MAX));
    (settings.consumer_resting_interval / HASTE).max(fair).min(resting)
}

/// Marks the sender of a heartbeat as present, and the members that have missed a heartbeat as absent.
pub(super) fn update(draft: &mut Draft<'_>, sender: &str) {
    let Some((group, own)) = session(draft, sender) else {
        return;
    };
    // A stalled coordinator delays the sender as well, so the sender's delay does not count against the others.
    let now = draft.at.moment.min(own.due);
    for (member, session) in &group.sessions {
        let is_absent = member != sender && (session.is_absent || session.missed <= now);
        if is_absent != session.is_absent {
            let member = member.clone();
            put(draft, Transient::Presence { member, is_absent });
        }
    }
}

/// Starts a member's next session.
pub(super) fn renew(draft: &mut Draft<'_>, member: &str, connection: Option<u64>, interval: Duration) {
    let now = draft.at.moment;
    let renewed = Session::new(now, interval, draft.settings);
    // Without this allowance, a client that is always late would be absent before each of its heartbeats.
    let delay = session(draft, member).map_or(Duration::ZERO, |(_, former)| now.since(former.due));
    let session = Session {
        missed: renewed
            .missed
            .max(renewed.due + delay.min(draft.settings.share_heartbeat_interval) * 2),
        connection,
        ..renewed
    };
    let member = member.to_owned();
    put(draft, Transient::Session { member, session });
}

/// A connection that the member has already replaced does not matter.
pub(super) fn disconnected(draft: &mut Draft<'_>, member: &str, connection: u64) -> Response {
    if session(draft, member).is_some_and(|(_, session)| session.connection == Some(connection)) {
        let (member, is_absent) = (member.to_owned(), true);
        put(draft, Transient::Presence { member, is_absent });
    }
    Response::Disconnected
}

pub(super) fn list_absent(draft: &Draft<'_>) -> Response {
    let group = draft.before().and_then(AnyGroup::as_share);
    Response::Absent(group.into_iter().flat_map(Group::absent).map(str::to_owned).collect())
}

/// The group and the member's session before the event.
fn session<'a>(draft: &Draft<'a>, member: &str) -> Option<(&'a Group, &'a Session)> {
    let group = draft.before()?.as_share()?;
    Some((group, group.sessions.get(member)?))
}
