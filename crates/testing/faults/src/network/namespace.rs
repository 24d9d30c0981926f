//! Network namespaces, each with a TUN device. The whole program moves into its own one, so that it never touches the
//! machine's network and its mounts vanish with it. Those of the hosts exist as long as their file handles, so they
//! vanish when the process that holds them ends.

use std::ffi::OsString;
use std::fs::{File, OpenOptions};
use std::io::Write;
use std::net::Ipv4Addr;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::thread;

use anyhow::{Context, bail, ensure};
use rustix::fs::OFlags;
use rustix::ioctl::{Opcode, Updater, ioctl, opcode};
use rustix::thread::{UnshareFlags, unshare_unsafe};

/// Holds the namespace that the program came from. Not named `KLAMM_…`, since a node would read that as a setting.
const LEFT: &str = "FAULTS_LEFT_NETWORK";
const NAMESPACE: &str = "/proc/self/ns/net";

/// Restarts the program in its own network namespace, which has only a loopback device, and in its own mount namespace,
/// whose mounts nobody else sees. Call it first thing in `main`, before any thread is started. In the restarted program
/// it returns at once. If the machine lacks something, it returns an error that says what, and the program goes on in
/// the old namespaces.
///
/// Without root the program gets a user namespace too, in which it is root.
pub fn enter_own_namespace() -> anyhow::Result<()> {
    let here = namespace()?;
    if let Some(left) = std::env::var_os(LEFT) {
        ensure!(left != here, "`unshare` did not create a network namespace");
        return loopback_up();
    }
    ensure_tools()?;
    let unshare = unshare_arguments();
    let probe = Command::new("unshare")
        .args(&unshare)
        .arg("true")
        .stdin(Stdio::null())
        .output()
        .context("starting `unshare`")?;
    let said = String::from_utf8_lossy(&probe.stderr);
    ensure!(
        probe.status.success(),
        "a network namespace can't be created here: {}",
        said.trim()
    );
    let program = std::env::current_exe().context("finding this program")?;
    let failed = Command::new("unshare")
        .args(&unshare)
        .arg(program)
        .args(std::env::args_os().skip(1))
        .env(LEFT, here)
        .exec();
    Err(failed).context("restarting this program with `unshare`")
}

/// Whether the program runs in its own network namespace.
pub fn is_inside() -> anyhow::Result<bool> {
    let here = namespace()?;
    Ok(std::env::var_os(LEFT).is_some_and(|left| left != here))
}

fn namespace() -> anyhow::Result<OsString> {
    let link = std::fs::read_link(NAMESPACE).context("identifying the network namespace")?;
    Ok(link.into_os_string())
}

fn unshare_arguments() -> Vec<&'static str> {
    if rustix::process::geteuid().is_root() {
        vec!["--mount", "--net", "--"]
    } else {
        vec!["--user", "--map-root-user", "--mount", "--net", "--"]
    }
}

/// Fails with a list of the tools and devices that are missing.
fn ensure_tools() -> anyhow::Result<()> {
    let mut missing = Vec::new();
    for (tool, package) in [("unshare", "util-linux"), ("nsenter", "util-linux"), ("ip", "iproute2")] {
        let mut command = Command::new(tool);
        command
            .arg("-V")
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        if command.status().is_err() {
            missing.push(format!("`{tool}` ({package})"));
        }
    }
    if let Err(error) = std::fs::File::options().read(true).write(true).open(TUN) {
        missing.push(format!("{} ({error})", TUN));
    }
    if !missing.is_empty() {
        bail!("missing: {}", missing.join(", "));
    }
    Ok(())
}

/// The kernel's device for creating TUN interfaces.
const TUN: &str = "/dev/net/tun";
const NAME: &str = "klamm0";
/// Large, so that a gigabyte takes only 110,000 packets: each costs two system calls.
pub const MTU: usize = 9000;
/// Packets that may wait for the forwarder before the kernel drops some.
const QUEUE_PACKETS: usize = 5000;

