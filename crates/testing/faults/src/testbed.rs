//! Sets up what a fault needs: a cluster with the right roles, disks and network. Disks and networks are created before
//! the processes start, and removed after they have ended.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, bail};
use klamm_client::Security;
use tokio::sync::{Mutex, MutexGuard};

use crate::cluster::Cluster;
use crate::diagnosis::{Doctor, Expected};
use crate::disk::Speed;
use crate::environment::Environment;
use crate::fault::{FOURTH_BROKER, Fault, LinkFault, Need, RACK_AWARE, Shape, Ways};
use crate::fleet::{Fleet, Member, Program, Roles};
use crate::network::{CLIENT, Host, Link, Network, Rate};
use crate::node_disk::{BreakableDisk, SmallDisk};
use crate::node_limits::{MemoryLimit, files_prefix};
use crate::{node_clock, tls};

/// The first id of controllers that are not brokers.
const FIRST_CONTROLLER: i32 = 101;

/// Enough for a catch-up of several seconds on a small machine.
pub const BEHIND_BYTES: u64 = 1 << 30;

/// By then the cluster has settled after the first connections, elections and batches.
const STEADY: u64 = 30;

/// A program can have only one network at a time.
static NETWORK: Mutex<()> = Mutex::const_new(());

/// How the nodes of a fresh cluster are started, whatever the fault.
#[derive(Clone, Copy, Debug)]
pub struct Setup<'a> {
    pub program: &'a Program,
    pub folder: &'a Path,
    /// Further settings of every node.
    pub settings: &'a [String],
    /// Whether all connections use TLS, those between nodes, too.
    pub tls: bool,
    pub environment: Environment,
    /// Chooses the data threads of each node and start.
    pub seed: u64,
}

/// A cluster with its disks and network. Dropping it ends the processes first, then their disks and network.
pub struct Testbed {
    pub cluster: Cluster,
    /// How clients connect.
    pub security: Security,
    /// How much is written while a broker is down that is to fall behind.
    pub behind_bytes: u64,
    /// Acknowledgements that each partition needs before a fault; a third as many are needed at the end.
    pub steady: u64,
    /// Whether runs last long enough to fill [`crate::Seen::timeline`].
    pub records_timeline: bool,
    /// `None` unless this program has started Klamm's nodes.
    doctor: Option<Doctor>,
    shape: Shape,
    mounts: Mounts,
    network: Option<Net>,
    _memory_limits: Vec<MemoryLimit>,
}

/// The mounts of a cluster.
#[derive(Default)]
struct Mounts {
    /// The disk of each node that faults hit.
    of_nodes: BTreeMap<i32, BreakableDisk>,
    /// The first disks of nodes that have two.
    spared: Vec<BreakableDisk>,
    bucket: Option<BreakableDisk>,
    small: BTreeMap<i32, SmallDisk>,
}

impl Mounts {
    fn new(need: Need, speed: Option<Speed>, folder: &Path, members: &mut [Member]) -> anyhow::Result<Mounts> {
        let mut mounts = Mounts::default();
        if need == Need::Bucket {
            let bucket = mounts
                .bucket
                .insert(BreakableDisk::mount(&folder.join("bucket"), None)?);
            let setting = format!("bucket_url=file://{}", bucket.at().display());
            members
                .iter_mut()
                .for_each(|member| member.settings.push(setting.clone()));
        }
        for member in members {
            let data = Fleet::data_in(folder, member.id);
            let is_fuse = speed.is_some() || matches!(need, Need::BreakableDisks | Need::TwoDisks);
            if need == Need::SmallDisks {
                let at = if is_fuse { &BreakableDisk::backing(&data) } else { &data };
                mounts.small.insert(member.id, SmallDisk::mount(at)?);
            }
            if !is_fuse {
                continue;
            }
            let mut disk = BreakableDisk::mount(&data, speed)?;
            member.placement.prefix.extend(disk.prefix());
            if need == Need::TwoDisks {
                mounts.spared.push(disk);
                disk = BreakableDisk::mount(&data.with_file_name("data-2"), speed)?;
                member.settings.push(format!("more_data_dirs={}", disk.at().display()));
            }
            mounts.of_nodes.insert(member.id, disk);
        }
        Ok(mounts)
    }
}

