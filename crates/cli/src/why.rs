//! `klamm topic why` and `klamm cluster why`: show histories that nodes return by HTTP, because Kafka has no request
//! for them.
//!
//! Every node keeps the same history. All given nodes are asked at once, and the answer with the latest metadata is
//! used, because a partitioned node may be behind. Only the history of a group comes from a single node, its coordinator.

use std::net::{Ipv6Addr, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, anyhow};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use klamm_coordinator::history;
use klamm_http_client as http;
use klamm_node::why::{Answer, Entry, GroupAnswer, Happened};
use klamm_security::tls::{ClientFiles, client_config};
use klamm_types::{Timestamp, counted};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::commands::security;
use crate::dev::{DEFAULT_FOLDER, Folder};
use crate::failure::Failure;
use crate::same_cluster::SameCluster;
use crate::{Common, output, partition_name};

const PATH_OF_CLUSTER: &str = "/why/cluster?";
/// How many partitions one line lists.
const NUMBERS_MAX: usize = 8;

/// Which nodes to ask, and for how many entries.
#[derive(Clone, Debug, clap::Args)]
pub struct Args {
    /// Show at most this many of the latest events.
    #[arg(long, short)]
    pub max: Option<usize>,
    #[command(flatten)]
    places: Places,
}

impl Args {
    fn limited(&self, path: String) -> String {
        match self.max {
            Some(max) => format!("{path}&max={max}"),
            None => path,
        }
    }
}

/// `TOPIC` or `TOPIC/PARTITION`. Only the cluster can tell whether `orders-0` is a topic or a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicOrPartition {
    topic: String,
    partition: Option<i32>,
}

impl std::str::FromStr for TopicOrPartition {
    type Err = String;

    fn from_str(text: &str) -> Result<TopicOrPartition, String> {
        let (topic, partition) = match text.split_once('/') {
            None => (text, None),
            Some((topic, number)) => {
                let number: u16 = number
                    .parse()
                    .map_err(|_| format!("{number} is not a partition number"))?;
                (topic, Some(i32::from(number)))
            }
        };
        klamm_types::validate_topic_name(topic).map_err(|error| error.to_string())?;
        let topic = topic.to_owned();
        Ok(TopicOrPartition { topic, partition })
    }
}

pub async fn topic(common: &Common, subject: &TopicOrPartition, args: &Args) -> Result<(), Failure> {
    let outcome = explain(common, subject, args).await;
    let is_refused = outcome.as_ref().is_err_and(|failure| failure.code == Failure::REFUSED);
    match partition_name::parse(&subject.topic) {
        Ok(key) if is_refused && subject.partition.is_none() => {
            let (topic, partition) = (key.topic.to_string(), Some(key.partition.0));
            let second = explain(common, &TopicOrPartition { topic, partition }, args).await;
            second.map_err(|failure| Failure::new(failure.code, failure.error.context(format!("looking up {key}"))))
        }
        _ => outcome,
    }
}

async fn explain(common: &Common, subject: &TopicOrPartition, args: &Args) -> Result<(), Failure> {
    let topic = &subject.topic;
    let path = match subject.partition {
        Some(partition) => format!("/why/partition?topic={topic}&partition={partition}"),
        None => path_of_topic(topic),
    };
    let answer = ask(common, &args.places, &args.limited(path)).await?;
    print(common, &answer, |entries| match subject.partition {
        Some(_) => lines(entries),
        None => lines_of_partitions(topic, entries),
    })
}

pub async fn cluster(common: &Common, args: &Args) -> Result<(), Failure> {
    let path = args.limited(PATH_OF_CLUSTER.to_owned());
    let mut answer = ask(common, &args.places, &path).await?;
    answer.entries.append(&mut answer.decisions);
    answer.entries.sort_by_key(|entry| entry.at_ms);
    let excess = args.max.map_or(0, |max| answer.entries.len().saturating_sub(max));
    answer.entries.drain(..excess);
    answer.left_out += excess;
    print(common, &answer, lines)
}

