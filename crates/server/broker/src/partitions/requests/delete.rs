//! DeleteRecords: passes a request to the partition's worker, and waits until the replicas have carried it out.

use klamm_types::LogStartOffset;

use crate::api::{DeleteRecordsRequest, PartitionError};
use crate::partitions::Partitions;
use crate::partitions::state::command::{Command, DeleteRecordsCommand};

impl Partitions {
    /// Deletes the records below an offset. Returns the low watermark: the smallest log start of the live replicas.
    pub async fn delete_records(&self, request: DeleteRecordsRequest) -> Result<LogStartOffset, PartitionError> {
        let command = |reply| Command::DeleteRecords(Box::new(DeleteRecordsCommand { request, reply }));
        self.ask(request.partition, command).await
    }
}
