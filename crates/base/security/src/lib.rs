//! Who is at the other end of a connection: TLS and SASL, for servers and for clients.
//!
//! [`tls`] makes rustls configurations from keystores, [`Certificates`] makes them again when the files are replaced,
//! [`sasl`] computes the messages of a login, and the callers exchange them. [`node`] has the certificates by which the nodes
//! of a cluster know each other. Only [`sasl::provider`] opens sockets, to ask identity providers.

mod certificates;
mod ciphers;
mod mapping;
pub mod node;
mod principal;
mod protocol;
mod read_ahead;
pub mod sasl;
mod secret;
mod store;
pub mod tls;
mod unsupported;

pub use certificates::{CachedChain, Certificates, Expiry};
pub use klamm_trust::{print_warnings_with, warn_once};
pub use mapping::{MappingError, NAMES_BYTES_MAX, PrincipalMapping, UnmappedSubject};
pub use principal::{Principal, PrincipalError};
pub use protocol::{SecurityProtocol, UnknownProtocol};
pub use read_ahead::ReadAhead;
pub use secret::Secret;
pub use unsupported::UnsupportedCertificate;
