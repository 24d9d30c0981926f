//! History entries as text: one line each, with time, event and cause.

use std::fmt::Write;

use klamm_types::counted;

use super::{Entry, Happened};

/// One line per entry, in the given order. Control characters, which may come from clients, are escaped.
pub fn render<'a>(entries: impl IntoIterator<Item = &'a Entry>) -> String {
    let mut text = String::new();
    for entry in entries {
        let line = format!("{}  {}", entry.at.utc(), sentence(&entry.happened));
        for character in line.chars() {
            if character.is_control() {
                let _ = write!(text, "{}", character.escape_default());
            } else {
                text.push(character);
            }
        }
        text.push('\n');
    }
    text
}

/// The event and its cause, without the time.
pub fn sentence(happened: &Happened) -> String {
    match happened {
        Happened::MemberJoined {
            member,
            client_id,
            client_host,
        } => format!("member {member} joined (client {client_id} at {client_host})"),
        Happened::MemberLeft { member, reason } => match reason.as_deref() {
            Some(reason) if !reason.is_empty() => format!("member {member} left: {reason}"),
            _ => format!("member {member} left"),
        },
        Happened::MemberRemoved { member, cause } => format!("member {member} was removed: {}", cause.sentence()),
        Happened::RebalanceStarted { cause } => format!("rebalance started: {cause}"),
        Happened::RebalanceEnded {
            generation,
            members,
            took_ms,
        } => {
            let members = counted(members, "member");
            format!("rebalance ended after {took_ms} ms: generation {generation} with {members}")
        }
        Happened::NotReady { cause } => format!("the group is not ready: {cause}"),
        Happened::TasksAssigned {
            active,
            standby,
            moved,
            warmup,
        } => {
            let (active, standby) = (counted(active, "active task"), counted(standby, "standby task"));
            let copies = match warmup {
                0 => format!(" and {standby}"),
                _ => format!(", {standby} and {}", counted(warmup, "warm-up task")),
            };
            format!("assigned {active} ({moved} to a new owner){copies}")
        }
        Happened::ShutdownRequested { member } => format!("member {member} requested a shutdown of the application"),
        Happened::Unowned {
            topic,
            partitions,
            since,
        } => format!(
            "no member has been assigned {topic} {partitions:?} since {}",
            since.utc()
        ),
    }
}
