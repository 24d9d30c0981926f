//! The changes to the quorum's members.

use klamm_wire::{AddRaftVoterRequest, RemoveRaftVoterRequest, UnregisterControllerRequest};

use super::{Change, Changes, Exchange, cluster};

pub(super) fn add_voter(exchange: &Exchange) -> Changes {
    let asked: AddRaftVoterRequest<'_> = exchange.asked()?;
    let answered = exchange.answered::<AddRaftVoterRequest<'_>>()?;
    Ok(of_node("add voter", asked.voter_id, answered.error_code))
}

pub(super) fn remove_voter(exchange: &Exchange) -> Changes {
    let asked: RemoveRaftVoterRequest<'_> = exchange.asked()?;
    let answered = exchange.answered::<RemoveRaftVoterRequest<'_>>()?;
    Ok(of_node("remove voter", asked.voter_id, answered.error_code))
}

pub(super) fn unregister_controller(exchange: &Exchange) -> Changes {
    let asked: UnregisterControllerRequest = exchange.asked()?;
    let answered = exchange.answered::<UnregisterControllerRequest>()?;
    Ok(of_node(
        "unregister controller",
        asked.controller_id,
        answered.error_code,
    ))
}

fn of_node(action: &'static str, node: i32, code: i16) -> Vec<Change> {
    let change = Change::new(action, cluster()).with([format!("node {node}")]);
    change.after(code).into_iter().collect()
}