/// The network, its hosts and the lock that keeps other networks out.
struct Net {
    network: Network,
    environment: Environment,
    _hosts: Vec<Host>,
    _turn: MutexGuard<'static, ()>,
}

impl Testbed {
    /// Starts a fresh cluster for a fault.
    pub async fn new(fault: &Fault, setup: Setup<'_>) -> anyhow::Result<Testbed> {
        let Setup {
            program,
            folder,
            environment,
            ..
        } = setup;
        let mut members = match fault.shape {
            Shape::Combined => members(1, Roles::Both),
            Shape::FourBrokers => [members(1, Roles::Both), vec![Member::new(FOURTH_BROKER, Roles::Broker)]].concat(),
            Shape::Apart => [members(1, Roles::Broker), members(FIRST_CONTROLLER, Roles::Controller)].concat(),
        };
        let memory_limits = limit(&environment, &mut members)?;
        let mut network = None;
        if fault.need == Need::Network || environment.needs_network() {
            network = Some(Net::new(environment, &mut members).await?);
        }
        let mounts = Mounts::new(fault.need, environment.disk(), folder, &mut members)?;
        if fault.need == Need::Clocks {
            let Program::Klamm(program) = program else {
                bail!("only Klamm's clocks can be set")
            };
            for member in &mut members {
                let prefix = node_clock::install(program, &Fleet::data_in(folder, member.id))?;
                member.placement.prefix.extend(prefix);
            }
        }
        let (security, doctor) = clients(setup, &mut members).await?;
        for member in &mut members {
            member
                .settings
                .extend(fault.settings.iter().map(|&setting| setting.to_owned()));
            if fault.settings.contains(&RACK_AWARE) {
                member.settings.push(format!("rack={}", rack_of(member.id)));
            }
            member.settings.extend_from_slice(setup.settings);
        }
        let mut fleet = Fleet::new(program.clone(), folder, members)?;
        // A node with little memory or few descriptors derives the threads that it can afford.
        if environment.memory_mib().is_none() && environment.files().is_none() {
            let of_fault = |seed: u64, byte: u8| seed.wrapping_mul(31).wrapping_add(byte.into());
            fleet.vary_threads(fault.name.bytes().fold(setup.seed, of_fault));
        }
        if let Err(error) = fleet.start_all().await {
            fleet.kill_all().await;
            return Err(error);
        }
        Ok(Testbed {
            cluster: Cluster::Own(fleet),
            security,
            behind_bytes: BEHIND_BYTES,
            steady: STEADY,
            records_timeline: false,
            doctor,
            shape: fault.shape,
            _memory_limits: memory_limits,
            mounts,
            network,
        })
    }

    /// Uses a running cluster.
    pub fn external(cluster: Cluster) -> Testbed {
        Testbed {
            cluster,
            security: Security::default(),
            behind_bytes: BEHIND_BYTES,
            steady: STEADY,
            records_timeline: false,
            doctor: None,
            shape: Shape::Combined,
            _memory_limits: Vec::new(),
            mounts: Mounts::default(),
            network: None,
        }
    }

    /// Ends the nodes that this program has started, and removes their disks and network.
    pub async fn end(mut self) {
        // A process that waits for a stalled disk can't be killed.
        let disks = self.mounts.of_nodes.values().chain(&self.mounts.bucket);
        disks.for_each(BreakableDisk::mend);
        if let Cluster::Own(fleet) = &mut self.cluster {
            fleet.kill_all().await;
        }
    }

    pub(crate) fn runs_own_klamm(&self) -> bool {
        self.doctor.is_some()
    }

    /// Checks what `klamm doctor` says, given the addresses of the healthy brokers.
    pub(crate) async fn diagnose(&self, expected: Expected) -> anyhow::Result<()> {
        let Some(doctor) = &self.doctor else { return Ok(()) };
        let bootstrap = self.cluster.own()?.bootstrap_without(expected.culprit());
        doctor.check(&bootstrap, expected).await
    }

