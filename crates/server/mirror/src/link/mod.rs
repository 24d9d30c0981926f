//! Everything about a link except its records: topics, settings, group offsets, ACLs and promotion. One broker runs each
//! link's task, and every broker answers dry runs and status requests.

mod access;
mod acls;
pub(crate) mod cluster;
mod dry_run;
pub(crate) mod error;
pub(crate) mod groups;
pub(crate) mod markers;
mod promote;
mod status;
pub(crate) mod task;
mod topics;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::{BoxFuture, join_all};
use klamm_broker::backend::{
    BucketChoice, MirrorPreview, MirrorScope, MirrorStatus, Mirrors, NotCopied, RequestError, Takeover,
};
use klamm_broker::mirror_port::MirrorPort;
use klamm_bucket::Buckets;
use klamm_client::admin::{AdminError, BucketOptions, NewMirror};
use klamm_client::{Client, Cluster};
use klamm_metadata::Image;
use klamm_metadata::mirror::{BucketOrigin, Link};
use klamm_mirroring::omission::{Kind, Omission, Weight};
use klamm_types::{ErrorCode, NodeId, TopicId, counted};
use parking_lot::Mutex;
use tokio::task::{AbortHandle, JoinSet};

use crate::from_bucket::{self, generation_of};
use crate::progress::Progress;
use crate::source::describe;
use cluster::Peer;
use error::{Error, Side};
use task::Task;

/// A dry run or a status only counts further omissions.
const OMISSIONS_LISTED_MAX: usize = 10_000;

/// Starts a client for this cluster, with the permissions of the node.
pub type StartLocalClient = Arc<dyn Fn() -> Option<Client> + Send + Sync>;

/// This broker's share of the work on all links.
pub struct Links {
    pub(crate) port: MirrorPort,
    pub(crate) buckets: Buckets,
    pub(crate) progress: Progress,
    start_local: StartLocalClient,
    local: Mutex<Option<Peer>>,
    /// The clients for status requests, by link id.
    sources: Mutex<BTreeMap<u64, Peer>>,
    /// The tasks that run on this broker, by link id.
    tasks: Mutex<BTreeMap<u64, Running>>,
}

struct Running {
    handle: AbortHandle,
    findings: Arc<Mutex<Findings>>,
}

/// The outcome of a task's last sync.
#[derive(Clone, Default)]
pub(crate) struct Findings {
    pub error: Option<String>,
    pub omitted: Vec<Omission>,
    /// The link as the last sync saw it.
    pub link: Option<Arc<Link>>,
    /// The promoted topics for which the task has tried to move group offsets past the seal.
    pub settled: BTreeSet<TopicId>,
}

/// Drops the cached clients, which must not outlive the runtime of [`Links::run`].
struct ClientGuard<'a>(&'a Links);

impl Drop for ClientGuard<'_> {
    fn drop(&mut self) {
        *self.0.local.lock() = None;
        self.0.sources.lock().clear();
    }
}

impl Links {
    pub fn new(port: MirrorPort, buckets: Buckets, progress: Progress, start_local: StartLocalClient) -> Arc<Links> {
        Arc::new(Links {
            port,
            buckets,
            progress,
            start_local,
            local: Mutex::default(),
            sources: Mutex::default(),
            tasks: Mutex::default(),
        })
    }

    /// Runs the tasks that the image assigns to this broker. Dropping the future stops them.
    pub async fn run(self: Arc<Self>) {
        let _clients = ClientGuard(&self);
        let mut spawned = JoinSet::new();
        loop {
            let image = self.port.image();
            self.assign(&image, &mut spawned);
            self.port.newer_image(image.applied_index()).await;
            while spawned.try_join_next().is_some() {}
        }
    }

