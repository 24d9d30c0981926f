//! Server addresses as users write them, and the parts of a URL that identify a server. Pure.

use std::net::IpAddr;
use std::str::FromStr;

use hyper::Uri;
use hyper::http::uri::{Authority, InvalidUri};

/// `HOST:PORT`, optionally with `http://` or `https://` before it and a path after it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    /// Without a scheme, the address is a node's; see [`Client::send_to_node`](crate::Client::send_to_node).
    pub scheme: Option<Scheme>,
    pub authority: Authority,
    /// The prefix of each request's path, without a trailing slash.
    pub path: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scheme {
    Http,
    Https,
}

/// The text is not an [`Address`]. Each variant holds the text without credentials.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadAddress {
    #[error("{0} is not an address of the form HOST:PORT")]
    Form(String),
    #[error("{0} does not begin with http:// or https://")]
    Scheme(String),
}

impl FromStr for Address {
    type Err = BadAddress;

    fn from_str(text: &str) -> Result<Address, BadAddress> {
        let (scheme, rest) = match text.split_once("://") {
            None => (None, text),
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("http") => (Some(Scheme::Http), rest),
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("https") => (Some(Scheme::Https), rest),
            Some(_) => return Err(BadAddress::Scheme(without_credentials(text))),
        };
        let bad = || BadAddress::Form(without_credentials(text));
        let url: Uri = format!("http://{rest}").parse().map_err(|_| bad())?;
        if !is_usable(&url) || url.query().is_some() {
            return Err(bad());
        }
        Ok(Address {
            scheme,
            authority: url.authority().ok_or_else(bad)?.clone(),
            path: url.path().trim_end_matches('/').to_owned(),
        })
    }
}

impl Address {
    /// The URL of a path at this address. The scheme defaults to `http`.
    ///
    /// # Errors
    /// The path is too long, or has characters that a URL can't contain.
    pub fn url(&self, path: &str) -> Result<Uri, InvalidUri> {
        let scheme = match self.scheme {
            Some(Scheme::Https) => "https",
            Some(Scheme::Http) | None => "http",
        };
        format!("{scheme}://{}{}{path}", self.authority, self.path).parse()
    }
}

/// Masks the user and password of a URL, even a malformed one, so that an error can quote the URL.
pub fn without_credentials(url: &str) -> String {
    let Some((before, server)) = url.rsplit_once('@') else {
        return url.to_owned();
    };
    match before.split_once("://") {
        Some((scheme, _)) => format!("{scheme}://***@{server}"),
        None => format!("***@{server}"),
    }
}

/// Whether this is an HTTP or HTTPS URL with a host, no malformed port, and no credentials.
pub(crate) fn is_usable(url: &Uri) -> bool {
    let is_server = |authority: &Authority| {
        let text = authority.as_str();
        let has_valid_port = authority.port().is_some() || text.trim_end_matches(':') == authority.host();
        !authority.host().is_empty() && !text.contains('@') && has_valid_port
    };
    matches!(url.scheme_str(), Some("http" | "https")) && url.authority().is_some_and(is_server)
}

pub(crate) fn is_https(url: &Uri) -> bool {
    url.scheme_str() == Some("https")
}

/// The host name or IP address, without brackets.
pub(crate) fn host(url: &Uri) -> &str {
    url.host().unwrap_or_default().trim_matches(['[', ']'])
}

/// The host and, if the URL has one, the port. Errors print no other part of a URL.
pub(crate) fn server(url: &Uri) -> String {
    let host = url.host().unwrap_or_default();
    match url.port_u16() {
        Some(port) => format!("{host}:{port}"),
        None => host.to_owned(),
    }
}

/// Whether the URL names this machine, judged without a DNS lookup.
pub(crate) fn is_loopback(url: &Uri) -> bool {
    let host = host(url).trim_end_matches('.').to_ascii_lowercase();
    match host.parse::<IpAddr>() {
        Ok(address) => address.to_canonical().is_loopback() || address.is_unspecified(),
        Err(_) => host == "localhost" || host.ends_with(".localhost"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_parsed() {
        for (text, scheme, url) in [
            ("http://a.example:8081/", Some(Scheme::Http), "http://a.example:8081/x"),
            (
                "https://a.example/registry",
                Some(Scheme::Https),
                "https://a.example/registry/x",
            ),
            ("[::1]:7080", None, "http://[::1]:7080/x"),
        ] {
            let address: Address = text.parse().unwrap();
            assert_eq!(address.scheme, scheme);
            assert_eq!(address.url("/x").unwrap(), url);
        }
        for bad in [
            "",
            "ftp://a.example",
            "http://",
            "a b",
            "a.example:99999",
            "a.example/?b",
            "user:secret@a.example",
            "http://user:secret@a.example",
            "http://user:secret/@a.example",
        ] {
            let error = bad.parse::<Address>().unwrap_err().to_string();
            assert!(!error.contains("secret"), "{error}");
        }
    }
}
