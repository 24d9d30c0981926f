//! Decides whether a broker without a voter list may form a cluster by itself.
//!
//! Brokers of the ZooKeeper era found each other at run time, so their settings do not say how many there are. Their ids
//! differ, though, and only the first id of a numbering may start: the other brokers stop with advice. Numberings start
//! at 0 or at 1, so broker 0 must also look like a single broker, as must a broker with a generated id. Identical replicas
//! cannot be told apart, which is why the caller always warns.

use crate::Context;
use crate::listeners::Address;

/// The first id that ZooKeeper generated. Single brokers pin it to keep their data.
const FIRST_GENERATED_ID: i32 = 1001;

const REPLICA_COUNTS: [&str; 5] = [
    "default.replication.factor",
    "offsets.topic.replication.factor",
    "transaction.state.log.replication.factor",
    "transaction.state.log.min.isr",
    "min.insync.replicas",
];

/// Describes the first sign of other brokers in the settings.
pub(crate) fn evidence_of_others(context: &Context<'_>, id: Option<i32>) -> Option<String> {
    let mut counts = REPLICA_COUNTS.iter().filter_map(|key| context.properties.get(key));
    if let Some(count) = counts.find(|count| count.integer().is_ok_and(|count| count > 1)) {
        return Some(format!("{} is {}", count.name, count.value));
    }
    let zookeeper = context.properties.get("zookeeper.connect");
    let advertised: Vec<&Address> = context
        .listeners
        .clients
        .iter()
        .map(|listener| listener.public())
        .collect();
    match id {
        Some(1 | FIRST_GENERATED_ID) => None,
        Some(0) => {
            let is_local = |server: &str| server.starts_with("localhost") || server.starts_with("127.");
            let is_generic =
                |address: &&Address| address.is_loopback() || ["kafka", "broker"].contains(&address.host.as_str());
            let is_alone =
                zookeeper.is_none_or(|servers| servers.items().all(is_local)) || advertised.iter().all(is_generic);
            (!is_alone).then(|| "its id is 0, and a broker 1 may share its ZooKeeper".to_owned())
        }
        Some(id) => Some(format!("its id is {id}")),
        None if zookeeper.is_some_and(|servers| servers.items().count() > 1) => {
            Some("it expects an id from a ZooKeeper ensemble".to_owned())
        }
        None => {
            let own = zookeeper.map(|_| &context.input.host_name);
            let mut hosts = advertised.iter().map(|address| &address.host).chain(own);
            // `kafka-0` and `kafka-1` must not both start.
            let sibling = hosts.find(|host| ordinal(host).is_some_and(|number| number != 1))?;
            Some(format!("its host name is {sibling}"))
        }
    }
}

/// The number in a host name such as `kafka2` or `broker-0.example`.
fn ordinal(host: &str) -> Option<u32> {
    let label = host.split('.').next()?;
    let stem = label.trim_end_matches(|c: char| c.is_ascii_digit());
    (stem.contains("kafka") || stem.contains("broker")).then_some(label[stem.len()..].parse().ok()?)
}
