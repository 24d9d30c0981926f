//! A network that can be broken, for real processes. Every host is a network namespace whose only way out is a TUN
//! device, and a thread of this program forwards or drops each packet between them.
//!
//! ```text
//!  node 1 (its own kernel stack)     node 2                       this program (host 100)
//!    │ 10.77.0.1                       │ 10.77.0.2                  │ 10.77.0.100
//!  [TUN] ──────────────┐             [TUN] ──────────┐            [TUN] ─────────┐
//!                      └────► forwarder: PacketRules::judge(now, from, to, packet) ◄─────┘
//! ```
//!
//! `packet_rules` decides what happens to a packet, as values; `forwarder` reads and writes it. The program must first
//! enter its own namespace ([`enter_own_namespace`]), so that the machine's network is never touched and everything
//! ends with the program, even after SIGKILL. There is no name resolution.
//!
//! ```no_run
//! use klamm_faults::network::{Link, Network, enter_own_namespace};
//! use klamm_faults::{Member, Placement, Roles};
//!
//! # fn main() -> anyhow::Result<()> {
//! enter_own_namespace()?; // The first line of `main`.
//! let network = Network::new(7)?;
//! let host = network.host(1)?;
//! let mut member = Member::new(1, Roles::Both);
//! member.placement = Placement {
//!     address: host.address().into(),
//!     prefix: host.prefix(),
//! };
//! network.set(1, 2, Link::cut());
//! # Ok(())
//! # }
//! ```
//!
//! The overhead is small: on two busy cores one connection carried 180 MB/s with 1.8 s of processor time per GB,
//! including both kernels' TCP and both programs, and a round trip took 40 µs longer than over loopback (`cargo test -p
//! klamm-faults --test network -- measure`).
//!
//! Not supported: IPv6, host names, addresses outside its own range, and more than one network at a time in a program.

mod forwarder;
mod namespace;
mod packet;
mod packet_rules;

use std::ffi::{OsStr, OsString};
use std::net::Ipv4Addr;
use std::process::Command;
use std::sync::Arc;
use std::thread::JoinHandle;

use anyhow::{Context, ensure};
use parking_lot::Mutex;

use forwarder::{Forwarder, Shared};
use namespace::Namespace;
use packet_rules::PacketRules;

pub use namespace::{enter_own_namespace, is_inside};
pub use packet_rules::{Counters, HELD_BACK, Link, Rate, Refusal};

/// The host id of this program.
pub const CLIENT: i32 = 100;

/// Hosts and the links between them. Dropping it ends the forwarder: no packet arrives any more.
pub struct Network {
    shared: Arc<Shared>,
    forwarder: Option<JoinHandle<()>>,
    ids: Mutex<Vec<i32>>,
}

/// A host of the network. It exists as long as the network; processes can be started in it as long as this value lives.
pub struct Host {
    id: i32,
    namespace: Namespace,
}

impl Network {
    /// Creates the network, with this program as host [`CLIENT`]. The seed determines all random decisions.
    pub fn new(seed: u64) -> anyhow::Result<Network> {
        ensure!(is_inside()?, "this program is in the machine's own network namespace");
        let shared = Arc::new(Shared::new(PacketRules::new(seed))?);
        let forwarder = Forwarder::new(shared.clone());
        let thread = std::thread::Builder::new().name("network".to_owned());
        let network = Network {
            forwarder: Some(thread.spawn(|| forwarder.run()).context("starting the forwarder")?),
            ids: Mutex::new(vec![CLIENT]),
            shared,
        };
        network.shared.join(CLIENT, namespace::here(address_of(CLIENT)?)?);
        Ok(network)
    }

    /// Adds a host with an id from 1 to 254.
    pub fn host(&self, id: i32) -> anyhow::Result<Host> {
        let address = address_of(id)?;
        let mut ids = self.ids.lock();
        ensure!(!ids.contains(&id), "host {id} already exists");
        let (namespace, device) =
            namespace::in_new_namespace(address).with_context(|| format!("creating host {id}"))?;
        self.shared.join(id, device);
        ids.push(id);
        Ok(Host { id, namespace })
    }

    /// The address of this program.
    pub fn client(&self) -> Ipv4Addr {
        Ipv4Addr::new(10, 77, 0, CLIENT as u8)
    }

    /// All hosts, this program included.
    pub fn ids(&self) -> Vec<i32> {
        self.ids.lock().clone()
    }

    /// Sets the link from one host to another; the opposite direction is a separate link.
    pub fn set(&self, from: i32, to: i32, link: Link) {
        self.shared.rules.lock().set(from, to, link);
    }

    /// Ends all faults.
    pub fn clear(&self) {
        self.shared.rules.lock().clear();
    }

    /// Resets every current connection between two hosts at its next packet: both ends get ECONNRESET.
    pub fn reset(&self, one: i32, other: i32) {
        self.shared.rules.lock().reset(one, other);
    }

    /// The counters of the link from one host to another.
    pub fn counters(&self, from: i32, to: i32) -> Counters {
        self.shared.rules.lock().counters(from, to)
    }

    /// The sum of the counters of all links.
    pub fn total(&self) -> Counters {
        self.shared.rules.lock().total()
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        self.shared.end();
        if let Some(forwarder) = self.forwarder.take() {
            // It can only panic because of a bug, and the panic has already been printed.
            let _ = forwarder.join();
        }
    }
}

impl Host {
    pub fn id(&self) -> i32 {
        self.id
    }

    pub fn address(&self) -> Ipv4Addr {
        Ipv4Addr::new(10, 77, 0, self.id as u8)
    }

    /// A command that runs a program in this host, as [`Host::prefix`] does.
    pub fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new("nsenter");
        command.args(&self.prefix()[1..]).arg(program);
        command
    }

    /// The words to put before a command line to run it in this host. The process keeps its id and its parent.
    pub fn prefix(&self) -> Vec<OsString> {
        let mut net = OsString::from("--net=");
        net.push(self.namespace.path());
        vec!["nsenter".into(), net, "--".into()]
    }
}

fn address_of(id: i32) -> anyhow::Result<Ipv4Addr> {
    let last = u8::try_from(id).ok().filter(|last| (1..=254).contains(last));
    let last = last.with_context(|| format!("a host id must be 1 to 254, not {id}"))?;
    Ok(Ipv4Addr::new(10, 77, 0, last))
}

/// The host that has this address.
fn host_of(address: Ipv4Addr) -> Option<i32> {
    match address.octets() {
        [10, 77, 0, last @ 1..=254] => Some(last.into()),
        _ => None,
    }
}