/// What happened in a group, oldest first. `hosts`: those of all brokers, unless the user names addresses.
pub async fn group<'a>(
    common: &Common,
    args: &Args,
    hosts: impl Iterator<Item = &'a str>,
    group: &str,
) -> Result<Vec<history::Entry>, Failure> {
    let addresses = match args.places.known(common)? {
        Some(addresses) => addresses,
        None => hosts.map(at_http_port).collect(),
    };
    args.places.check(common, &addresses).await?;
    let path = format!("/why/group?group={}", utf8_percent_encode(group, NON_ALPHANUMERIC));
    let GroupAnswer { entries, .. } = first_answer(&args.places.client(common)?, &addresses, &path).await?;
    let entries = entries.into_iter().map(|entry| history::Entry {
        group: group.to_owned(),
        at: Timestamp(entry.at_ms),
        happened: entry.happened,
    });
    Ok(entries.collect())
}

/// Asks all nodes, and returns the first successful answer.
pub async fn first_answer<T: DeserializeOwned>(
    client: &http::Client,
    addresses: &[String],
    path: &str,
) -> Result<T, Failure> {
    let mut asked: FuturesUnordered<_> = addresses.iter().map(|address| one(client, address, path)).collect();
    let mut failure = None;
    while let Some(answer) = asked.next().await {
        match answer {
            Ok(answer) => return Ok(answer),
            Err(error) => failure = more_useful(failure, error),
        }
    }
    Err(failure.unwrap_or_else(no_address))
}

/// The histories of a topic and of the cluster.
pub async fn both(common: &Common, places: &Places, topic: &str) -> Result<(Answer, Answer), Failure> {
    let of_topic = ask(common, places, &path_of_topic(topic)).await?;
    let of_cluster = ask(common, places, PATH_OF_CLUSTER).await?;
    Ok((of_topic, of_cluster))
}

fn path_of_topic(topic: &str) -> String {
    format!("/why/topic?topic={topic}")
}

/// One line per entry.
fn lines(entries: &[Entry]) -> String {
    let line = |entry: &Entry| format!("{}  {}\n", Timestamp(entry.at_ms).utc(), entry.text);
    entries.iter().map(line).collect()
}

/// One line per change; partitions with the same change share a line.
fn lines_of_partitions(topic: &str, entries: &[Entry]) -> String {
    let line = |(entry, partitions): &(&Entry, Vec<i32>)| {
        let time = Timestamp(entry.at_ms).utc();
        format!("{time}  {topic}-{}  {}\n", numbers(partitions), entry.text)
    };
    by_partitions(entries).iter().map(line).collect()
}

/// Merges entries with the same time and text into one, with all their partitions: fencing a broker affects many at
/// once.
pub fn by_partitions(entries: &[Entry]) -> Vec<(&Entry, Vec<i32>)> {
    let mut told: Vec<(&Entry, Vec<i32>)> = Vec::new();
    for entry in entries {
        let Happened::PartitionChanged { partition, .. } = entry.happened else {
            continue;
        };
        let of_this_time = told
            .iter_mut()
            .rev()
            .take_while(|(other, _)| other.at_ms == entry.at_ms);
        match of_this_time.into_iter().find(|(other, _)| other.text == entry.text) {
            Some((_, partitions)) => partitions.push(partition),
            None => told.push((entry, vec![partition])),
        }
    }
    told
}

/// The first few partition numbers, and the total if there are more.
fn numbers(partitions: &[i32]) -> String {
    let shown = partitions.iter().take(NUMBERS_MAX).map(ToString::to_string);
    let shown = shown.collect::<Vec<_>>().join(",");
    match partitions.len() {
        count if count > NUMBERS_MAX => format!("{shown},… ({count} partitions)"),
        _ => shown,
    }
}

fn print(common: &Common, answer: &Answer, to_text: impl FnOnce(&[Entry]) -> String) -> Result<(), Failure> {
    if !answer.keeps_history {
        let text = "this cluster keeps no history: it runs at klamm.metadata.level 1, and history requires level 2";
        return Err(Failure::new(Failure::REFUSED, anyhow!(text)));
    }
    output::print(common.output, &answer.entries, |entries| {
        let notices: String = answer.notices.iter().map(|notice| format!("now: {notice}\n")).collect();
        if entries.is_empty() {
            return format!("no changes since creation\n{notices}");
        }
        let older = match answer.left_out {
            0 => String::new(),
            left_out => format!("({} not shown)\n", counted(left_out, "older event")),
        };
        format!("{older}{}{notices}", to_text(entries))
    })
}

/// What was done when no node could be reached.
pub const ASKING: &str = "querying a node over HTTP (use --http HOST:PORT to choose another)";
/// The default HTTP port of a node.
const HTTP_PORT: u16 = 7080;
/// How long to wait for further answers after the first one.
pub const SECOND_ANSWER_MAX: Duration = Duration::from_millis(300);

