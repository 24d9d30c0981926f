//! `kafka-storage`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, anyhow, bail, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use klamm_client::Secret;
use klamm_node::config::{NodeConfig, Sources};
use klamm_node::lifecycle::credentials;
use klamm_node::lifecycle::directory::{stored_cluster, stored_ids};
use klamm_security::sasl::scram::{Credential, ITERATIONS_MAX, ITERATIONS_MIN, SALT_BYTES};
use klamm_types::DirectoryId;

use super::Outcome;
use super::configs::scram_mechanism;
use super::server::run_klamm;
use super::text::{join, outln};
use crate::output;

/// The controller's limit for the name and for the salt of a credential.
const FIELD_BYTES_MAX: usize = 1000;

/// Prepare a node's data directory.
#[derive(clap::Parser)]
pub enum Command {
    /// Print a new cluster id.
    RandomUuid,
    /// Store the cluster id in the data directory.
    Format(Format),
    /// Show the ids in the data directory, or fail if it is not formatted.
    Info {
        /// The node's properties file.
        #[arg(long, short, value_name = "FILE")]
        config: PathBuf,
    },
}

#[derive(clap::Args)]
pub struct Format {
    /// The node's properties file.
    #[arg(long, short, value_name = "FILE")]
    config: String,
    /// The cluster id.
    #[arg(long, short = 't', allow_hyphen_values = true)]
    cluster_id: String,
    /// Succeed without a change if the directory is already formatted.
    #[arg(long, short = 'g')]
    ignore_formatted: bool,
    /// Create a user at the first start, as in 'SCRAM-SHA-256=[name=alice,password=secret]'; may be repeated.
    #[arg(long, short = 'S', value_name = "CREDENTIAL")]
    add_scram: Vec<String>,
    /// Check that the properties file names these controllers.
    #[arg(long, short = 'I', value_name = "ID@HOST:PORT:DIRECTORY,…", value_delimiter = ',')]
    initial_controllers: Vec<String>,
    /// Has no effect: the properties file determines the controllers.
    #[arg(long = "standalone", short = 's')]
    _standalone: bool,
    /// Has no effect: the properties file determines the controllers.
    #[arg(long = "no-initial-controllers", short = 'N')]
    _no_initial_controllers: bool,
    /// Has no effect: Klamm has its own metadata levels.
    #[arg(long = "release-version", short = 'r', value_name = "VERSION")]
    _release_version: Option<String>,
    /// Has no effect: a new cluster starts with all features enabled.
    #[arg(long, short, value_name = "NAME=LEVEL")]
    feature: Vec<String>,
}

pub fn run(command: Command) -> Outcome {
    match command {
        Command::Format(args) => format(&args),
        Command::Info { config } => {
            let mut exit_code = ExitCode::SUCCESS;
            for directory in node_config(&config)?.data_dirs() {
                if info(&directory)? != ExitCode::SUCCESS {
                    exit_code = ExitCode::FAILURE;
                }
            }
            Ok(exit_code)
        }
        Command::RandomUuid => {
            // With the top bit clear, the id cannot start with a dash and be mistaken for a flag.
            outln!("{}", DirectoryId::from_u128(rand::random::<u128>() >> 1))?;
            Ok(ExitCode::SUCCESS)
        }
    }
}

fn node_config(file: &Path) -> anyhow::Result<NodeConfig> {
    let mut sources = Sources::from_environment();
    if file.extension().is_some_and(|ending| ending == "toml") {
        sources.file = Some(file.to_owned());
    } else {
        sources.kafka_file = Some(file.to_owned());
    }
    Ok(sources.load()?.config)
}

fn format(args: &Format) -> Outcome {
    let users: anyhow::Result<Vec<_>> = args.add_scram.iter().map(String::as_str).map(credential).collect();
    let users = users.context("--add-scram")?;
    let config = node_config(Path::new(&args.config))?;
    check_controllers(&args.initial_controllers, &config)?;
    if !args.feature.is_empty() {
        output::note("warning: --feature has no effect: a new cluster starts with all features enabled");
    }
    let is_formatted = |path: &PathBuf| stored_cluster(path).is_ok_and(|stored| stored.is_some());
    let is_kept = args.ignore_formatted && config.data_dirs().iter().any(is_formatted);
    let mut words = vec![
        format!("--config={}", args.config),
        format!("--cluster-id={}", args.cluster_id),
    ];
    words.extend(args.ignore_formatted.then(|| "--ignore-formatted".to_owned()));
    let exit_code = run_klamm("format", &words)?;
    if !users.is_empty() && !is_kept {
        credentials::store(&config.data_dir, &users).context("storing the credentials of --add-scram")?;
    }
    Ok(exit_code)
}

/// A node takes its controllers from its settings. If the list differed, the nodes might form separate clusters.
fn check_controllers(listed: &[String], config: &NodeConfig) -> anyhow::Result<()> {
    let id = |entry: &String| entry.split_once('@')?.0.trim().parse().ok();
    let listed: Option<BTreeSet<i32>> = listed.iter().map(id).collect();
    let listed = listed.context("--initial-controllers takes entries such as 1@host:9093:DIRECTORY")?;
    let configured: BTreeSet<i32> = config.controllers.iter().map(|address| address.node.0).collect();
    ensure!(
        listed.is_empty() || listed == configured,
        "--initial-controllers names the nodes {}, but the settings name {}; list the controllers in \
         controller.quorum.voters",
        join(&listed, ","),
        join(&configured, ",")
    );
    Ok(())
}

