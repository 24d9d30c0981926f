//! Decides which request follows a redirect (RFC 9110, section 15.4). Pure.

use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue};
use hyper::{Method, StatusCode, Uri};

use crate::Request;
use crate::address::{host, is_https, is_loopback, is_usable, server};

const REDIRECTS_MAX: u32 = 10;

/// Why a redirect is not followed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RedirectError {
    #[error("there are more than {REDIRECTS_MAX} redirects in a row")]
    TooMany,
    #[error("the redirect's location is not an HTTP or HTTPS URL without credentials")]
    BadLocation,
    #[error("the redirect leads from HTTPS to plain HTTP at {0}")]
    Downgrade(String),
    #[error("the redirect leads from a remote server to the loopback address {0}")]
    ToLoopback(String),
    #[error("the redirect would send a login form to another server, {0}")]
    FormToOtherServer(String),
}

/// One request in a chain of redirects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Hop {
    pub request: Request,
    /// The chain has not left its first server, so the client certificate may be presented.
    pub may_authenticate: bool,
    redirects: u32,
}

impl Hop {
    pub fn first(request: Request) -> Hop {
        Hop {
            request,
            may_authenticate: true,
            redirects: 0,
        }
    }

    /// The next hop after a response, or `None` if the response is final.
    pub fn follow(mut self, status: StatusCode, location: Option<&HeaderValue>) -> Result<Option<Hop>, RedirectError> {
        let request = &mut self.request;
        let becomes_get = match status.as_u16() {
            301 | 302 => request.method == Method::POST,
            303 => request.method != Method::HEAD,
            307 | 308 => false,
            _ => return Ok(None),
        };
        let Some(location) = location else { return Ok(None) };
        if self.redirects == REDIRECTS_MAX {
            return Err(RedirectError::TooMany);
        }
        let url = location.to_str().ok().and_then(|text| resolve(&request.url, text));
        let url = url.ok_or(RedirectError::BadLocation)?;
        if is_https(&request.url) && !is_https(&url) {
            return Err(RedirectError::Downgrade(server(&url)));
        }
        if is_loopback(&url) && !is_loopback(&request.url) {
            return Err(RedirectError::ToLoopback(server(&url)));
        }
        if becomes_get {
            request.method = Method::GET;
            request.body.clear();
            request.headers.remove(CONTENT_TYPE);
        }
        if !is_same_server(&request.url, &url) {
            if has_form(request) {
                return Err(RedirectError::FormToOtherServer(server(&url)));
            }
            request.headers.remove(AUTHORIZATION);
            self.may_authenticate = false;
        }
        request.url = url;
        self.redirects += 1;
        Ok(Some(self))
    }
}

/// Forms are sent only to token endpoints, so every form counts as a credential.
fn has_form(request: &Request) -> bool {
    let content_type = request.headers.get(CONTENT_TYPE);
    content_type.is_some_and(|value| value.as_bytes().starts_with(b"application/x-www-form-urlencoded"))
}

/// Whether host and port are the same. An upgrade to HTTPS between the default ports counts, too.
fn is_same_server(from: &Uri, to: &Uri) -> bool {
    let port = |url: &Uri| url.port_u16().unwrap_or(if is_https(url) { 443 } else { 80 });
    let is_upgrade = !is_https(from) && is_https(to) && (port(from), port(to)) == (80, 443);
    host(from).eq_ignore_ascii_case(host(to)) && (port(from) == port(to) || is_upgrade)
}

/// Resolves a location, which may be relative (RFC 3986, section 5.2).
fn resolve(base: &Uri, location: &str) -> Option<Uri> {
    let location = location.split('#').next()?;
    let scheme = base.scheme_str()?;
    let origin = format!("{scheme}://{}", server(base));
    let has_scheme = location.split(['/', '?']).next()?.contains(':');
    let absolute = match location.as_bytes() {
        _ if has_scheme => location.to_owned(),
        [b'/', b'/', ..] => format!("{scheme}:{location}"),
        [b'/', ..] => format!("{origin}{location}"),
        [b'?', ..] => format!("{origin}{}{location}", base.path()),
        [] => format!("{origin}{}", base.path_and_query()?),
        _ => format!("{origin}{}/{location}", base.path().rsplit_once('/')?.0),
    };
    let url = absolute.parse().ok().filter(is_usable)?;
    let path = without_dot_segments(url.path());
    let query = url.query().map(|query| format!("?{query}")).unwrap_or_default();
    format!("{}://{}{path}{query}", url.scheme()?, server(&url))
        .parse()
        .ok()
}