/// The only way out of a namespace: packets that its processes send are read from it, and packets written to it reach
/// them.
pub struct Device {
    pub tun: File,
}

/// A network namespace, kept alive by its file handle.
pub struct Namespace(OwnedFd);

impl Namespace {
    /// A path by which other processes can enter it while this value lives.
    pub fn path(&self) -> PathBuf {
        PathBuf::from(format!("/proc/{}/fd/{}", std::process::id(), self.0.as_raw_fd()))
    }
}

/// Creates a namespace with a device that has this address.
pub fn in_new_namespace(address: Ipv4Addr) -> anyhow::Result<(Namespace, Device)> {
    // Only this thread enters the namespace; the file handle keeps it alive after the thread has ended.
    let work = move || -> anyhow::Result<(Namespace, Device)> {
        // SAFETY: only the network namespace is unshared; the table of file handles stays the one of all threads.
        #[allow(unsafe_code)]
        unsafe { unshare_unsafe(UnshareFlags::NEWNET) }.context("creating a network namespace")?;
        let held = File::open("/proc/thread-self/ns/net").context("holding the network namespace")?;
        Ok((Namespace(held.into()), here(address)?))
    };
    let thread = thread::Builder::new().name("namespace".to_owned()).spawn(work)?;
    thread
        .join()
        .map_err(|_| anyhow::anyhow!("the thread that creates namespaces panicked"))?
}

/// Creates a device with this address in the namespace of the calling thread.
pub fn here(address: Ipv4Addr) -> anyhow::Result<Device> {
    let tun = open(NAME)?;
    let network = "link set lo up\n";
    let device =
        format!("address add {address}/24 dev {NAME}\nlink set {NAME} mtu {MTU} txqueuelen {QUEUE_PACKETS} up\n");
    ip(&[network, &device].concat())?;
    Ok(Device { tun })
}

/// Brings up the loopback device in the namespace of the calling thread.
fn loopback_up() -> anyhow::Result<()> {
    ip("link set lo up\n")
}

/// Runs `ip` commands in the namespace of the calling thread.
fn ip(commands: &str) -> anyhow::Result<()> {
    let mut child = Command::new("ip")
        .args(["-batch", "-"])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .context("starting `ip` (of iproute2)")?;
    let mut stdin = child.stdin.take().context("`ip` has no standard input")?;
    stdin
        .write_all(commands.as_bytes())
        .context("sending commands to `ip`")?;
    drop(stdin);
    let output = child.wait_with_output().context("waiting for `ip`")?;
    let said = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "`ip` failed: {}", said.trim());
    Ok(())
}

/// The argument of `TUNSETIFF`: `struct ifreq` with a name and flags.
#[repr(C)]
struct InterfaceRequest {
    name: [u8; 16],
    flags: u16,
    rest: [u8; 22],
}

/// Plain IP packets, without a header of the device.
const IFF_TUN: u16 = 0x0001;
const IFF_NO_PI: u16 = 0x1000;
/// The request number is computed for an `int`, although a `struct ifreq` is passed.
const TUNSETIFF: Opcode = opcode::write::<i32>(b'T', 202);

fn open(name: &str) -> anyhow::Result<File> {
    let nonblocking = OFlags::NONBLOCK.bits().cast_signed();
    let tun = OpenOptions::new()
        .read(true)
        .write(true)
        .custom_flags(nonblocking)
        .open(TUN)
        .with_context(|| format!("opening {TUN}"))?;
    let mut request = InterfaceRequest {
        name: [0; 16],
        flags: IFF_TUN | IFF_NO_PI,
        rest: [0; 22],
    };
    request.name[..name.len()].copy_from_slice(name.as_bytes());
    // SAFETY: TUNSETIFF reads (and writes back) a `struct ifreq` of 40 bytes, which `InterfaceRequest` is laid out as.
    #[allow(unsafe_code)]
    unsafe { ioctl(&tun, Updater::<TUNSETIFF, _>::new(&mut request)) }.context("creating a TUN device")?;
    Ok(tun)
}
