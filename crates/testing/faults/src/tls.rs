//! Certificates for a cluster whose connections all use TLS.

use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use serde::Deserialize;
use tokio::process::Command;

use crate::fleet::{Member, Program};

/// The files that `klamm security init` has made, those of the nodes in the order in which they were named.
#[derive(Deserialize)]
struct Made {
    ca: PathBuf,
    files: Vec<PathBuf>,
}

/// Makes a CA with a certificate for each member, and gives the members the settings that use them, for clients and for
/// each other. Returns the file with the CA, which clients need.
pub async fn secure(program: &Program, folder: &Path, members: &mut [Member]) -> anyhow::Result<PathBuf> {
    let Program::Klamm(program) = program else {
        bail!("only Klamm nodes can be given certificates");
    };
    let mut command = Command::new(program);
    command.args(["--output", "json", "security", "init"]);
    command.arg(folder.join("certificates"));
    for member in members.iter() {
        command
            .arg("--node")
            .arg(format!("{}={}", member.id, member.placement.address));
    }
    let done = command.output().await.context("starting klamm security init")?;
    let error = String::from_utf8_lossy(&done.stderr);
    ensure!(done.status.success(), "making certificates: {}", error.trim());
    let made: Made = serde_json::from_slice(&done.stdout).context("parsing the output of klamm security init")?;
    ensure!(
        made.files.len() == members.len(),
        "expected one certificate for each node"
    );
    for (member, file) in members.iter_mut().zip(&made.files) {
        member.settings.extend(settings(file, &made.ca));
    }
    Ok(made.ca)
}

fn settings(file: &Path, ca: &Path) -> [String; 5] {
    let (file, ca) = (file.display(), ca.display());
    [
        "listener_security_protocol_map=HOST:SSL".to_owned(),
        format!("ssl_keystore_location={file}"),
        "grpc_tls=required".to_owned(),
        format!("grpc_ssl_keystore_location={file}"),
        format!("grpc_ssl_truststore_location={ca}"),
    ]
}
