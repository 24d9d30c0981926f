//! Decisions: a request and the image give records and a reply. Only the [`Overlay`] is changed.
//!
//! An overlay is the image with the records decided so far, so each decision sees those before it. Records hold
//! results, so `apply` does not decide anything.
//!
//! Whether a broker's session is alive is decided by the core, which passes it as a [`Claim`].

mod access;
mod alter_partition;
mod backups;
mod broker_configs;
mod brokers;
mod cluster;
mod configs;
mod contenders;
mod deleted;
mod demotions;
mod directories;
mod elections;
mod handover;
mod leadership;
mod log_reports;
mod mirrors;
mod moves;
mod objections;
mod overlay;
mod placement;
mod plans;
mod quotas;
mod recover;
mod registration;
mod setup;
mod successors;
mod targets;
#[cfg(test)]
pub(crate) mod tests;
mod tiers;
mod topics;
mod writers;

use klamm_metadata_records::requests::controller_reply::Reply;
use klamm_metadata_records::requests::controller_request::Request;

pub use backups::{DAMAGE_LINES_MAX, note_backups};
pub(crate) use brokers::PROBE_VERDICTS;
pub use brokers::{Fence, fence, unfence};
pub use cluster::{Elected, Ended, announce, bootstrap, record_first_level};
pub(crate) use contenders::end_wait;
pub use deleted::{purge_expired, purge_surplus};
pub(crate) use demotions::{demote_slow, end_probation, end_probation_stage, note_behind, return_leaders};
pub use elections::{Balance, balance_leaders};
pub(crate) use overlay::CLIENT_BACKOFF_MS;
pub use overlay::Overlay;
pub(crate) use overlay::mix;
pub use recover::recover_quorum;
pub use registration::Claim;
pub use targets::{is_marker, raise_replication};
pub use writers::{explain_conflict, is_issued};

/// Decides one request. The records go to the overlay; the reply is valid once they are applied.
pub fn decide(overlay: &mut Overlay, request: &Request, claim: Claim) -> Reply {
    match request {
        Request::RegisterBroker(request) => {
            Reply::RegisterBroker(registration::register_broker(overlay, request, claim))
        }
        Request::UnregisterBroker(request) => Reply::UnregisterBroker(brokers::unregister_broker(overlay, request)),
        Request::CreateTopics(request) => Reply::CreateTopics(topics::create_topics(overlay, request)),
        Request::DeleteTopics(request) => Reply::DeleteTopics(topics::delete_topics(overlay, request)),
        Request::RestoreTopic(request) => Reply::RestoreTopic(deleted::restore_topic(overlay, request)),
        Request::PurgeTopics(request) => Reply::PurgeTopics(deleted::purge_topics(overlay, request)),
        Request::CreatePartitions(request) => Reply::CreatePartitions(topics::create_partitions(overlay, request)),
        Request::IncrementalAlterConfigs(request) => {
            Reply::IncrementalAlterConfigs(configs::incremental_alter_configs(overlay, request))
        }
        Request::AllocateProducerIds(request) => {
            Reply::AllocateProducerIds(cluster::allocate_producer_ids(overlay, request))
        }
        Request::AlterPartition(request) => Reply::AlterPartition(alter_partition::alter_partitions(overlay, request)),
        Request::ControlledShutdown(request) => {
            Reply::ControlledShutdown(brokers::controlled_shutdown(overlay, request))
        }
        Request::ElectLeaders(request) => Reply::ElectLeaders(elections::elect_leaders(overlay, request)),
        Request::ReportDamage(request) => Reply::ReportDamage(brokers::report_damage(overlay, request)),
        Request::UpdateFeatures(request) => Reply::UpdateFeatures(cluster::update_features(overlay, request)),
        Request::OperatorElect(request) => Reply::OperatorElect(elections::operator_elect(overlay, request)),
        Request::AlterUserScramCredentials(request) => {
            Reply::AlterUserScramCredentials(access::alter_credentials(overlay, request))
        }
        Request::CreateAccessRules(request) => Reply::CreateAccessRules(access::create_rules(overlay, request)),
        Request::DeleteAccessRules(request) => Reply::DeleteAccessRules(access::delete_rules(overlay, request)),
        Request::AlterClientQuotas(request) => Reply::AlterClientQuotas(quotas::alter(overlay, request)),
        Request::UpdatePlan(request) => Reply::UpdatePlan(plans::update_plan(overlay, request)),
        // The shell passes these two requests to the planner instead.
        Request::ManagePlan(_) => Reply::ManagePlan(Default::default()),
        Request::ReportUsage(_) => Reply::ReportUsage(Default::default()),
        Request::AlterReassignments(request) => Reply::AlterReassignments(moves::alter_reassignments(overlay, request)),
        Request::ReportDiskFull(request) => Reply::ReportDiskFull(brokers::report_disk_full(overlay, request)),
        Request::AlterMirror(request) => Reply::AlterMirror(mirrors::alter(overlay, request)),
        Request::UpdateMirror(request) => Reply::UpdateMirror(mirrors::update(overlay, request)),
        Request::ReportMirror(request) => Reply::ReportMirror(mirrors::report(overlay, request)),
        Request::SetUp(request) => Reply::SetUp(setup::set_up(overlay, request)),
        Request::AlterDirectories(request) => Reply::AlterDirectories(directories::alter_directories(overlay, request)),
        Request::CommitDirectories(request) => {
            Reply::CommitDirectories(directories::commit_directories(overlay, request))
        }
        Request::ReportStorage(request) => Reply::ReportStorage(brokers::report_storage(overlay, request)),
        Request::ClaimBucket(request) => Reply::ClaimBucket(tiers::claim_bucket(overlay, request)),
        Request::CommitTierPointers(request) => Reply::CommitTierPointers(tiers::commit_pointers(overlay, request)),
        Request::FinishTierPurge(request) => Reply::FinishTierPurge(tiers::finish_purge(overlay, request)),
        Request::UpdateBackup(request) => Reply::UpdateBackup(backups::update_backup(overlay, request)),
    }
}
