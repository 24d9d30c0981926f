//! Clients of the quorum, what they asked, and the answers that they got. Each submits one request after another; the
//! first client only reads.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use klamm_metadata_records::requests::UnregisterBrokerRequest;
use klamm_metadata_records::requests::controller_reply::Reply;
use klamm_metadata_records::requests::controller_request::Request;
use klamm_transport::NodeIdentity;
use klamm_types::{Incarnation, NodeId};
use tokio::time::sleep;

use super::report::Timeline;
use super::{below, number};
use crate::ControllerClient;
use crate::tests::harness::registration;

/// No broker has this id.
const NOBODY: i32 = 2_000_000;

#[derive(Clone)]
pub struct Client {
    pub number: u32,
    pub controllers: BTreeMap<NodeId, String>,
    pub history: Rc<RefCell<History>>,
    pub stopping: Rc<Cell<bool>>,
}

impl Client {
    pub fn connect(&self) -> ControllerClient {
        let id = NodeId(1_000_000 + self.number as i32);
        let identity = NodeIdentity::new(id, Incarnation::from_u128(number()), None);
        ControllerClient::new(self.controllers.clone(), identity, super::network::dialer())
            .expect("the addresses are well-formed")
    }

    pub async fn run(self) -> turmoil::Result {
        let client = self.connect();
        let mut broker = 1_000 * self.number as i32;
        while !self.stopping.get() {
            sleep(Duration::from_millis(below(100))).await;
            broker += 1;
            let (kind, request) = self.draw(broker);
            let asked = self.history.borrow_mut().ask(kind);
            let deadline = Duration::from_millis(500 + below(2_000)) + super::sync_time() * 4;
            let answer = client.submit(request, deadline).await;
            let Ok(reply) = answer else { continue };
            let decided = match &reply.reply {
                Some(Reply::RegisterBroker(_) | Reply::UnregisterBroker(_)) => reply.error_code == 0,
                _ => false,
            };
            if decided {
                self.history.borrow_mut().hear(asked, reply.applied_index);
            }
        }
        Ok(())
    }

    fn draw(&self, broker: i32) -> (Kind, Request) {
        if self.number == 1 || below(4) == 0 {
            return (
                Kind::Read,
                Request::UnregisterBroker(UnregisterBrokerRequest { broker: NOBODY }),
            );
        }
        let incarnation: u128 = number();
        (
            Kind::Write(Incarnation::from_u128(incarnation)),
            registration(broker, incarnation, "nowhere:1"),
        )
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Registers a broker of its own. The incarnation identifies the entry.
    Write(Incarnation),
    /// A request that needs no entry.
    Read,
}

#[derive(Clone, Debug)]
pub struct Operation {
    pub kind: Kind,
    /// The largest index that any client knew when this was asked.
    pub floor: u64,
    /// The index in the reply. `None` until there is a reply, and forever if the outcome is unknown.
    pub applied: Option<u64>,
}

#[derive(Default)]
pub struct History {
    pub operations: Vec<Operation>,
    /// The largest index in any reply.
    pub heard: u64,
    pub writes_acknowledged: u64,
    pub voter_changes: u64,
    /// Changes that were refused for lack of a live majority.
    pub unsafe_changes: u64,
    pub operator_is_done: bool,
    /// A broken promise that a client noticed.
    pub broken: Option<String>,
    pub timeline: Timeline,
}

impl History {
    pub fn ask(&mut self, kind: Kind) -> usize {
        let floor = self.heard;
        self.operations.push(Operation {
            kind,
            floor,
            applied: None,
        });
        self.operations.len() - 1
    }

    pub fn hear(&mut self, number: usize, applied: u64) {
        let operation = &mut self.operations[number];
        operation.applied = Some(applied);
        let old = match operation.kind {
            Kind::Write(_) => applied <= operation.floor,
            Kind::Read => applied < operation.floor,
        };
        if old {
            let text = format!("real-time order: {operation:?} was answered from before what had been answered");
            self.broken.get_or_insert(text);
        }
        if matches!(operation.kind, Kind::Write(_)) {
            self.writes_acknowledged += 1;
        }
        self.heard = self.heard.max(applied);
    }

    /// How many writes have had no answer.
    pub fn unknown(&self) -> u64 {
        let writes = self
            .operations
            .iter()
            .filter(|operation| matches!(operation.kind, Kind::Write(_)));
        writes.filter(|operation| operation.applied.is_none()).count() as u64
    }
}
