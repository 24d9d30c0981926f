//! One simulated controller: starts the parts as the program of a node does.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use klamm_transport::{IdentityService, NodeIdentity};
use klamm_types::{Incarnation, NodeId};
use openraft::async_runtime::watch::WatchReceiver;
use tonic::transport::Server;

use super::network::{self, PORT};
use crate::raft::{RaftId, StoredMembership};
use crate::{Controller, ControllerConfig, Timing};

/// What the simulation sees of a node.
#[derive(Default)]
pub struct ObservedState {
    pub controller: Option<Controller>,
    /// Counts the runs of this node's process.
    pub life: u64,
    /// Why it stopped, or did not start.
    pub failure: Option<String>,
}

#[derive(Clone)]
pub struct Setup {
    pub id: NodeId,
    pub folder: PathBuf,
    pub founders: BTreeMap<NodeId, String>,
    pub timing: Timing,
    pub observed: Rc<RefCell<ObservedState>>,
}

impl Setup {
    pub fn new(id: NodeId, folder: &Path, founders: &BTreeMap<NodeId, String>, timing: Timing) -> Setup {
        Setup {
            id,
            folder: folder.join(name(id)),
            founders: founders.clone(),
            timing,
            observed: Rc::default(),
        }
    }

    /// The process's Raft id, if it is a member.
    pub fn raft_id(&self) -> Option<RaftId> {
        let observed = self.observed.borrow();
        Some(observed.controller.as_ref()?.node.running()?.raft_id)
    }

    /// The quorum's members as this one knows them.
    pub fn members(&self) -> Option<StoredMembership> {
        let observed = self.observed.borrow();
        let running = observed.controller.as_ref()?.node.running()?;
        let members = running.raft.server_metrics().borrow_watched().membership_config.clone();
        Some(StoredMembership::clone(&members))
    }

    /// The age of the store on which a member runs.
    pub fn age(&self) -> Option<u64> {
        let observed = self.observed.borrow();
        let node = &observed.controller.as_ref()?.node;
        node.running()?;
        Some(node.stored().age)
    }
}

pub fn name(id: NodeId) -> String {
    format!("n{}", id.0)
}

pub fn address(id: NodeId) -> String {
    format!("{}:{PORT}", name(id))
}

/// The node's process.
pub async fn run(setup: Setup) -> turmoil::Result {
    let identity = NodeIdentity::new(setup.id, Incarnation::from_u128(super::number()), None);
    let config = ControllerConfig {
        wall_clock: klamm_transport::WallClock::unchecked(),
        identity: identity.clone(),
        folder: setup.folder.clone(),
        voters: setup.founders.clone(),
        own_address: address(setup.id),
        was_registered: false,
        timing: setup.timing,
        settings: klamm_metadata::core::Settings::default(),
        tracer: klamm_trace::Tracer::off(),
        dialer: network::dialer(),
    };
    let controller = match Controller::start(config).await {
        Ok(controller) => controller,
        Err(error) => {
            setup.observed.borrow_mut().failure = Some(format!("{error}: {:?}", std::error::Error::source(&error)));
            return Ok(());
        }
    };
    {
        let mut observed = setup.observed.borrow_mut();
        observed.life += 1;
        observed.controller = Some(controller.clone());
    }
    let server = Server::builder()
        .add_routes(controller.services())
        .add_service(IdentityService::server(identity, klamm_metadata::feature::supported()));
    let incoming = network::incoming().await?;
    let failed = controller.failed();
    tokio::select! {
        ended = server.serve_with_incoming(incoming) => ended?,
        reason = failed => setup.observed.borrow_mut().failure = Some(reason),
    }
    Ok(())
}