    pub fn small_disk(&self, node: i32) -> anyhow::Result<&SmallDisk> {
        let disk = self.mounts.small.get(&node);
        disk.with_context(|| format!("node {node} has no small disk"))
    }

    pub fn breakable_disk(&mut self, node: i32) -> anyhow::Result<&mut BreakableDisk> {
        let disk = self.mounts.of_nodes.get_mut(&node);
        disk.with_context(|| format!("node {node} has no breakable disk"))
    }

    pub fn bucket(&self) -> anyhow::Result<&BreakableDisk> {
        self.mounts.bucket.as_ref().context("the cluster has no bucket")
    }

    fn net(&self) -> anyhow::Result<&Net> {
        self.network.as_ref().context("the nodes have no network of their own")
    }

    pub fn set_link_fault(&self, ways: Ways, link_fault: LinkFault, victims: &[i32]) -> anyhow::Result<()> {
        let Net {
            network, environment, ..
        } = self.net()?;
        let nodes: Vec<i32> = network.ids().into_iter().filter(|id| *id != CLIENT).collect();
        let first_controller = match self.shape {
            Shape::Combined | Shape::FourBrokers => i32::MIN,
            Shape::Apart => FIRST_CONTROLLER,
        };
        let controllers: Vec<i32> = nodes.iter().copied().filter(|id| *id >= first_controller).collect();
        for (from, to) in links(ways, victims, &nodes, &controllers) {
            let grpc: Option<SocketAddr> = self.cluster.grpc(to).ok().and_then(|address| address.parse().ok());
            network.set(from, to, link(link_fault, environment.link(from, to), grpc));
        }
        Ok(())
    }

    /// Resets all connections between all hosts.
    pub fn reset(&self) -> anyhow::Result<()> {
        let network = &self.net()?.network;
        let ids = network.ids();
        for (index, &one) in ids.iter().enumerate() {
            ids[..index].iter().for_each(|&other| network.reset(one, other));
        }
        Ok(())
    }

    pub fn clear(&self) -> anyhow::Result<()> {
        self.net()?.clear();
        Ok(())
    }
}

impl Net {
    /// Moves every member to a host of its own.
    async fn new(environment: Environment, members: &mut [Member]) -> anyhow::Result<Net> {
        let turn = NETWORK.lock().await;
        let network = Network::new(rand::random())?;
        let mut hosts = Vec::new();
        for member in members {
            let host = network.host(member.id)?;
            member.placement.address = host.address().into();
            member.placement.prefix.extend(host.prefix());
            hosts.push(host);
        }
        let net = Net {
            network,
            environment,
            _hosts: hosts,
            _turn: turn,
        };
        net.clear();
        Ok(net)
    }

    /// Ends all faults, which leaves the links of the environment.
    fn clear(&self) {
        self.network.clear();
        let ids = self.network.ids();
        for (from, to) in pairs(&ids, &ids) {
            self.network.set(from, to, self.environment.link(from, to));
        }
    }
}

/// Secures the members if the setup has TLS, and returns how the load and `klamm doctor` connect.
async fn clients(setup: Setup<'_>, members: &mut [Member]) -> anyhow::Result<(Security, Option<Doctor>)> {
    let ca = if setup.tls {
        Some(tls::secure(setup.program, setup.folder, members).await?)
    } else {
        None
    };
    let doctor = match setup.program {
        Program::Klamm(program) => Some(Doctor::new(program, ca.as_deref())?),
        Program::Peer(_) => None,
    };
    let security = ca.map(|ca| Security::tls().truststore(ca));
    Ok((security.unwrap_or_default(), doctor))
}

/// Gives each member the environment's limits on files and memory.
fn limit(environment: &Environment, members: &mut [Member]) -> anyhow::Result<Vec<MemoryLimit>> {
    let mut limits = Vec::new();
    for member in members {
        if let Some(count) = environment.files() {
            member.placement.prefix.extend(files_prefix(count));
        }
        if let Some(mib) = environment.memory_mib() {
            let limit = MemoryLimit::new(mib)?;
            member.placement.prefix.extend(limit.prefix());
            limits.push(limit);
        }
    }
    Ok(limits)
}