    fn assign(self: &Arc<Self>, image: &Image, spawned: &mut JoinSet<()>) {
        let open: BTreeSet<u64> = image
            .mirror_links()
            .filter(|link| !link.closed)
            .map(|link| link.id)
            .collect();
        self.sources.lock().retain(|id, _| open.contains(id));
        if open.is_empty() {
            *self.local.lock() = None;
        }
        let mut tasks = self.tasks.lock();
        let mut former = std::mem::take(&mut *tasks);
        for link in image.mirror_links() {
            if image.mirror_task_broker(&link.name) != Some(self.port.node()) {
                continue;
            }
            let running = former.remove(&link.id).filter(|running| !running.handle.is_finished());
            let running = running.unwrap_or_else(|| {
                let findings = Arc::default();
                let (links, link, shared) = (Arc::clone(self), Arc::clone(link), Arc::clone(&findings));
                let handle = match link.bucket {
                    Some(_) => spawned.spawn(from_bucket::run(links, link, shared)),
                    None => spawned.spawn(Task::new(links, link, shared).run()),
                };
                Running { handle, findings }
            });
            tasks.insert(link.id, running);
        }
        former.values().for_each(|running| running.handle.abort());
    }

    pub(crate) fn local(&self) -> Result<Peer, Error> {
        let mut local = self.local.lock();
        match &*local {
            Some(peer) => Ok(peer.clone()),
            None => Ok(local.insert(self.new_local()?).clone()),
        }
    }

    fn new_local(&self) -> Result<Peer, Error> {
        Ok(Peer {
            side: Side::Local,
            client: (self.start_local)().ok_or(Error::NotReady)?,
        })
    }

    /// The other live brokers that a question is about.
    fn others(&self, scope: MirrorScope) -> Vec<NodeId> {
        let image = self.port.image();
        let is_asked = |&id: &NodeId| scope == MirrorScope::AllBrokers && id != self.port.node() && image.is_alive(id);
        image.brokers().keys().copied().filter(is_asked).collect()
    }

    /// The id alone is not enough, because a cluster that was set up from Kafka's settings has Kafka's id.
    async fn is_this_cluster(&self, source: &Cluster) -> bool {
        let image = self.port.image();
        let shares_address = source.brokers.values().any(|broker| {
            let mut listeners = image.broker(broker.id).into_iter().flat_map(|local| &local.listeners);
            listeners.any(|listener| listener.host == broker.host && listener.port == broker.port)
        });
        let local = async { self.new_local()?.metadata(&[]).await };
        shares_address && local.await.is_ok_and(|local| local.cluster_id == source.cluster_id)
    }

    async fn check_config_on(&self, broker: NodeId, link: &Link) -> Result<(), RequestError> {
        let mut mirror = NewMirror::new(&link.name, &link.bootstrap_servers);
        mirror.config_path = Some(link.config_path.clone());
        mirror.bucket = generation_of(link).map(|generation| {
            let mut options = BucketOptions::default();
            options.generation = Some(generation.to_string());
            options
        });
        let checked = async {
            let local = self.new_local()?;
            local
                .ask(local.client.admin().check_mirror_config_on(broker, &mirror))
                .await
        };
        checked.await.map_err(|error| match error {
            Error::Admin {
                source: AdminError::Refused { code, message, .. },
                ..
            } => RequestError { code, message },
            error => RequestError {
                code: ErrorCode::BrokerNotAvailable,
                message: format!(
                    "Broker {broker} could not check its access to the source: {}",
                    describe(&error)
                ),
            },
        })
    }
}

impl Mirrors for Links {
    fn check_config<'a>(&'a self, link: &'a Link, scope: MirrorScope) -> BoxFuture<'a, Result<(), RequestError>> {
        Box::pin(async move {
            if link.bucket.is_some() {
                from_bucket::check_access(self, link).await?;
            } else if let Err(error) = crate::source::open(&link.name, &link.bootstrap_servers, &link.config_path).await
            {
                let (broker, cause) = (self.port.node(), describe(&error));
                return Err(invalid(format!(
                    "Broker {broker} cannot use the settings for the source: {cause}"
                )));
            } else if link.config_path.is_empty() {
                return Ok(());
            }
            let checks = self
                .others(scope)
                .into_iter()
                .map(|broker| self.check_config_on(broker, link));
            join_all(checks).await.into_iter().collect()
        })
    }