/// Parses a value of `--add-scram`. Errors do not quote the text, which contains a password.
fn credential(text: &str) -> anyhow::Result<(String, Credential)> {
    let expected = "expected MECHANISM=[name=NAME,password=PASSWORD]";
    let (mechanism, list) = text.trim().split_once("=[").context(expected)?;
    let hash = scram_mechanism(mechanism).map_err(|error| anyhow!("unknown mechanism: {error}"))?;
    let mut fields = BTreeMap::new();
    for field in list.strip_suffix(']').context(expected)?.split_terminator(',') {
        let (key, value) = field.split_once('=').context(expected)?;
        let unquoted = value.strip_prefix('"').and_then(|rest| rest.strip_suffix('"'));
        fields.insert(key, unquoted.unwrap_or(value));
    }
    let mut decode = |key: &str| {
        let decoded = fields.remove(key).map(|text| STANDARD.decode(text).ok());
        decoded
            .map(|bytes| bytes.with_context(|| format!("{key} is not Base64")))
            .transpose()
    };
    let (salt, salted) = (decode("salt")?, decode("saltedpassword")?);
    let name = fields
        .remove("name")
        .filter(|name| !name.is_empty())
        .context(expected)?;
    let iterations = fields
        .remove("iterations")
        .map_or(Some(ITERATIONS_MIN), |text| text.parse().ok());
    let iterations = iterations
        .filter(|count| (ITERATIONS_MIN..=ITERATIONS_MAX).contains(count))
        .with_context(|| format!("iterations must be between {ITERATIONS_MIN} and {ITERATIONS_MAX}"))?;
    let password = fields.remove("password");
    ensure!(
        fields.is_empty(),
        "the only fields are name, password, salt, saltedpassword and iterations"
    );
    ensure!(
        name.len().max(salt.as_ref().map_or(0, Vec::len)) <= FIELD_BYTES_MAX,
        "the name or the salt is longer than {FIELD_BYTES_MAX} bytes"
    );
    let credential = match (password, salted, salt) {
        (Some(password), _, salt) => {
            let salt = salt.unwrap_or_else(|| rand::random::<[u8; SALT_BYTES]>().to_vec());
            Credential::from_password(hash, &Secret::new(password), salt, iterations)
        }
        (None, Some(salted), Some(salt)) => {
            let length = hash.bytes();
            ensure!(salted.len() == length, "saltedpassword must have {length} bytes");
            Credential::from_salted_password(hash, &salted, salt, iterations)
        }
        _ => bail!("expected a password, or a saltedpassword and its salt"),
    };
    Ok((name.to_owned(), credential))
}

fn info(directory: &Path) -> Outcome {
    let path = directory.display();
    if !directory.is_dir() {
        let problem = if directory.exists() {
            "is not a directory"
        } else {
            "does not exist"
        };
        outln!("Found problem:\n  {path} {problem}\n")?;
        return Ok(ExitCode::FAILURE);
    }
    outln!("Found log directory:\n  {path}\n")?;
    let stored = stored_cluster(directory).and_then(|cluster| Ok(cluster.zip(stored_ids(directory)?)));
    let Some((cluster, (id, node))) = stored.with_context(|| format!("reading {path}"))? else {
        outln!("Found problem:\n  {path} is not formatted.\n")?;
        return Ok(ExitCode::FAILURE);
    };
    outln!("Found metadata: {{cluster.id={cluster}, directory.id={id}, node.id={node}, version=1}}\n")?;
    Ok(ExitCode::SUCCESS)
}

#[cfg(test)]
mod tests {
    use klamm_client::HashFunction;

    use super::*;

    #[test]
    fn a_credential_has_a_password_or_a_salted_password() {
        let password = Secret::new("a=b]");
        let (name, parsed) = credential(r#"SCRAM-SHA-512=[name="alice",password="a=b]",iterations=8192]"#).unwrap();
        assert_eq!(
            (&*name, parsed.hash, parsed.iterations),
            ("alice", HashFunction::Sha512, 8192)
        );
        assert!(parsed.matches(&password));

        let salted = STANDARD.encode(HashFunction::Sha256.salted_password(&password, b"abc", 4096));
        let (_, parsed) = credential(&format!("SCRAM-SHA-256=[name=a,salt=YWJj,saltedpassword={salted}]")).unwrap();
        assert!(parsed.matches(&password));
    }

    #[test]
    fn a_bad_credential_is_refused_without_quoting_it() {
        for (text, expected) in [
            ("SCRAM-SHA-1=[name=a,password=secret]", "unknown mechanism"),
            ("SCRAM-SHA-256=[password=secret]", "expected MECHANISM"),
            ("SCRAM-SHA-256=[name=a,password=top,secret=1]", "the only fields"),
            ("SCRAM-SHA-256=[name=a,password=secret,iterations=1]", "iterations must"),
            ("SCRAM-SHA-256=[name=a,saltedpassword=YWJj]", "expected a password"),
            (
                "SCRAM-SHA-256=[name=a,salt=YWJj,saltedpassword=YWJj]",
                "saltedpassword must",
            ),
        ] {
            let error = credential(text).unwrap_err().to_string();
            assert!(error.starts_with(expected) && !error.contains("secret"), "{error}");
        }
    }
}
