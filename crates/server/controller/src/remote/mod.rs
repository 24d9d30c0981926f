//! The client with which a broker reaches the controllers, over gRPC even within one process. It submits requests,
//! holds a session, and follows the metadata. It finds the active controller by itself, and changes to another when
//! that one ends.
//!
//! It makes no decisions about brokers. The caller decides what a reply or the end of a session means.

mod calls;
mod follow;
mod session;
pub(crate) mod voter_list;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use klamm_proto::controller::v1::controller_client::ControllerClient as GrpcClient;
use klamm_transport::channel::{self, BadAddress, MESSAGE_BYTES_MAX};
use klamm_transport::traffic::Traffic;
use klamm_transport::{Dialer, NodeIdentity, RoundTrips};
use klamm_types::NodeId;
use parking_lot::Mutex;
use tokio::sync::watch;
use tonic::transport::Channel;

pub(crate) use calls::outcome;
pub use calls::{SubmitError, Unanswered};
pub use follow::{MetadataEvent, MetadataFollower};
pub use session::{Session, SessionEnd, SessionError};

/// The client for the controllers. Clones share what they know about the active one.
#[derive(Clone)]
pub struct ControllerClient {
    inner: Arc<Inner>,
}

struct Inner {
    identity: NodeIdentity,
    dialer: Dialer,
    /// The configured controllers.
    configured: BTreeMap<NodeId, RemoteController>,
    /// Controllers that joined the quorum later, as other controllers reported them. A newer report replaces an older
    /// one.
    learned: Mutex<BTreeMap<NodeId, RemoteController>>,
    /// The voters that the metadata stream last reported.
    voters: watch::Sender<voter_list::Addresses>,
    active: watch::Sender<Option<NodeId>>,
    /// Where the next search for the active controller begins.
    turn: AtomicUsize,
    /// The committed index in the active controller's last reply. A controller that is cut off does not know that it is
    /// behind, so the metadata stream alone cannot tell.
    committed: AtomicU64,
}

/// The address of a controller, and a channel to it.
#[derive(Clone)]
struct RemoteController {
    address: String,
    /// For single calls. It connects again after a failure.
    channel: Channel,
}

impl RemoteController {
    fn new(dialer: &Dialer, node: NodeId, address: &str) -> Result<RemoteController, BadAddress> {
        dialer.track(node, address);
        Ok(RemoteController {
            address: address.to_owned(),
            channel: dialer.lazy(node, address)?,
        })
    }
}

/// How much a controller may send on a stream before this node has read it. Sessions share the link with the metadata,
/// and wait behind it. The bytes in flight to a distant controller are added.
const WINDOW_BYTES: u32 = 64 * 1024;
/// How often HTTP/2 checks whether the other end of a stream is alive. This is rare, because on a slow link the answer
/// would wait behind a large message, and would be taken for a message of the stream.
const STREAM_KEEPALIVE: Duration = Duration::from_secs(30);
/// Far more controllers than any quorum has.
const LEARNED_MAX: usize = 64;

impl ControllerClient {
    /// `addresses`: the gRPC addresses (`host:port`) of all controllers. Must be called inside a runtime.
    pub fn new(
        addresses: BTreeMap<NodeId, String>,
        identity: NodeIdentity,
        dialer: Dialer,
    ) -> Result<ControllerClient, BadAddress> {
        let mut configured = BTreeMap::new();
        for (node, address) in &addresses {
            configured.insert(*node, RemoteController::new(&dialer, *node, address)?);
        }
        let active = watch::Sender::new(None);
        let turn = AtomicUsize::new(0);
        Ok(ControllerClient {
            inner: Arc::new(Inner {
                identity,
                dialer,
                configured,
                learned: Mutex::default(),
                voters: watch::Sender::default(),
                active,
                turn,
                committed: AtomicU64::new(0),
            }),
        })
    }

    pub fn identity(&self) -> &NodeIdentity {
        &self.inner.identity
    }

    /// Watches which controller is active, as far as replies have reported it.
    pub fn watch_active(&self) -> watch::Receiver<Option<NodeId>> {
        self.inner.active.subscribe()
    }