fn without_dot_segments(path: &str) -> String {
    let mut segments = Vec::new();
    for segment in path.split('/').skip(1) {
        if segment == ".." {
            segments.pop();
        } else if segment != "." {
            segments.push(segment);
        }
    }
    if path.ends_with("/.") || path.ends_with("/..") {
        segments.push("");
    }
    format!("/{}", segments.join("/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: &str = "https://a.test/v1/keys?x";

    fn request(method: Method, url: &str) -> Request {
        Request::new(method, url.parse().unwrap()).login("ada", "secret")
    }

    fn form(method: Method) -> Request {
        let request = request(method, START).header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        request.body("client_secret=secret".to_owned())
    }

    fn follow(hop: Hop, status: u16, location: &str) -> Result<Option<Hop>, RedirectError> {
        hop.follow(status.try_into().unwrap(), Some(&location.parse().unwrap()))
    }

    #[test]
    fn the_status_decides_method_and_body() {
        let get = Some(request(Method::GET, START));
        for (status, method, expected) in [
            (301, Method::POST, get.clone()),
            (302, Method::POST, get.clone()),
            (302, Method::PUT, Some(form(Method::PUT))),
            (303, Method::PUT, get),
            (307, Method::POST, Some(form(Method::POST))),
            (308, Method::POST, Some(form(Method::POST))),
            (201, Method::POST, None),
            (304, Method::POST, None),
        ] {
            let next = follow(Hop::first(form(method)), status, START).unwrap();
            assert_eq!(next.map(|hop| hop.request), expected, "{status}");
        }
        assert_eq!(Hop::first(form(Method::POST)).follow(StatusCode::FOUND, None), Ok(None));
    }

    #[test]
    fn locations_are_resolved() {
        for (location, expected) in [
            ("", START),
            ("new#top", "https://a.test/v1/new"),
            ("?y=a:b", "https://a.test/v1/keys?y=a:b"),
            ("../../v2/./keys?to=/../", "https://a.test/v2/keys?to=/../"),
            (".", "https://a.test/v1/"),
            ("/a:b", "https://a.test/a:b"),
            ("//b.test:8443", "https://b.test:8443/"),
            ("HTTPS://b.test/x", "https://b.test/x"),
        ] {
            assert_eq!(resolve(&START.parse().unwrap(), location).unwrap(), expected);
        }
    }

    #[test]
    fn credentials_stay_with_the_first_server() {
        for (locations, expected) in [
            (&["/x", "http://A.test:80/"][..], true),
            (&["https://a.test/"], true),
            (&["http://a.test:81/"], false),
            (&["http://b.a.test/"], false),
            (&["http://b.test/", "/x", "http://a.test/"], false),
        ] {
            let mut hop = Hop::first(request(Method::GET, "http://a.test/"));
            for location in locations {
                hop = follow(hop, 307, location).unwrap().unwrap();
            }
            let has_login = hop.request.headers.contains_key(AUTHORIZATION);
            assert_eq!([has_login, hop.may_authenticate], [expected; 2], "{locations:?}");
        }
    }

    #[test]
    fn unsafe_redirects_are_refused() {
        for (location, expected) in [
            ("http://a.test/", RedirectError::Downgrade("a.test".into())),
            ("//localhost/", RedirectError::ToLoopback("localhost".into())),
            ("//b.test/", RedirectError::FormToOtherServer("b.test".into())),
            ("ftp://a.test/", RedirectError::BadLocation),
            ("https://u:p@a.test/", RedirectError::BadLocation),
            ("/a b", RedirectError::BadLocation),
        ] {
            assert_eq!(follow(Hop::first(form(Method::POST)), 307, location), Err(expected));
        }
    }
}
