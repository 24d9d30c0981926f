//! The clients with which the console and the registry ask brokers: one for each person, with that person's rights.

use std::io;
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use klamm_broker::grpc::kafka::Requester;
use klamm_client::{ByteStream, Client, ClientConfig, Connecting, Connector};
use klamm_node::Node;
use parking_lot::Mutex;
use tokio::runtime::Handle;

use crate::recent::Recent;

const CLIENTS_MAX: usize = 100;
/// A client that nobody has used for so long is dropped, with its connections.
const IDLE_MAX: Duration = Duration::from_secs(300);
const LOOK_INTERVAL: Duration = Duration::from_secs(60);
/// People don't wait for a minute, which is the client's default.
const API_TIMEOUT: Duration = Duration::from_secs(15);

pub(crate) struct Clients {
    node: Arc<OnceLock<Arc<Node>>>,
    /// Where their tasks run.
    thread: Handle,
    recent: Mutex<Recent<Requester, Client>>,
}

impl Clients {
    pub fn new(node: Arc<OnceLock<Arc<Node>>>, thread: &Handle) -> Arc<Clients> {
        let clients = Arc::new(Clients {
            node,
            thread: thread.clone(),
            recent: Mutex::new(Recent::new(CLIENTS_MAX, IDLE_MAX)),
        });
        thread.spawn(forget_idle(Arc::downgrade(&clients)));
        clients
    }

    /// The client of somebody. `None` as long as this node knows no broker.
    pub fn of(&self, requester: Requester) -> Option<Client> {
        let (now, mut recent) = (Instant::now(), self.recent.lock());
        if let Some(client) = recent.get(&requester, now) {
            return Some(client);
        }
        let node = self.node.get()?;
        let config = ClientConfig {
            client_id: "klamm-http".to_owned(),
            api_timeout: API_TIMEOUT,
            // Looking at a topic must not create it.
            auto_create_topics: false,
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
        recent.add(requester, client.clone(), now);
        Some(client)
    }
}

async fn forget_idle(clients: Weak<Clients>) {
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
