//! Chooses the proxy for a URL from the usual environment variables. Only [`Proxies::from_env`] is impure.

use hyper::Uri;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};

use crate::address::{is_https, is_loopback, is_usable};

/// The values of `HTTP_PROXY`, `HTTPS_PROXY`, `ALL_PROXY` and `NO_PROXY`. The default uses no proxy.
#[derive(Clone, Default)]
pub struct Proxies {
    http: Option<Variable>,
    https: Option<Variable>,
    exceptions: String,
}

#[derive(Clone)]
struct Variable {
    name: String,
    value: String,
}

/// A proxy variable is malformed. The error omits the value, which may contain a password.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{variable} is not a proxy URL of the form http[s]://[USER:PASSWORD@]HOST:PORT")]
pub struct BadProxy {
    pub variable: String,
}

impl Proxies {
    /// Reads the variables of this process.
    pub fn from_env() -> Proxies {
        Proxies::from_variables(&|name| Some(std::env::var_os(name)?.to_string_lossy().into_owned()))
    }

    /// Looks each variable up in upper case, then in lower case. An empty variable counts as unset.
    pub fn from_variables(look_up: &dyn Fn(&str) -> Option<String>) -> Proxies {
        let exact = |name: &str| {
            let value = look_up(name)?.trim().to_owned();
            let name = name.to_owned();
            (!value.is_empty()).then_some(Variable { name, value })
        };
        let either_case = |name: &str| exact(name).or_else(|| exact(&name.to_ascii_lowercase()));
        let http = match exact("REQUEST_METHOD") {
            // In a CGI program, HTTP_PROXY comes from a header of the incoming request.
            Some(_) => exact("http_proxy"),
            None => either_case("HTTP_PROXY"),
        };
        Proxies {
            http: http.or_else(|| either_case("ALL_PROXY")),
            https: either_case("HTTPS_PROXY").or_else(|| either_case("ALL_PROXY")),
            exceptions: either_case("NO_PROXY").map(|list| list.value).unwrap_or_default(),
        }
    }

    /// The proxy for a URL, or `None` for a direct connection. A malformed variable fails only the requests that need
    /// it.
    pub(crate) fn choose(&self, url: &Uri) -> Result<Option<Intercept>, BadProxy> {
        let variable = if is_https(url) { &self.https } else { &self.http };
        let Some(Variable { name, value }) = variable.as_ref().filter(|_| !self.is_exempt(url)) else {
            return Ok(None);
        };
        // With an unescaped `/` or `@` in the password, a part of the password would be taken for the host.
        let has_whole_login =
            |proxy: &Intercept| value.matches('@').count() == usize::from(proxy.basic_auth().is_some());
        match Matcher::builder().all(value).build_lossy().intercept(url) {
            Some(proxy) if is_usable(proxy.uri()) && has_whole_login(&proxy) => Ok(Some(proxy)),
            _ => Err(BadProxy { variable: name.clone() }),
        }
    }

    fn is_exempt(&self, url: &Uri) -> bool {
        // The matcher applies `*` to names only, and needs some proxy before it consults its exceptions.
        let exempts_all = self.exceptions.split(',').any(|entry| entry.trim() == "*");
        let matcher = Matcher::builder()
            .all("proxy.invalid")
            .no(&self.exceptions)
            .build_lossy();
        is_loopback(url) || exempts_all || matcher.intercept(url).is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn choice(variables: &str, url: &str) -> String {
        let look_up = |name: &str| {
            let mut pairs = variables.split(' ').filter_map(|pair| pair.split_once('='));
            pairs.find(|pair| pair.0 == name).map(|pair| pair.1.to_owned())
        };
        match Proxies::from_variables(&look_up).choose(&url.parse().unwrap()) {
            Ok(Some(proxy)) => proxy.uri().to_string(),
            Ok(None) => "direct".to_owned(),
            Err(error) => format!("bad {}", error.variable),
        }
    }

    #[test]
    fn the_scheme_selects_the_variable() {
        for (variables, expected) in [
            ("", ["direct", "direct"]),
            ("HTTP_PROXY=http://u:p@a:1", ["http://a:1/", "direct"]),
            ("https_proxy=https://a:1", ["direct", "https://a:1/"]),
            ("all_proxy=a:1 HTTPS_PROXY=b:2", ["http://a:1/", "http://b:2/"]),
            ("HTTP_PROXY=a:1 http_proxy=b:2", ["http://a:1/", "direct"]),
            ("HTTP_PROXY= http_proxy=b:2", ["http://b:2/", "direct"]),
            ("HTTP_PROXY=a:1 REQUEST_METHOD=GET", ["direct", "direct"]),
        ] {
            let choices = ["http://r.test", "https://r.test"].map(|url| choice(variables, url));
            assert_eq!(choices, expected, "{variables}");
        }
    }

    #[test]
    fn loopback_and_exceptions_are_direct() {
        let of = |host| {
            choice(
                "ALL_PROXY=a:1 no_proxy=r.test,192.0.2.0/25",
                &format!("http://{host}:8081"),
            )
        };
        for host in [
            "LocalHost.",
            "a.localhost",
            "127.1.2.3",
            "[::1]",
            "[::ffff:127.0.0.1]",
            "r.test",
            "a.r.test",
            "192.0.2.1",
        ] {
            assert_eq!(of(host), "direct", "{host}");
        }
        for host in ["localhost.test", "other.test", "192.0.2.200"] {
            assert_eq!(of(host), "http://a:1/", "{host}");
        }
        assert_eq!(choice("ALL_PROXY=a:1 NO_PROXY=*", "http://192.0.2.1"), "direct");
    }

    #[test]
    fn a_malformed_variable_fails_the_requests_that_need_it() {
        for value in [
            "socks5://a:1",
            "ftp://a",
            "http://",
            "a:99999",
            "http://u:12/3@a:1",
            "http://u:p@w/d@a:1",
        ] {
            let variables = format!("all_proxy={value} NO_PROXY=near.test");
            assert_eq!(choice(&variables, "https://r.test"), "bad all_proxy", "{value}");
            assert_eq!(choice(&variables, "https://near.test"), "direct");
        }
    }
}
