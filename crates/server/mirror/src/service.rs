//! Starts and stops a broker's mirroring. Without links there is no thread, timer or connection.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use klamm_broker::backend::Mirrors;
use klamm_broker::mirror_port::MirrorPort;
use klamm_bucket::Buckets;
use klamm_node::Node;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::{AbortHandle, JoinSet};
use tokio_util::task::AbortOnDropHandle;

use crate::link::Links;
use crate::progress::Progress;
use crate::{fetcher, local_client, seals};

const RESTART_PAUSE: Duration = Duration::from_secs(1);

/// A broker's mirroring. Dropping the service stops its tasks; the next leaders continue from the logs and the metadata.
pub struct Service {
    _supervisor: AbortOnDropHandle<()>,
}

/// Reading, decrypting and checksumming large responses must not delay producers or Raft, so it runs on these threads.
struct Threads(Option<Runtime>);

impl Service {
    /// Returns `None` on a node without the broker role. Needs a tokio runtime.
    pub fn start(node: &Arc<Node>, progress: Progress) -> Option<Service> {
        let (port, weak) = (node.mirror_port()?, Arc::downgrade(node));
        let links = Links::new(
            port.clone(),
            node.buckets().clone(),
            progress.clone(),
            Arc::new(move || local_client::start(&weak)),
        );
        node.backend()?.mirrors().fill(&(links.clone() as Arc<dyn Mirrors>));
        let threads = node.budgets().data_threads;
        let _supervisor = AbortOnDropHandle::new(tokio::spawn(supervise(port, progress, links, threads)));
        Some(Service { _supervisor })
    }
}

impl Threads {
    fn start(count: usize) -> std::io::Result<(Threads, Handle)> {
        let mut builder = Builder::new_multi_thread();
        builder.worker_threads(count).thread_name("klamm-mirror");
        let runtime = builder.enable_all().build()?;
        let handle = runtime.handle().clone();
        Ok((Threads(Some(runtime)), handle))
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        // A runtime's own `drop` blocks, which is not allowed inside a task.
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

async fn supervise(port: MirrorPort, progress: Progress, links: Arc<Links>, threads: usize) {
    loop {
        let image = port.image();
        if image.mirror_links().len() == 0 {
            port.newer_image(image.applied_index()).await;
            continue;
        }
        drop(image);
        match Threads::start(threads) {
            Ok((_threads, handle)) => {
                handle.spawn(links.clone().run());
                handle.spawn(seals::run(port.clone(), links.buckets.clone()));
                // The threads end with the last link.
                let _ = handle
                    .spawn(run_fetchers(port.clone(), links.buckets.clone(), progress.clone()))
                    .await;
            }
            Err(error) => {
                tracing::error!(%error, "starting the threads for mirrors failed; retrying");
                tokio::time::sleep(RESTART_PAUSE).await;
            }
        }
    }
}

/// Keeps one fetcher running for each link, until there is no link.
async fn run_fetchers(port: MirrorPort, buckets: Buckets, progress: Progress) {
    let (mut running, mut fetchers) = (BTreeMap::<u64, AbortHandle>::new(), JoinSet::new());
    let writer = fetcher::Writer::new(port.clone());
    loop {
        let image = port.image();
        progress.forget_removed(&image);
        if image.mirror_links().len() == 0 {
            return;
        }
        running.retain(|_, fetcher| !fetcher.is_finished());
        for link in image.mirror_links() {
            let start = || {
                let (writer, progress, link) = (writer.clone(), progress.clone(), link.clone());
                match link.bucket {
                    Some(_) => fetchers.spawn(crate::from_bucket::fetch(writer, progress, buckets.clone(), link)),
                    None => fetchers.spawn(fetcher::run(writer, progress, link)),
                }
            };
            running.entry(link.id).or_insert_with(start);
        }
        tokio::select! {
            biased;
            () = port.newer_image(image.applied_index()) => {}
            _ = fetchers.join_next() => tokio::time::sleep(RESTART_PAUSE).await,
        }
    }
}