/// The HTTP addresses of nodes.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct Places {
    /// HTTP addresses of one or more nodes [default: the profile's, otherwise the `klamm dev` cluster in DIR if
    /// --bootstrap names one of its nodes, otherwise port 7080 on the bootstrap hosts]. TLS settings and credentials
    /// come from --command-config or --profile.
    /// Without TLS, a password is sent only to this machine or to an explicit http:// address.
    #[arg(long, value_name = "HOST:PORT,…", conflicts_with = "folder")]
    http: Option<String>,
    /// The directory of a `klamm dev` cluster [default: klamm-data].
    #[arg(long = "in", value_name = "DIR")]
    folder: Option<PathBuf>,
}

impl Places {
    /// Whether the user gave an address or a folder.
    pub fn are_given(&self) -> bool {
        self.http.is_some() || self.folder.is_some()
    }

    /// The addresses in `--http` or in the profile.
    fn list<'a>(&'a self, common: &'a Common) -> Option<&'a str> {
        if self.are_given() {
            return self.http.as_deref();
        }
        common.selected_profile()?.http.as_deref()
    }

    /// Asks nodes with the TLS and the login of the common flags.
    pub fn client(&self, common: &Common) -> Result<http::Client, Failure> {
        let security = security(common)?;
        let is_needed = self.list(common).is_some_and(|list| list.contains("https://"));
        // Without a file, the CAs that the system trusts.
        let files = security
            .tls_files()
            .cloned()
            .or_else(|| is_needed.then(ClientFiles::default));
        let client = match files {
            Some(files) => http::Client::with_tls(client_config(&files).context("preparing TLS")?),
            None => http::Client::default(),
        };
        Ok(match security.user_and_password() {
            Some((user, password)) => client.login(user, password.reveal()),
            None => client,
        })
    }

    /// The addresses to ask. Fails if one of them belongs to another cluster.
    pub async fn addresses(&self, common: &Common) -> Result<Vec<String>, Failure> {
        let addresses = self.unchecked(common)?;
        self.check(common, &addresses).await?;
        Ok(addresses)
    }

    /// Without `--bootstrap`, a given address or folder chooses the cluster.
    pub async fn check(&self, common: &Common, addresses: &[String]) -> Result<(), Failure> {
        if self.are_given() && common.given_bootstrap().is_none() {
            return Ok(());
        }
        SameCluster::new(common, self.client(common)?, addresses.to_vec())?
            .check_nodes()
            .await
    }

    /// Like [`Places::addresses`], for callers that check the cluster later.
    pub fn unchecked(&self, common: &Common) -> Result<Vec<String>, Failure> {
        Ok(match self.known(common)? {
            Some(addresses) => addresses,
            None => default_addresses(common)?,
        })
    }

    /// The addresses given by the user or found in the folder of a `klamm dev` cluster.
    pub fn known(&self, common: &Common) -> Result<Option<Vec<String>>, Failure> {
        if let Some(list) = self.list(common) {
            return Ok(Some(listed(list)));
        }
        if let Some(folder) = &self.folder {
            let cluster = Folder::new(folder).read()?;
            let cluster =
                cluster.with_context(|| format!("there is no `klamm dev` cluster in {}", folder.display()))?;
            return Ok(Some(cluster.nodes.into_iter().map(|node| node.http).collect()));
        }
        // The default folder is used only if its cluster is the one in --bootstrap.
        let cluster = Folder::new(Path::new(DEFAULT_FOLDER)).read().ok().flatten();
        let bootstrap = listed(common.bootstrap());
        let meant = cluster.filter(|cluster| {
            let ours = |address: &String| cluster.nodes.iter().any(|node| same_address(&node.kafka, address));
            bootstrap.iter().any(ours)
        });
        Ok(meant.map(|cluster| cluster.nodes.into_iter().map(|node| node.http).collect()))
    }
}

fn listed(list: &str) -> Vec<String> {
    let addresses = list.split(',').map(str::trim).filter(|address| !address.is_empty());
    addresses.map(str::to_owned).collect()
}

