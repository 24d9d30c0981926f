//! A node's settings, each declared once: key, type, default, unit, bounds and text.
//!
//! Later sources win: the defaults, Kafka's settings, a TOML file, `KLAMM_*` variables, flags. In Klamm's own sources, a
//! wrong value or an unknown key stops the start. Settings of the cluster (durability, `min.insync.replicas`, topic
//! defaults) are part of the metadata, and a node can only supply their defaults, in `cluster_defaults`.

mod address;
mod declared;
mod initial;
mod kafka;
mod listener;
mod load;
mod parts;
mod resolved;
mod security;
mod setting;
mod storage;
mod value;

pub use address::{ControllerAddress, Listener, NamedAddress, Role};
pub use declared::{NodeConfig, SETTINGS};
pub(crate) use initial::InitialUser;
pub use kafka::{Loaded, Sources};
pub use klamm_kafka_settings::kafka_name;
pub use listener::HostLimit;
pub use load::{ConfigError, Source, example_file, load, read, separator};
pub use security::{HttpConsole, HttpProduce, ListenerProtocol, Principals};
pub use setting::Setting;

/// Names the brokers for the command-line tools. A node ignores this variable.
pub const BOOTSTRAP_VARIABLE: &str = "KLAMM_BOOTSTRAP";
/// Names the profile for the command-line tools. A node ignores this variable.
pub const PROFILE_VARIABLE: &str = "KLAMM_PROFILE";
