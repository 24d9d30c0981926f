//! The registry's cluster settings: its size limit, and its highest id.
//!
//! Cluster settings outlive the topic. An id is recorded there only after it is in the topic, so a recorded id above the
//! topic's highest one proves that schemas were lost.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use klamm_client::Client;
use klamm_client::admin::{AdminError, AlterConfig, ConfigResource};
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::{failed, unavailable};
use crate::error::RegistryError;

const HIGHEST_ID: &str = "klamm.schemas.highest.id";
const SIZE_MAX: &str = "klamm.schemas.max.bytes";
/// The default of that setting. Brokers list only the cluster settings that were set.
const SIZE_MAX_DEFAULT: usize = 256 << 20;
/// Short enough to leave time for a retry at another broker.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause after a failure to record the highest id.
const RETRY_PAUSE: Duration = Duration::from_secs(10);

pub struct ClusterSettings {
    pub size_max: usize,
    pub highest_id: u32,
}

impl ClusterSettings {
    pub async fn read(client: &Client) -> Result<ClusterSettings, RegistryError> {
        let admin = client.admin();
        let entries = in_time(admin.describe_configs(&ConfigResource::ClusterDefaults)).await?;
        let value = |name: &str| entries.iter().find(|entry| entry.name == name)?.value.as_deref();
        Ok(ClusterSettings {
            size_max: value(SIZE_MAX)
                .and_then(|value| value.parse().ok())
                .unwrap_or(SIZE_MAX_DEFAULT),
            highest_id: value(HIGHEST_ID).and_then(|value| value.parse().ok()).unwrap_or(0),
        })
    }
}

/// Copies the topic's highest id to the cluster settings.
#[derive(Default)]
pub struct IdRecorder {
    seen: AtomicU32,
    recorded: AtomicU32,
    /// Locked during an attempt.
    failed_at: Mutex<Option<Instant>>,
}

impl IdRecorder {
    /// Notes an id that is in the topic.
    pub fn see(&self, id: u32) {
        self.seen.fetch_max(id, Ordering::Relaxed);
    }

    pub fn is_behind(&self) -> bool {
        self.seen.load(Ordering::Relaxed) > self.recorded.load(Ordering::Relaxed)
    }

    /// A failure is left to a later request: the registry must keep working without a controller, and with an older
    /// controller that refuses the setting.
    pub async fn record(self: Arc<Self>, client: Client) {
        let mut failed_at = self.failed_at.lock().await;
        if !self.is_behind() || failed_at.is_some_and(|at| at.elapsed() < RETRY_PAUSE) {
            return;
        }
        let id = self.seen.load(Ordering::Relaxed);
        match raise_highest_id(&client, id).await {
            Ok(()) => {
                self.recorded.store(id, Ordering::Relaxed);
                *failed_at = None;
            }
            Err(error) => {
                if failed_at.replace(Instant::now()).is_none() {
                    tracing::info!(%error, "setting {HIGHEST_ID} failed; later requests will try again");
                }
            }
        }
    }
}

async fn raise_highest_id(client: &Client, id: u32) -> Result<(), RegistryError> {
    // Every node sees the id, but one change is enough.
    if ClusterSettings::read(client).await?.highest_id >= id {
        return Ok(());
    }
    let change = [AlterConfig::Set {
        name: HIGHEST_ID.to_owned(),
        value: id.to_string(),
    }];
    in_time(client.admin().alter_configs(&ConfigResource::ClusterDefaults, &change)).await
}

async fn in_time<T>(request: impl Future<Output = Result<T, AdminError>>) -> Result<T, RegistryError> {
    match timeout(REQUEST_TIMEOUT, request).await {
        Ok(outcome) => outcome.map_err(|error| failed(error.is_retriable(), &error)),
        Err(_) => Err(unavailable("a request for the cluster settings timed out")),
    }
}
