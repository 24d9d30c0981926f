//! Klamm's HTTP/1.1 client. Each request has a connection of its own, except in a [`Pool`].
//!
//! | server | entry point | proxies | redirects |
//! | --- | --- | --- | --- |
//! | a node | [`Client::get`], [`Client::send_to_node`], [`Connection`] | never | not followed |
//! | an identity provider, another schema registry | [`Client::send`] | as [`Proxies`] chooses | followed |
//! | an object store | [`Pool::send`] | as [`Proxies`] chooses | not followed |

mod address;
mod client;
mod connection;
mod error;
mod message;
mod node;
mod pool;
mod proxy;
mod redirect;
mod tls;

pub use address::{Address, BadAddress, Scheme, without_credentials};
pub use client::Client;
pub use connection::Connection;
pub use error::Error;
pub use hyper::{Method, StatusCode, Uri, header};
pub use message::{Request, Response};
pub use node::{Refused, get};
pub use pool::Pool;
pub use proxy::{BadProxy, Proxies};
pub use redirect::RedirectError;
