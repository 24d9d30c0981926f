//! A node's settings, each declared once: key, type, default, unit, bounds and text.
//!
//! The sources, later ones win: the defaults, a TOML file, `KLAMM_*` variables, flags. A wrong value or an unknown key
//! stops the start. Settings of the cluster (durability, `min.insync.replicas`, topic defaults) are part of the
//! metadata, and are refused here. Nothing else in Klamm reads an environment variable.

mod address;
mod declared;
mod load;
mod parts;
mod security;
mod value;

pub use address::{ControllerAddress, Listener, NamedAddress, Role};
pub use declared::{NodeConfig, SETTINGS, Setting};
pub use load::{ConfigError, Source, example_file, load, read};
pub use security::{HttpConsole, ListenerProtocol, Principals};
