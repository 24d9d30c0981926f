//! `klamm doctor`: checks step by step what a client would meet when connecting from this machine, and then the
//! cluster's latencies, binaries, disks, bucket, clocks, partitions, backups, queues, streams groups and mirrors.
//!
//! The most common problem is that brokers advertise an address that clients cannot reach.

mod binaries;
mod clocks;
mod latencies;
mod quorum;
mod scrub;
mod storage;
mod writes;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::process::ExitCode;
use std::time::Duration;

use futures_util::future::join_all;
use klamm_client::admin::{Admin, BrokerHealth, ClusterBroker, Problem, Severity, Symptom};
use klamm_client::{Client, ClientConfig, ConnectError, MetadataError, RequestError};
use klamm_types::counted;
use serde::Serialize;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;

use super::moves::Moves;
use super::{client_config, connect, security};
use crate::addresses::is_container_network;
use crate::failure::Failure;
use crate::{Common, output, units};

#[derive(clap::Args)]
pub struct Args {
    /// Timeout of one connection attempt.
    #[arg(long, default_value = "2s", value_name = "DURATION", value_parser = units::parse_duration_ms)]
    dial_timeout_ms: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Level {
    Good,
    Warning,
    Bad,
}

/// The result of one check.
#[derive(Debug, Serialize)]
struct Finding {
    level: Level,
    subject: String,
    text: String,
    /// How to fix it.
    #[serde(skip_serializing_if = "Option::is_none")]
    advice: Option<String>,
}

impl Finding {
    fn good(subject: &str, text: impl Into<String>) -> Self {
        Self {
            level: Level::Good,
            subject: subject.to_owned(),
            text: text.into(),
            advice: None,
        }
    }