    /// All controllers: first the one that is considered active, then the voters in turn, then the others.
    fn candidates(&self) -> Vec<NodeId> {
        let mut nodes: Vec<NodeId> = self.inner.configured.keys().copied().collect();
        nodes.extend(self.inner.learned.lock().keys());
        if nodes.is_empty() {
            return nodes;
        }
        let count = nodes.len();
        nodes.rotate_left(self.inner.turn.fetch_add(1, Ordering::Relaxed) % count);
        let active = *self.inner.active.borrow();
        let voters = self.inner.voters.borrow();
        nodes.sort_by_key(|node| (Some(*node) != active, !voters.contains_key(node)));
        nodes
    }

    fn round_trips(&self) -> &RoundTrips {
        self.inner.dialer.round_trips()
    }

    fn client(&self, node: NodeId) -> Option<GrpcClient<Channel>> {
        self.channel(node).map(grpc_client)
    }

    fn channel(&self, node: NodeId) -> Option<Channel> {
        self.remote(node).map(|remote| remote.channel)
    }

    /// Configured addresses override learned ones: an operator may have had to change them.
    fn remote(&self, node: NodeId) -> Option<RemoteController> {
        let configured = self.inner.configured.get(&node).cloned();
        configured.or_else(|| self.inner.learned.lock().get(&node).cloned())
    }

    /// Opens a separate connection to `node`. It is for streams, where the end of the connection must mean the end of
    /// the process. The reader of a stream decides by the traffic whether the other end is silent.
    async fn connect(&self, node: NodeId) -> Result<(GrpcClient<Channel>, Arc<Traffic>), String> {
        let RemoteController { address, .. } = self.remote(node).ok_or("it is not among the controllers")?;
        self.inner.dialer.track(node, &address);
        let endpoint = channel::endpoint(&address).map_err(|error| error.to_string())?;
        let endpoint = endpoint
            .initial_stream_window_size(WINDOW_BYTES + self.round_trips().bytes_in_flight(node))
            .http2_keep_alive_interval(STREAM_KEEPALIVE)
            .keep_alive_timeout(STREAM_KEEPALIVE);
        let connected = self.inner.dialer.connect_watched(node, &endpoint).await;
        let (channel, traffic) = connected.map_err(|error| format!("dialling {address}: {error}"))?;
        Ok((grpc_client(channel), traffic))
    }

    /// Records what a controller reports about the active one: its node id (-1 if there is none) and its address, if
    /// given. The quorum may have other members by now than those that this node was started with.
    fn heard_active(&self, controller: i32, address: &str) {
        let heard = (controller >= 0).then_some(NodeId(controller));
        if let Some(node) = heard {
            self.learn(node, address);
        }
        self.inner.active.send_if_modified(|active| {
            let news = heard.is_some() && *active != heard;
            if news {
                *active = heard;
            }
            news
        });
    }

    fn heard_committed(&self, index: u64) {
        self.inner.committed.store(index, Ordering::Relaxed);
    }

    fn committed(&self) -> u64 {
        self.inner.committed.load(Ordering::Relaxed)
    }

    fn learn(&self, node: NodeId, address: &str) {
        if address.is_empty() || self.inner.configured.contains_key(&node) {
            return;
        }
        let mut learned = self.inner.learned.lock();
        match learned.get(&node) {
            Some(remote) if remote.address == address => return self.inner.dialer.track(node, address),
            None if learned.len() >= LEARNED_MAX => return,
            _ => {}
        }
        match RemoteController::new(&self.inner.dialer, node, address) {
            Ok(remote) => {
                tracing::info!(%node, address, "learned of a controller that is not configured here");
                learned.insert(node, remote);
            }
            Err(error) => tracing::warn!(%node, address, %error, "a controller has an invalid address"),
        }
    }

    /// `node` does not act as the active controller.
    fn not_active(&self, node: NodeId) {
        self.inner.active.send_if_modified(|active| {
            let news = *active == Some(node);
            if news {
                *active = None;
            }
            news
        });
    }
}

fn grpc_client(channel: Channel) -> GrpcClient<Channel> {
    GrpcClient::new(channel)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}
