//! A broker that is the coordinator of every transaction and group. What it answers to EndTxn and TxnOffsetCommit is up to
//! the test.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use klamm_types::ErrorCode;
use klamm_wire::api_versions_response::{ApiVersionsResponse, FinalizedFeatureKey};
use klamm_wire::end_txn_response::EndTxnResponse;
use klamm_wire::find_coordinator_response::FindCoordinatorResponse;
use klamm_wire::init_producer_id_response::InitProducerIdResponse;
use klamm_wire::txn_offset_commit_response::{
    TxnOffsetCommitResponse, TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use klamm_wire::{ApiKey, Reader, RequestHeader};
use parking_lot::Mutex;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;

use crate::test_broker::{self, HOST, frame, metadata, next_request};

/// The newest version that names a single coordinator.
const FIND_COORDINATOR_VERSION: i16 = 3;
const APIS: [ApiKey; 6] = [
    ApiKey::ApiVersions,
    ApiKey::Metadata,
    ApiKey::FindCoordinator,
    ApiKey::InitProducerId,
    ApiKey::TxnOffsetCommit,
    ApiKey::EndTxn,
];

#[derive(Clone, Copy, Debug)]
pub enum Reaction {
    Answer(ErrorCode),
    /// Closes the connection instead of answering.
    HangUp,
    /// Succeeds once the test says `go_on`.
    Wait,
}

pub struct Fake {
    port: u16,
    /// What happens to the next requests. After the last one all succeed.
    script: Mutex<VecDeque<Reaction>>,
    waiting: Notify,
    go_on: Notify,
}

impl Fake {
    pub async fn start(script: impl IntoIterator<Item = Reaction>) -> Arc<Fake> {
        let listener = TcpListener::bind((HOST, 0)).await.unwrap();
        let fake = Arc::new(Fake {
            port: listener.local_addr().unwrap().port(),
            script: Mutex::new(script.into_iter().collect()),
            waiting: Notify::new(),
            go_on: Notify::new(),
        });
        let serving = Arc::clone(&fake);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(Arc::clone(&serving).serve(stream));
            }
        });
        fake
    }

    pub fn bootstrap(&self) -> String {
        format!("{HOST}:{}", self.port)
    }

    /// Returns when a request waits for `go_on`.
    pub async fn waits(&self) {
        self.waiting.notified().await;
    }

    pub fn go_on(&self) {
        self.go_on.notify_one();
    }

    async fn serve(self: Arc<Self>, mut stream: TcpStream) {
        while let Some(request) = next_request(&mut stream).await {
            let header = RequestHeader::decode(&mut Reader::new(&request)).unwrap();
            let Some(answer) = self.answer(&header).await else {
                return;
            };
            if stream.write_all(&answer).await.is_err() {
                return;
            }
        }
    }

    async fn answer(&self, header: &RequestHeader<'_>) -> Option<Bytes> {
        let (producer_id, producer_epoch) = (7, 1);
        Some(match header.api_key {
            ApiKey::ApiVersions => frame(header, &versions()),
            ApiKey::Metadata => frame(header, &metadata(self.port)),
            ApiKey::FindCoordinator => frame(
                header,
                &FindCoordinatorResponse {
                    node_id: 1,
                    ..Default::default()
                },
            ),
            ApiKey::InitProducerId => frame(
                header,
                &InitProducerIdResponse {
                    producer_id,
                    producer_epoch,
                    ..Default::default()
                },
            ),
            ApiKey::TxnOffsetCommit => frame(header, &offsets_answer(self.react().await?)),
            ApiKey::EndTxn => frame(
                header,
                &EndTxnResponse {
                    error_code: self.react().await?.code(),
                    producer_id,
                    producer_epoch,
                    ..Default::default()
                },
            ),
            other => panic!("{other:?} is not served"),
        })
    }

    async fn react(&self) -> Option<ErrorCode> {
        let reaction = self.script.lock().pop_front();
        match reaction.unwrap_or(Reaction::Answer(ErrorCode::None)) {
            Reaction::Answer(code) => Some(code),
            Reaction::HangUp => None,
            Reaction::Wait => {
                self.waiting.notify_one();
                self.go_on.notified().await;
                Some(ErrorCode::None)
            }
        }
    }
}

fn versions() -> ApiVersionsResponse<'static> {
    let mut versions = test_broker::versions(&APIS);
    for api in &mut versions.api_keys {
        if api.api_key == ApiKey::FindCoordinator.code() {
            api.max_version = FIND_COORDINATOR_VERSION;
        }
    }
    versions.finalized_features.push(FinalizedFeatureKey {
        name: "transaction.version",
        max_version_level: 2,
        min_version_level: 2,
    });
    versions
}

fn offsets_answer(code: ErrorCode) -> TxnOffsetCommitResponse<'static> {
    let partition = TxnOffsetCommitResponsePartition {
        partition_index: 0,
        error_code: code.code(),
    };
    TxnOffsetCommitResponse {
        topics: vec![TxnOffsetCommitResponseTopic {
            name: "t",
            partitions: vec![partition],
            ..Default::default()
        }],
        ..Default::default()
    }
}
