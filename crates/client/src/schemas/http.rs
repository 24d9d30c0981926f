//! Requests to the HTTP port of a schema registry. With several addresses, each is asked until one has an answer.

use std::io;
use std::time::Duration;

use futures_util::future::BoxFuture;
use klamm_http_client::header::{ACCEPT, CONTENT_TYPE};
use klamm_http_client::{Address, Client, Error, Method, Proxies, Request, Scheme, without_credentials};
use klamm_security::tls::{ClientFiles, client_config};
use serde::Deserialize;

use super::error::RegistryError;
use crate::Security;
use crate::runtime::{hosted, timeout};

/// For everything from the host name to the end of the answer, at one address.
const TIMEOUT: Duration = Duration::from_secs(10);
const ANSWER_BYTES_MAX: usize = 16 << 20;
/// Of a text that is no answer of a registry.
const REASON_CHARS_MAX: usize = 200;
const CONTENT: &str = "application/vnd.schemaregistry.v1+json";

pub(super) struct Http {
    addresses: Vec<Address>,
    client: Client,
    servers: Servers,
}

/// Whose addresses the client has.
pub(super) enum Servers {
    /// Klamm's nodes, which are always reached directly.
    Nodes,
    /// Any registry. Only an address without a scheme is taken for a node's.
    Any(Proxies),
}

/// An answer other than 200. Old registries have more fields.
#[derive(Deserialize)]
struct Refusal {
    error_code: i64,
    #[serde(default)]
    message: String,
}

impl Http {
    pub fn new(addresses: &str, security: &Security, servers: Servers) -> Result<Http, RegistryError> {
        let addresses = addresses
            .split(',')
            .map(str::trim)
            .filter(|address| !address.is_empty());
        let addresses = addresses.map(parse).collect::<Result<Vec<_>, _>>()?;
        if addresses.is_empty() {
            return Err(RegistryError::BadAddress { address: String::new() });
        }
        let default = ClientFiles::default();
        let is_needed = addresses.iter().any(|address| address.scheme == Some(Scheme::Https));
        let files = security.tls.as_ref().or_else(|| is_needed.then_some(&default));
        let tls = files.map(client_config).transpose()?;
        let mut client = tls.map(Client::with_tls).unwrap_or_default();
        if let Some((user, password)) = security.user_and_password() {
            client = client.login(user, password.reveal());
        }
        Ok(Http {
            addresses,
            client,
            servers,
        })
    }

    /// Sends a request, with JSON in it unless it is a GET, and returns the body of the answer.
    #[inline(never)]
    pub fn ask<'a>(
        &'a self,
        method: &'a Method,
        path: &'a str,
        json: &'a str,
    ) -> BoxFuture<'a, Result<Vec<u8>, RegistryError>> {
        Box::pin(async move {
            let mut failure = None;
            for address in &self.addresses {
                let asked = hosted(Box::pin(self.ask_at(address, method, path, json)));
                let answered = match timeout(TIMEOUT, asked).await {
                    Ok(answered) => answered,
                    Err(_) => Err(unreachable(address, io::ErrorKind::TimedOut.into())),
                };
                match answered {
                    // Another node may know the present leader, or be reached.
                    Err(error) if error.is_retriable() => failure = Some(error),
                    answered => return answered,
                }
            }
            Err(failure.unwrap_or(RegistryError::BadAddress { address: String::new() }))
        })
    }

    async fn ask_at(
        &self,
        address: &Address,
        method: &Method,
        path: &str,
        json: &str,
    ) -> Result<Vec<u8>, RegistryError> {
        let failed = |error| unanswered(address, error);
        let url = address
            .url(path)
            .map_err(|error| unreachable(address, io::Error::other(error)))?;
        let request = Request::new(method.clone(), url)
            .header(ACCEPT, CONTENT)
            .header(CONTENT_TYPE, CONTENT)
            .body(json.to_owned());
        let response = match (&self.servers, address.scheme) {
            (Servers::Any(proxies), Some(_)) => self.client.send(request, proxies),
            (Servers::Nodes, _) | (_, None) => self.client.send_to_node(address, request, None),
        };
        let response = response.await.map_err(failed)?;
        let status = response.status().as_u16();
        let body = response.read(ANSWER_BYTES_MAX, TIMEOUT).await.map_err(failed)?;
        match status {
            200 => Ok(body),
            _ => Err(refusal(status, &body)),
        }
    }
}

fn unanswered(address: &Address, error: Error) -> RegistryError {
    match error {
        Error::BadProxy(cause) => RegistryError::BadProxy {
            variable: cause.variable,
        },
        Error::Redirect(_, status, cause) => RegistryError::Refused {
            status: status.as_u16(),
            code: None,
            message: cause.to_string(),
        },
        // The outer error names this server already.
        Error::Connect(server, cause) | Error::Tls(server, cause) if address.authority == server => {
            unreachable(address, cause)
        }
        error => unreachable(address, error.into()),
    }
}

fn refusal(status: u16, body: &[u8]) -> RegistryError {
    match serde_json::from_slice(body) {
        Ok(Refusal { error_code, message }) => RegistryError::Refused {
            status,
            code: Some(error_code),
            message,
        },
        Err(_) => RegistryError::Refused {
            status,
            code: None,
            message: String::from_utf8_lossy(body)
                .trim()
                .chars()
                .take(REASON_CHARS_MAX)
                .collect(),
        },
    }
}

fn unreachable(address: &Address, cause: io::Error) -> RegistryError {
    RegistryError::Unreachable {
        address: address.authority.to_string(),
        cause,
    }
}

fn parse(address: &str) -> Result<Address, RegistryError> {
    address.parse().map_err(|_| RegistryError::BadAddress {
        address: without_credentials(address),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_of_a_registry() {
        for bad in [" , ", "ftp://a.example", "a.example,http://user:secret@a.example"] {
            let error = Http::new(bad, &Security::default(), Servers::Nodes).err().unwrap();
            assert!(
                matches!(&error, RegistryError::BadAddress { address } if !address.contains("secret")),
                "{error}"
            );
        }
    }

    #[test]
    fn refusals_have_the_words_of_the_registry() {
        let told = |body: &str| refusal(404, body.as_bytes()).to_string();
        let unknown = r#"{"error_code": 40403, "message": "Schema not found"}"#;
        assert_eq!(told(unknown), "the schema registry refused (40403): Schema not found");
        assert_eq!(told("<html>"), "the schema registry refused (404): <html>");
    }
}
