//! The clients with which the HTTP port asks brokers: one for each person, with that person's rights.

use std::io;
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use klamm_broker::grpc::kafka::Requester;
use klamm_client::{ByteStream, Client, ClientConfig, Connecting, Connector};
use klamm_node::Node;
use parking_lot::Mutex;
use tokio::runtime::Handle;

use crate::recent::Recent;

const CONSOLE_CLIENTS_MAX: usize = 100;
/// A client that nobody has used for so long is dropped, with its connections.
const IDLE_MAX: Duration = Duration::from_secs(300);
const LOOK_INTERVAL: Duration = Duration::from_secs(60);
/// People don't wait for a minute, which is the client's default.
const API_TIMEOUT: Duration = Duration::from_secs(15);

/// The purpose of some clients.
pub(crate) struct Usage<T> {
    pub client_id: &'static str,
    pub auto_create_topics: bool,
    pub count_max: usize,
    /// Makes the value that is kept for a requester.
    pub wrap: Box<dyn Fn(Client) -> T + Send + Sync>,
}

impl Usage<Client> {
    pub fn console() -> Usage<Client> {
        Usage {
            client_id: "klamm-http",
            // Looking at a topic must not create it.
            auto_create_topics: false,
            count_max: CONSOLE_CLIENTS_MAX,
            wrap: Box::new(|client| client),
        }
    }
}

pub(crate) struct Clients<T = Client> {
    node: Arc<OnceLock<Arc<Node>>>,
    /// Where their tasks run.
    thread: Handle,
    usage: Usage<T>,
    recent: Mutex<Recent<Requester, T>>,
}

impl<T: Clone + Send + 'static> Clients<T> {
    pub fn new(node: Arc<OnceLock<Arc<Node>>>, thread: &Handle, usage: Usage<T>) -> Arc<Clients<T>> {
        let clients = Arc::new(Clients {
            node,
            thread: thread.clone(),
            recent: Mutex::new(Recent::new(usage.count_max, IDLE_MAX)),
            usage,
        });
        thread.spawn(forget_idle(Arc::downgrade(&clients)));
        clients
    }

    /// The client of somebody. `None` as long as this node knows no broker.
    pub fn of(&self, requester: Requester) -> Option<T> {
        let (now, mut recent) = (Instant::now(), self.recent.lock());
        if let Some(client) = recent.get(&requester, now) {
            return Some(client);
        }
        let node = self.node.get()?;
        let config = ClientConfig {
            client_id: self.usage.client_id.to_owned(),
            api_timeout: API_TIMEOUT,
            auto_create_topics: self.usage.auto_create_topics,
            ..ClientConfig::new(node.bootstrap_inside())
        };
        let connector = Inside {
            node: Arc::clone(node),
            requester: requester.clone(),
        };
        let _entered = self.thread.enter();
        let client = Client::start_over(config, Arc::new(connector)).ok()?;
        // It will be needed at once.
        client.refresh();
        let kept = (self.usage.wrap)(client);
        recent.add(requester, kept.clone(), now);
        Some(kept)
    }
}

async fn forget_idle<T: Clone>(clients: Weak<Clients<T>>) {
    loop {
        tokio::time::sleep(LOOK_INTERVAL).await;
        let Some(clients) = clients.upgrade() else { return };
        clients.recent.lock().forget_idle(Instant::now());
    }
}

/// Connects to brokers through the node, on somebody's behalf.
struct Inside {
    node: Arc<Node>,
    requester: Requester,
}

impl Connector for Inside {
    fn connect(&self, host: &str, _port: u16) -> Connecting {
        let (node, requester, host) = (Arc::clone(&self.node), self.requester.clone(), host.to_owned());
        Box::pin(async move {
            let stream = node.connect_inside(&host, requester).await.map_err(io::Error::other)?;
            Ok(Box::new(stream) as Box<dyn ByteStream>)
        })
    }
}