pub fn rack_of(node: i32) -> String {
    format!("rack-{node}")
}

fn members(first: i32, roles: Roles) -> Vec<Member> {
    (first..first + 3).map(|id| Member::new(id, roles)).collect()
}

/// All links, as pairs of sender and receiver, that `ways` stands for.
fn links(ways: Ways, victims: &[i32], nodes: &[i32], controllers: &[i32]) -> Vec<(i32, i32)> {
    let others: Vec<i32> = nodes.iter().copied().filter(|node| !victims.contains(node)).collect();
    let everybody: Vec<i32> = nodes.iter().copied().chain([CLIENT]).collect();
    match ways {
        Ways::ToOtherNodes => both(victims, &others),
        Ways::FromVictims => pairs(victims, &others),
        Ways::TowardsVictims => pairs(&others, victims),
        Ways::ToAddresses => pairs(&everybody, victims),
        Ways::ToControllers => both(victims, controllers),
        Ways::ToClients => both(victims, &[CLIENT]),
        Ways::AmongVictims => pairs(victims, victims),
        Ways::Everywhere => pairs(&everybody, &everybody),
    }
}

fn pairs(from: &[i32], to: &[i32]) -> Vec<(i32, i32)> {
    let all = from.iter().flat_map(|&one| to.iter().map(move |&other| (one, other)));
    all.filter(|(one, other)| one != other).collect()
}

fn both(some: &[i32], others: &[i32]) -> Vec<(i32, i32)> {
    [pairs(some, others), pairs(others, some)].concat()
}

/// The link `usual` under a fault. `grpc` is the receiver's address, if the receiver is a node.
fn link(link_fault: LinkFault, usual: Link, grpc: Option<SocketAddr>) -> Link {
    match link_fault {
        LinkFault::Cut => Link::cut(),
        LinkFault::GrpcPortBlocked => Link {
            blocked_port: grpc.map(|address| address.port()),
            ..usual
        },
        LinkFault::Storm => Link {
            loss: 0.3,
            delay: usual.delay + Duration::from_millis(200),
            jitter: Duration::from_millis(100),
            duplicate: 0.05,
            reorder: 0.1,
            corrupt: 0.01,
            ..usual
        },
        LinkFault::Lossy => Link { loss: 0.1, ..usual },
        LinkFault::Narrow => Link {
            rate: Some(Rate::bits(1_000_000)),
            ..usual
        },
        LinkFault::Slow => Link {
            rate: Some(Rate::bits(4_000_000)),
            ..usual
        },
        LinkFault::Refused(refusal) => Link {
            refusal: Some(refusal),
            ..usual
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ways_are_those_that_are_named() {
        let of = |meant, victims: &[i32]| links(meant, victims, &[1, 2, 3], &[1, 2, 3]);
        assert_eq!(of(Ways::FromVictims, &[2]), [(2, 1), (2, 3)]);
        assert_eq!(of(Ways::TowardsVictims, &[2]), [(1, 2), (3, 2)]);
        assert_eq!(of(Ways::ToAddresses, &[2]), [(1, 2), (3, 2), (CLIENT, 2)]);
        assert_eq!(of(Ways::ToOtherNodes, &[2]), [(2, 1), (2, 3), (1, 2), (3, 2)]);
        assert_eq!(of(Ways::ToClients, &[2]), [(2, CLIENT), (CLIENT, 2)]);
        assert_eq!(of(Ways::AmongVictims, &[1, 3]), [(1, 3), (3, 1)]);
        assert_eq!(of(Ways::Everywhere, &[2]).len(), 12);
        let apart = links(Ways::ToControllers, &[2], &[1, 2, 101, 102], &[101, 102]);
        assert_eq!(apart, [(2, 101), (2, 102), (101, 2), (102, 2)]);
    }
}
