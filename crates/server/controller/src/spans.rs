//! Tracing spans of the controller: names of requests, descriptions of decisions, and the trace context of gRPC calls.

use std::collections::BTreeMap;

use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_metadata_records::metadata::{Cause, Decision, MetadataBatch};
use klamm_metadata_records::requests::controller_request::Request;
use klamm_trace::{Context, Span};
use tonic::metadata::{MetadataMap, MetadataValue};

/// The name of a request in traces.
pub fn request_name(request: &Request) -> &'static str {
    match request {
        Request::RegisterBroker(_) => "RegisterBroker",
        Request::UnregisterBroker(_) => "UnregisterBroker",
        Request::CreateTopics(_) => "CreateTopics",
        Request::DeleteTopics(_) => "DeleteTopics",
        Request::RestoreTopic(_) => "RestoreTopic",
        Request::PurgeTopics(_) => "PurgeTopics",
        Request::CreatePartitions(_) => "CreatePartitions",
        Request::IncrementalAlterConfigs(_) => "IncrementalAlterConfigs",
        Request::AllocateProducerIds(_) => "AllocateProducerIds",
        Request::AlterPartition(_) => "AlterPartition",
        Request::ControlledShutdown(_) => "ControlledShutdown",
        Request::ElectLeaders(_) => "ElectLeaders",
        Request::ReportDamage(_) => "ReportDamage",
        Request::UpdateFeatures(_) => "UpdateFeatures",
        Request::OperatorElect(_) => "OperatorElect",
        Request::AlterUserScramCredentials(_) => "AlterUserScramCredentials",
        Request::CreateAccessRules(_) => "CreateAccessRules",
        Request::DeleteAccessRules(_) => "DeleteAccessRules",
        Request::AlterClientQuotas(_) => "AlterClientQuotas",
        Request::ManagePlan(_) => "ManagePlan",
        Request::ReportUsage(_) => "ReportUsage",
        Request::UpdatePlan(_) => "UpdatePlan",
        Request::AlterReassignments(_) => "AlterReassignments",
        Request::ReportDiskFull(_) => "ReportDiskFull",
        Request::AlterMirror(_) => "AlterMirror",
        Request::UpdateMirror(_) => "UpdateMirror",
        Request::ReportMirror(_) => "ReportMirror",
        Request::SetUp(_) => "SetUp",
        Request::AlterDirectories(_) => "AlterDirectories",
        Request::CommitDirectories(_) => "CommitDirectories",
        Request::ReportStorage(_) => "ReportStorage",
        Request::ClaimBucket(_) => "ClaimBucket",
        Request::CommitTierPointers(_) => "CommitTierPointers",
        Request::FinishTierPurge(_) => "FinishTierPurge",
        Request::UpdateBackup(_) => "UpdateBackup",
    }
}

/// Adds a span's trace context to the metadata of a gRPC message.
pub fn send(metadata: &mut MetadataMap, context: Context) {
    if let Ok(value) = MetadataValue::try_from(context.to_header()) {
        metadata.insert(Context::HEADER, value);
    }
}

/// The trace context that came with a gRPC message.
pub fn received(metadata: &MetadataMap) -> Option<Context> {
    Context::from_header(metadata.get(Context::HEADER)?.to_str().ok()?)
}

/// Adds to a span what a batch contains: the number of records, fenced brokers and changed partitions, and the causes.
pub fn describe(span: &mut Span, batch: &MetadataBatch) {
    let mut causes: BTreeMap<&'static str, i64> = BTreeMap::new();
    let (mut fenced, mut leaders) = (0_i64, 0_i64);
    for record in batch.records.iter().filter_map(|record| record.record.as_ref()) {
        let decision = match record {
            Record::BrokerChange(change) => {
                fenced += i64::from(change.fenced);
                change.decision.as_ref()
            }
            Record::PartitionChange(change) => {
                leaders += 1;
                change.decision.as_ref()
            }
            _ => None,
        };
        if let Some(cause) = decision.map(Decision::cause).filter(|cause| *cause != Cause::Unknown) {
            *causes.entry(cause.as_str_name()).or_default() += 1;
        }
    }
    span.set("klamm.records", i64::try_from(batch.records.len()).unwrap_or(i64::MAX));
    if fenced > 0 {
        span.set("klamm.brokers_fenced", fenced);
    }
    if leaders > 0 {
        span.set("klamm.partitions_changed", leaders);
    }
    if !causes.is_empty() {
        let causes = causes.iter().map(|(cause, count)| format!("{cause} {count}"));
        span.set("klamm.causes", causes.collect::<Vec<_>>().join(", "));
    }
}
