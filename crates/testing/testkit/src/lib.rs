//! Clusters for tests and examples: real nodes on free ports of 127.0.0.1, in a temporary folder.
//!
//! [`Launch`] starts a [`DevCluster`], whose nodes are processes of the `klamm` binary. A test can break its nodes and
//! make requests fail, with the methods of [`Control`]. [`Check`] judges a whole program.
//!
//! ```no_run
//! use klamm_testkit::{Fault, FaultKind, Launch, Target};
//!
//! # async fn example() -> Result<(), klamm_testkit::Error> {
//! let cluster = Launch::new().nodes(3).start().await?;
//! cluster.create_topic("orders").await?;
//! let fault = cluster.inject(Fault::new(FaultKind::LoseAck).topic("orders")).await?;
//! // The application writes an order to `cluster.bootstrap()` here.
//! cluster.wait_for_fault(&fault).await?;
//! cluster.kill(Target::leader("orders", 0)).await?;
//! assert_eq!(cluster.read("orders").await?.len(), 1);
//! # Ok(())
//! # }
//! ```
//!
//! A [`Cluster`] runs within this process, so it needs no binary, but its nodes cannot be killed. It needs the
//! default feature `in-process`, which compiles the whole server.
//!
//! ```
//! # tokio::runtime::Runtime::new().unwrap().block_on(async {
//! let cluster = klamm_testkit::Cluster::start().await?;
//! let client = klamm_client::Client::connect(klamm_client::ClientConfig::new(cluster.bootstrap())).await?;
//! client.admin().create_topic(klamm_client::admin::NewTopic::new("orders")).await?;
//! cluster.stop().await;
//! # Ok::<(), anyhow::Error>(())
//! # }).unwrap();
//! ```

mod check;
#[cfg(feature = "in-process")]
mod in_process;

pub use check::Check;
#[cfg(feature = "in-process")]
pub use in_process::Cluster;
pub use klamm_control::{
    Access, Action, AddNode, AnyFault, AnyFaultKind, Code, Control, CreatedTopic, DevCluster, Error, Event, EventKind,
    Fault, FaultKind, Header, Info, InjectedFault, Launch, NewRecord, NewTopic, Node as DevNode, OffsetRange, Position,
    Problem, Read, ReadTrace, Record, Security, SlowNode, State, Target, TraceEntry, WaitForConsumers, WaitForFault,
};
pub use klamm_verify::application::{Cause, Guarantee, Judgement, Report, Verdict};