    fn check_source<'a>(&'a self, link: &'a Link) -> BoxFuture<'a, Result<String, RequestError>> {
        Box::pin(async move {
            let cluster = async { Peer::source(link).await?.metadata(&[]).await };
            let cluster = match cluster.await {
                Ok(cluster) => cluster,
                Err(error) => return Err(unusable(link, &explained(link, error).await)),
            };
            if self.is_this_cluster(&cluster).await {
                Err(invalid(
                    "The source is this cluster. A cluster cannot mirror itself.".to_owned(),
                ))
            } else {
                Ok(cluster.cluster_id.unwrap_or_default())
            }
        })
    }

    fn generations_in<'a>(&'a self, link: &'a Link) -> BoxFuture<'a, Result<Vec<BucketOrigin>, RequestError>> {
        Box::pin(from_bucket::origins_in(self, link))
    }

    fn find_in_bucket(&self, link: Link, choice: BucketChoice) -> BoxFuture<'_, Result<Link, RequestError>> {
        Box::pin(from_bucket::find(self, link, choice))
    }

    fn check_takeover<'a>(
        &'a self,
        url: &'a str,
        choice: BucketChoice,
    ) -> BoxFuture<'a, Result<Takeover, RequestError>> {
        Box::pin(from_bucket::check_takeover(self, url, choice))
    }

    fn dry_run<'a>(&'a self, link: &'a Link) -> BoxFuture<'a, Result<MirrorPreview, RequestError>> {
        if link.bucket.is_some() {
            return Box::pin(from_bucket::preview(self, link));
        }
        Box::pin(async move {
            let preview = async { dry_run::preview(&self.port.image(), link, &self.new_local()?).await };
            preview.await.map_err(|error| unusable(link, &error))
        })
    }

    fn status<'a>(&'a self, link: &'a Link, scope: MirrorScope) -> BoxFuture<'a, MirrorStatus> {
        match scope {
            MirrorScope::ThisBroker => Box::pin(status::of_broker(self, link)),
            MirrorScope::AllBrokers => Box::pin(status::of_cluster(self, link)),
        }
    }
}

/// A port that expects a login just closes the connection. Only a client's first contact finds that out.
async fn explained(link: &Link, error: Error) -> Error {
    let Error::Request {
        source: klamm_client::RequestError::Lost { .. },
        ..
    } = error
    else {
        return error;
    };
    let contact = crate::source::contact(&link.name, &link.bootstrap_servers, &link.config_path);
    match tokio::time::timeout(cluster::REQUEST_TIMEOUT, contact).await {
        Ok(Err(cause)) => cause.into(),
        _ => error,
    }
}

fn unusable(link: &Link, error: &Error) -> RequestError {
    let hint = if link.config_path.is_empty() && crate::source::is_about_security(error) {
        "; name a client properties file with --from-config"
    } else {
        ""
    };
    invalid(format!(
        "The source at {} cannot be read: {}{hint}",
        link.bootstrap_servers,
        describe(error)
    ))
}

pub(crate) fn invalid(message: String) -> RequestError {
    RequestError {
        code: ErrorCode::InvalidConfig,
        message,
    }
}

/// The items that are not copied, and the warnings.
pub(crate) fn listed(mut omitted: Vec<Omission>) -> (Vec<NotCopied>, Vec<NotCopied>) {
    omitted.sort();
    omitted.dedup();
    if omitted.len() > OMISSIONS_LISTED_MAX {
        let rest = omitted.split_off(OMISSIONS_LISTED_MAX).len();
        omitted.push(Kind::Cluster.omit(counted(rest, "more item"), "this list is truncated"));
    }
    let (mut not_copied, mut warnings) = (Vec::new(), Vec::new());
    for omission in omitted {
        let item = NotCopied {
            kind: omission.kind.as_str().to_owned(),
            name: omission.name,
            reason: omission.reason,
            blocks_promotion: omission.weight == Weight::Missing,
        };
        match omission.weight {
            Weight::Warning => warnings.push(item),
            Weight::Missing | Weight::Note => not_copied.push(item),
        }
    }
    (not_copied, warnings)
}
