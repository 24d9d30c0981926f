//! The records that ManageScrub has given up.

use klamm_wire::ManageScrubRequest;

use super::{Change, Changes, Exchange, topic};
use crate::api::scrub::GIVE_UP;

pub(super) fn manage_scrub(exchange: &Exchange) -> Changes {
    let asked: ManageScrubRequest<'_> = exchange.asked()?;
    let (GIVE_UP, Some(name)) = (asked.action, asked.topic) else {
        return Ok(Vec::new());
    };
    let answered = exchange.answered::<ManageScrubRequest<'_>>()?;
    let has_changed = answered.damage.iter().any(|damage| damage.obstacle.is_none());
    Ok(Vec::from_iter(
        has_changed.then(|| Change::new("give up damaged records", topic(name))),
    ))
}
