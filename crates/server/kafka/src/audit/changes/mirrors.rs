//! The changes that ManageMirror has made, and its successful dry runs and config checks.

use klamm_wire::{ManageBackupsRequest, ManageMirrorRequest};

use super::{Change, Changes, Exchange, cluster, short};
use crate::api::mirrors::{Action, RESTORE};

pub(super) fn manage_mirror(exchange: &Exchange) -> Changes {
    let asked: ManageMirrorRequest<'_> = exchange.asked()?;
    let action = match Action::from_wire(asked.action) {
        Some(Action::CheckConfig) => "check mirror config",
        Some(Action::DryRun) => "preview mirror",
        Some(Action::Create) if !asked.restored_topic.is_empty() => "restore topic from backup",
        Some(Action::Relocate) => "relocate bucket",
        Some(Action::Create) if asked.source_kind == RESTORE => "restore cluster",
        Some(Action::CheckTakeover) => "check bucket takeover",
        Some(Action::TakeOver) => "take over bucket",
        Some(Action::Create) => "create mirror",
        Some(Action::Alter) => "change mirror",
        Some(Action::Pause) => "pause mirror",
        Some(Action::Resume) => "resume mirror",
        Some(Action::Promote) => "promote mirror",
        Some(Action::Failover) => "fail over mirror",
        Some(Action::Recopy) => "recopy mirrored topic",
        Some(Action::Delete) => "delete mirror",
        Some(Action::List | Action::Describe | Action::Status | Action::BrokerStatus) | None => return Ok(Vec::new()),
    };
    let given = |label, text: &str| (!text.is_empty()).then(|| format!("{label} {}", short(text)));
    let details = [
        given("mirror", asked.name),
        // A URL with credentials is refused, and must not be logged.
        given("from", asked.bootstrap_servers).filter(|_| !asked.bootstrap_servers.contains(['@', '?'])),
        given("generation", asked.generation),
        (asked.as_of_ms >= 0).then(|| format!("as of {}", asked.as_of_ms)),
        (asked.point_number > 0).then(|| format!("point {}", asked.point_number)),
        asked.tiered.then(|| "tiered records".to_owned()),
        given("topic", asked.restored_topic),
        given("as", asked.new_name),
        asked.force.then(|| "forced".to_owned()),
        given("config", asked.config_path),
        given("topics", asked.topics.unwrap_or_default()),
        asked.excluded_topics.map(|pattern| match pattern {
            "" => "excluding nothing".to_owned(),
            pattern => format!("excluding {}", short(pattern)),
        }),
        asked.accept_omissions.then(|| "accepting omissions".to_owned()),
        given("accepting omissions of the kinds", &asked.accepted_kinds.join(",")),
        asked.copy_acls.then(|| "with ACLs".to_owned()),
        (asked.rate >= 0).then(|| format!("rate {}", asked.rate)),
    ];
    let answered = exchange.answered::<ManageMirrorRequest<'_>>()?;
    let change = Change::new(action, cluster()).with(details.into_iter().flatten());
    Ok(change.after(answered.error_code).into_iter().collect())
}

pub(super) fn manage_backups(exchange: &Exchange) -> Changes {
    let action = match exchange.asked::<ManageBackupsRequest>()?.action {
        crate::api::backups::RESET => "reset bucket",
        crate::api::backups::RECLAIM => "reclaim bucket",
        _ => return Ok(Vec::new()),
    };
    let answered = exchange.answered::<ManageBackupsRequest>()?;
    Ok(Change::new(action, cluster())
        .after(answered.error_code)
        .into_iter()
        .collect())
}