/// Asks all nodes and returns the answer with the latest metadata.
async fn ask(common: &Common, places: &Places, path: &str) -> Result<Answer, Failure> {
    let (addresses, client) = (places.addresses(common).await?, places.client(common)?);
    let mut asked: FuturesUnordered<_> = addresses
        .iter()
        .map(|address| one::<Answer>(&client, address, path))
        .collect();
    let mut best: Option<Answer> = None;
    let mut failure: Option<Failure> = None;
    loop {
        let next = match &best {
            None => asked.next().await,
            Some(_) => tokio::time::timeout(SECOND_ANSWER_MAX, asked.next())
                .await
                .ok()
                .flatten(),
        };
        match next {
            Some(Ok(answer))
                if best
                    .as_ref()
                    .is_none_or(|best| best.applied_index < answer.applied_index) =>
            {
                best = Some(answer);
            }
            Some(Ok(_)) => {}
            Some(Err(error)) => failure = more_useful(failure, error),
            None => break,
        }
    }
    match (best, failure) {
        (Some(answer), _) => Ok(answer),
        (None, Some(failure)) => Err(failure),
        (None, None) => Err(no_address()),
    }
}

/// A refusal by a node is more useful than an unreachable node.
fn more_useful(known: Option<Failure>, new: Failure) -> Option<Failure> {
    Some(known.filter(|known| known.code != Failure::UNREACHABLE).unwrap_or(new))
}

fn no_address() -> Failure {
    Failure::usage("there is no node to query: specify one with --http HOST:PORT")
}

/// Why nodes did not give what was asked for by HTTP. `doing` is told if none could be reached.
pub fn unanswered(error: anyhow::Error, doing: &'static str) -> Failure {
    match error.downcast_ref::<http::Refused>().map(|refused| refused.status) {
        Some(401 | 403) => Failure::new(Failure::REFUSED, error),
        _ => Failure::new(Failure::UNREACHABLE, error.context(doing)),
    }
}

async fn one<T: DeserializeOwned>(client: &http::Client, address: &str, path: &str) -> Result<T, Failure> {
    #[derive(Deserialize)]
    struct Refusal {
        error: String,
        message: String,
    }
    let answered = client.ask(address, path).await;
    let (status, body) = answered.map_err(|error| unanswered(error, ASKING))?;
    if status == 200 {
        let answer = serde_json::from_slice(&body).with_context(|| format!("reading the response from {address}"));
        return Ok(answer?);
    }
    let code = match status {
        // 421: another node knows it.
        421 | 503 => Failure::UNREACHABLE,
        _ => Failure::REFUSED,
    };
    let error = match serde_json::from_slice(&body) {
        Ok(Refusal { error, message }) => anyhow!("{message} ({error})"),
        Err(_) => anyhow!(
            "{address}{path} returned {status}: {}",
            String::from_utf8_lossy(&body).trim()
        ),
    };
    Err(Failure::new(code, error))
}

fn same_address(one: &str, other: &str) -> bool {
    let plain = |address: &str| address.replace("localhost:", "127.0.0.1:");
    plain(one) == plain(other)
}

/// The default HTTP port on each bootstrap host.
///
/// # Errors
/// A profile's broker is on this machine. That address is often a forwarded port, and the default port then belongs to
/// another cluster, which must not see the profile's login.
pub fn default_addresses(common: &Common) -> Result<Vec<String>, Failure> {
    let addresses: Vec<_> = listed(common.bootstrap())
        .iter()
        .map(|address| at_default_port(address))
        .collect();
    let mut resolved = addresses
        .iter()
        .filter_map(|address| address.to_socket_addrs().ok())
        .flatten();
    if let Some(profile) = common.selected_profile()
        && resolved.any(|address| address.ip().is_loopback() || address.ip().is_unspecified())
    {
        let name = &profile.name;
        return Err(Failure::usage(format!(
            "profile {name} has no HTTP address, and port {HTTP_PORT} of this machine may belong to another cluster; run \
             `klamm profile alter {name} --http HOST:PORT`"
        )));
    }
    Ok(addresses)
}

/// The same host with the default HTTP port.
fn at_default_port(address: &str) -> String {
    at_http_port(address.rsplit_once(':').map_or(address, |(host, _)| host))
}

/// The HTTP address of a node on this host, if it uses the default port.
pub fn at_http_port(host: &str) -> String {
    match host.parse::<Ipv6Addr>() {
        Ok(address) => format!("[{address}]:{HTTP_PORT}"),
        Err(_) => format!("{host}:{HTTP_PORT}"),
    }
}

#[cfg(test)]
mod tests;