    fn wrong(level: Level, subject: &str, text: impl Into<String>, advice: impl Into<String>) -> Self {
        Self {
            level,
            subject: subject.to_owned(),
            text: text.into(),
            advice: Some(advice.into()),
        }
    }
}

impl From<Problem> for Finding {
    fn from(problem: Problem) -> Self {
        let level = match problem.severity {
            Severity::Critical => Level::Bad,
            Severity::Warning | Severity::Unchecked => Level::Warning,
        };
        let subject = match problem.name {
            Some(name) => format!("{} {}", problem.area.noun(), name.escape_debug()),
            None => format!("{}s", problem.area.noun()),
        };
        Finding::wrong(level, &subject, problem.text, problem.advice)
    }
}

pub async fn run(common: &Common, args: Args) -> Result<ExitCode, Failure> {
    let dial = args.dial_timeout_ms.max(Duration::from_millis(1));
    let client = connect(common).await?;
    let admin = client.admin();
    let cluster = admin.describe_cluster().await?;
    let mut findings = vec![Finding::good(
        "bootstrap",
        format!("connected to {}, cluster {}", common.bootstrap(), cluster.cluster_id),
    )];
    let health = admin.describe_broker_health().await.unwrap_or_default();
    let checks = cluster.brokers.iter().map(async |broker| {
        let health = health.iter().find(|health| health.broker == broker.id);
        let mut findings = check_broker(common, broker, health, &cluster.cluster_id, dial).await;
        // Any further check of a broker that does not respond would time out, and blame its own subject.
        let responds = findings.last().is_some_and(|finding| finding.level == Level::Good);
        findings.extend(health.and_then(latencies::check));
        if responds {
            findings.extend(storage::check_disks(&admin, broker.id).await);
            findings.extend(scrub::check(&admin, broker.id).await);
        }
        (responds.then(|| broker.clone()), findings)
    });
    let (responsive, of_brokers): (Vec<_>, Vec<_>) = join_all(checks).await.into_iter().unzip();
    let responsive: Vec<ClusterBroker> = responsive.into_iter().flatten().collect();
    findings.extend(binaries::check(&admin, &responsive).await);
    findings.extend(of_brokers.into_iter().flatten());
    let buckets = join_all(responsive.iter().map(|broker| storage::check_bucket(&admin, broker.id))).await;
    let is_usable = buckets
        .iter()
        .all(|finding| finding.as_ref().is_some_and(|finding| finding.level == Level::Good));
    findings.extend(buckets.into_iter().flatten());
    if is_usable {
        findings.extend(storage::check_owners(&admin).await);
    }
    findings.extend(clocks::check(&admin, &responsive).await);
    findings.extend(quorum::check(&admin, &cluster.brokers).await);
    findings.push(check_partitions(&admin).await);
    findings.extend(writes::check(&admin).await);
    match admin.find_problems().await {
        Ok(problems) => findings.extend(problems.into_iter().map(Finding::from)),
        Err(error) => findings.push(Finding::wrong(
            Level::Bad,
            "replicas, queues and mirrors",
            format!("cannot be checked: {error}"),
            "try again",
        )),
    }
    let bad = findings.iter().any(|finding| finding.level == Level::Bad);
    output::print(common.output, &findings, |findings| {
        findings.iter().map(show).collect::<Vec<_>>().join("\n")
    })?;
    Ok(if bad {
        ExitCode::from(Failure::CHECK)
    } else {
        ExitCode::SUCCESS
    })
}

fn show(finding: &Finding) -> String {
    let mark = match finding.level {
        Level::Good => "ok  ",
        Level::Warning => "warn",
        Level::Bad => "BAD ",
    };
    let advice = finding
        .advice
        .as_ref()
        .map(|advice| format!("\n       {advice}"))
        .unwrap_or_default();
    format!("{mark}  {}: {}{advice}", finding.subject, finding.text)
}

async fn check_broker(
    common: &Common,
    broker: &ClusterBroker,
    health: Option<&BrokerHealth>,
    cluster: &str,
    dial: Duration,
) -> Vec<Finding> {
    let subject = format!("broker {}", broker.id);
    let address = format!("{}:{}", broker.host, broker.port);
    if broker.fenced {
        let advice = if health.is_some_and(|health| health.is_slow && health.symptom == Some(Symptom::Blocked)) {
            "the broker runs but cannot answer clients, and returns by itself once its disk responds"
        } else {
            "the broker is registered but not active: is its process running?"
        };
        return vec![Finding::wrong(Level::Bad, &subject, "fenced", advice)];
    }
    let mut findings = Vec::new();
    if let Ok(ip) = broker.host.parse::<IpAddr>()
        && is_container_network(ip)
    {
        let advice =
            "clients outside that network cannot reach it: set advertised_listeners to a name they can resolve";
        findings.push(Finding::wrong(
            Level::Warning,
            &subject,
            format!("{address} looks like a container network address"),
            advice,
        ));
    }
    findings.push(match dial_broker(&address, dial).await {
        Ok(()) => speak(common, &subject, &address, cluster, dial).await,
        Err(reason) => {
            let advice = format!(
                "the broker advertises {address}: set advertised_listeners of node {id} to an address that can be \
                 reached from here, or check its firewall; `klamm cluster demote {id}` moves its clients to the \
                 other brokers meanwhile",
                id = broker.id
            );
            Finding::wrong(Level::Bad, &subject, format!("{address}: {reason}"), advice)
        }
    });
    findings
}

async fn dial_broker(address: &str, dial: Duration) -> Result<(), String> {
    let resolved = timeout(dial, lookup_host(address)).await;
    let found = resolved.map_err(|_| "the host name lookup timed out".to_owned())?;
    let addresses: Vec<_> = found
        .map_err(|error| format!("the host name cannot be resolved ({error})"))?
        .collect();
    let mut last = "the host name has no address".to_owned();
    for one in addresses {
        match timeout(dial, TcpStream::connect(one)).await {
            Ok(Ok(_)) => return Ok(()),
            Ok(Err(error)) => last = format!("cannot connect ({error})"),
            Err(_) => last = format!("no response within {dial:?}"),
        }
    }
    Err(last)
}

/// Checks that the program at this address speaks Kafka and belongs to this cluster.
async fn speak(common: &Common, subject: &str, address: &str, cluster: &str, dial: Duration) -> Finding {
    let config = ClientConfig {
        bootstrap: address.to_owned(),
        api_timeout: dial,
        request_timeout: dial,
        connect_timeout: dial,
        ..client_config(common)
    };
    // The file could be read a moment ago.
    let security = security(common).unwrap_or_default();
    let client = match Client::connect_with(config, security).await {
        Ok(client) => client,
        Err(error) => return unusable(subject, address, &error),
    };
    match client.cluster().cluster_id.as_deref() {
        Some(other) if other != cluster => {
            let advice = "the advertised address leads to a broker in another cluster";
            Finding::wrong(
                Level::Bad,
                subject,
                format!("{address} belongs to cluster {other}"),
                advice,
            )
        }
        _ => Finding::good(subject, format!("{address} is reachable")),
    }
}

fn unusable(subject: &str, address: &str, error: &MetadataError) -> Finding {
    let (text, advice) = match error.security() {
        None if is_silence(error) => (
            format!("{address} accepts connections, but does not respond"),
            "the broker may be frozen, overloaded or blocked by its disk; otherwise this address is not its Kafka port",
        ),
        None => (
            format!("{address} does not speak the Kafka protocol"),
            "another program is listening there, or this is the node's gRPC or HTTP port",
        ),
        Some(reason) => (
            format!("{address}: {}", klamm_types::chain(reason)),
            "the broker's certificate must be valid for this address, and its listener must have the same \
                 security settings as the other brokers",
        ),
    };
    Finding::wrong(Level::Bad, subject, text, advice)
}

fn is_silence(error: &MetadataError) -> bool {
    let MetadataError::NoBroker { cause, .. } = error else {
        return false;
    };
    cause.as_deref().is_none_or(is_timeout)
}

fn is_timeout(error: &RequestError) -> bool {
    match error {
        RequestError::Connect(ConnectError::Handshake { cause, .. }) => is_timeout(cause),
        RequestError::Connect(ConnectError::TimedOut { .. }) | RequestError::TimedOut { .. } => true,
        _ => false,
    }
}

async fn check_partitions(admin: &Admin) -> Finding {
    let topics = match admin.describe_all_topics().await {
        Ok(topics) => topics,
        Err(error) => return Finding::wrong(Level::Bad, "topics", format!("cannot be listed: {error}"), "try again"),
    };
    let moves = Moves::fetch(admin).await.unwrap_or_default();
    let (mut partitions, mut leaderless, mut short) = (0, 0, 0);
    let mut lagging = BTreeSet::new();
    for topic in topics {
        for partition in topic.partitions {
            partitions += 1;
            leaderless += usize::from(partition.leader.is_none());
            if moves.is_under_replicated(&topic.name, &partition) {
                short += 1;
                let replicas = partition.replicas.iter().copied();
                lagging.extend(replicas.filter(|replica| !partition.isr.contains(replica)));
            }
        }
    }
    let text = format!(
        "{}, {leaderless} without a leader, {short} under-replicated",
        counted(partitions, "partition")
    );
    let lagging: Vec<String> = lagging.iter().map(|broker| format!("broker {broker}")).collect();
    match (leaderless, short) {
        (0, 0) => Finding::good("partitions", text),
        (0, _) => Finding::wrong(
            Level::Warning,
            "partitions",
            text,
            format!(
                "replicas on {} are out of sync; see `klamm cluster describe` and `klamm topic why`",
                lagging.join(", ")
            ),
        ),
        _ => Finding::wrong(
            Level::Bad,
            "partitions",
            text,
            "see `klamm topic describe` and `klamm topic why`",
        ),
    }
}
