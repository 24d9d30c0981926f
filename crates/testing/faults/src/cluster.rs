//! The cluster under test: processes that this program starts, or a running cluster, such as containers, whose nodes
//! are signalled and started by the user's commands.

use std::path::PathBuf;
use std::process::Stdio;

use anyhow::{Context, bail, ensure};
use rustix::process::Signal;
use tokio::process::Command;

use crate::fleet::Fleet;

/// A cluster under test.
pub enum Cluster {
    Own(Fleet),
    Foreign(Foreign),
}

/// How to reach and control a running cluster of three nodes, each a broker and a controller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Foreign {
    /// `HOST:PORT,…`, for clients.
    pub bootstrap: String,
    /// Shell command that sends the signal `$SIGNAL` (KILL, TERM, STOP, CONT) to node `$NODE`.
    pub signal: String,
    /// Shell command that starts node `$NODE` after it has ended.
    pub start: String,
}

impl Cluster {
    pub fn bootstrap(&self) -> String {
        match self {
            Cluster::Own(fleet) => fleet.bootstrap(),
            Cluster::Foreign(foreign) => foreign.bootstrap.clone(),
        }
    }

    /// Sends a signal to all these nodes, as close together as possible.
    pub async fn signal(&self, nodes: &[i32], signal: Signal) -> anyhow::Result<()> {
        match self {
            Cluster::Own(fleet) => fleet.signal(nodes, signal),
            Cluster::Foreign(foreign) => {
                let name = name_of(signal)?;
                for node in nodes {
                    sh(&foreign.signal, [("NODE", node.to_string().as_str()), ("SIGNAL", name)]).await?;
                }
                Ok(())
            }
        }
    }

    /// Waits until nodes have ended. For a running cluster, the start command has to wait instead.
    pub async fn ended(&mut self, nodes: &[i32]) -> anyhow::Result<()> {
        if let Cluster::Own(fleet) = self {
            for &node in nodes {
                fleet.ended(node).await?;
            }
        }
        Ok(())
    }

    /// Starts nodes that have ended, and waits until they are ready.
    pub async fn start(&mut self, nodes: &[i32]) -> anyhow::Result<()> {
        match self {
            Cluster::Own(fleet) => fleet.start(nodes).await,
            Cluster::Foreign(foreign) => {
                for node in nodes {
                    sh(&foreign.start, [("NODE", &node.to_string())]).await?;
                }
                Ok(())
            }
        }
    }

    /// Adds the nodes that have died to an error, which is usually just a timeout.
    pub fn explain(&mut self, error: anyhow::Error) -> anyhow::Error {
        match self {
            Cluster::Own(fleet) => fleet
                .unexpected_exits()
                .into_iter()
                .rfold(error, anyhow::Error::context),
            Cluster::Foreign(_) => error,
        }
    }

    /// A node's data directory.
    pub fn data(&self, node: i32) -> anyhow::Result<PathBuf> {
        Ok(self.own()?.data(node))
    }

    /// The address of a node's controller.
    pub fn grpc(&self, node: i32) -> anyhow::Result<String> {
        self.own()?.grpc(node)
    }

    /// A node's HTTP address.
    pub fn http(&self, node: i32) -> anyhow::Result<String> {
        self.own()?.http(node)
    }

    pub(crate) fn own(&self) -> anyhow::Result<&Fleet> {
        match self {
            Cluster::Own(fleet) => Ok(fleet),
            Cluster::Foreign(_) => bail!("this fault works only on nodes that klamm-faults has started"),
        }
    }
}

fn name_of(signal: Signal) -> anyhow::Result<&'static str> {
    let names = [
        (Signal::KILL, "KILL"),
        (Signal::TERM, "TERM"),
        (Signal::STOP, "STOP"),
        (Signal::CONT, "CONT"),
    ];
    let found = names.into_iter().find(|(known, _)| *known == signal);
    Ok(found.context("no fault sends this signal")?.1)
}

/// Runs a command to its end. If it fails, the error contains its standard error output.
pub async fn sh<V: AsRef<str>>(command: &str, variables: impl IntoIterator<Item = (&str, V)>) -> anyhow::Result<()> {
    let mut shell = Command::new("sh");
    shell.args(["-c", command]).stdin(Stdio::null());
    for (name, value) in variables {
        shell.env(name, value.as_ref());
    }
    let output = shell.output().await.context("starting sh")?;
    ensure!(
        output.status.success(),
        "the command {command:?} exited with {}: {}",
        output.status,
        String::from_utf8_lossy(&output.stderr).trim()
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn foreign(signal: &str, start: &str) -> Cluster {
        Cluster::Foreign(Foreign {
            bootstrap: "localhost:1".to_owned(),
            signal: signal.to_owned(),
            start: start.to_owned(),
        })
    }

    #[tokio::test]
    async fn commands_are_told_whom_to_hit_and_how() {
        let mut cluster = foreign(r#"test "$NODE $SIGNAL" = "2 KILL""#, r#"test "$NODE" = 2"#);
        cluster.signal(&[2], Signal::KILL).await.unwrap();
        cluster.start(&[2]).await.unwrap();
        assert!(cluster.signal(&[2], Signal::TERM).await.is_err());
        assert!(cluster.start(&[2, 3]).await.is_err());
        assert!(cluster.data(1).is_err());
    }

    #[tokio::test]
    async fn a_command_that_fails_says_why() {
        let cluster = foreign("echo no such container >&2; exit 1", "");
        let error = cluster.signal(&[1], Signal::STOP).await.unwrap_err().to_string();
        assert!(error.contains("no such container"), "{error}");
    }
}
