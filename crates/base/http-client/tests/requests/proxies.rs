//! What a proxy receives, and how its failures are reported.

use http_body_util::BodyExt;
use klamm_http_client::{Client, Pool, Proxies, Scheme};

use crate::mocks::{IDENTITY, Mock, client, post};

fn through(proxy: &Mock) -> Proxies {
    Proxies::from_variables(&|name| (name == "ALL_PROXY").then(|| format!("http://bob:p%40ss@{}", proxy.address)))
}

#[tokio::test]
async fn http_is_forwarded_https_is_tunnelled_and_loopback_is_direct() {
    let proxy = Mock::start(Scheme::Http, &[]).await;
    let local = format!("http://{}/a", Mock::start(Scheme::Http, &[]).await.address);
    for (url, expected) in [
        (
            "http://registry.test/a",
            "POST http://registry.test/a, login, proxy login, {}",
        ),
        (
            "https://registry.test/a",
            "CONNECT registry.test:443, proxy login, certificate, POST /a, login, {}",
        ),
        (&local, ""),
    ] {
        assert_eq!(post(&client(), url, &through(&proxy)).await, "done");
        assert_eq!(proxy.received().join(", "), expected);
    }
}

#[tokio::test]
async fn a_pool_trusts_its_own_authorities_and_logs_in_only_at_the_proxy() {
    let proxy = Mock::start(Scheme::Http, &[]).await;
    let pool = Pool::new(through(&proxy), Some(IDENTITY.cert.pem().as_bytes())).unwrap();
    for (url, expected) in [
        ("http://registry.test/a", "GET http://registry.test/a, proxy login"),
        (
            "https://registry.test/a",
            "CONNECT registry.test:443, proxy login, GET /a",
        ),
    ] {
        let request = hyper::Request::get(url).body(Default::default()).unwrap();
        let body = pool.send(request).await.unwrap().into_body();
        assert_eq!(body.collect().await.unwrap().to_bytes(), "done");
        assert_eq!(proxy.received().join(", "), expected);
    }
}

#[tokio::test]
async fn errors_name_the_cause_without_the_password() {
    let proxy = Mock::start(Scheme::Http, &["407 X"; 2]).await;
    for (url, cause) in [
        ("http://registry.test/", "proxy authorization required"),
        ("https://registry.test/", "tunnel error: proxy authorization required"),
    ] {
        let error = post(&client(), url, &through(&proxy)).await;
        assert_eq!(error, format!("using the proxy {}: {cause}", proxy.address));
    }
    let error = post(&client(), "https://other.test/", &through(&proxy)).await;
    assert!(
        error.starts_with("setting up TLS with other.test: invalid peer certificate"),
        "{error}"
    );
}

/// The test runs itself in a child process, which has an environment of its own.
#[tokio::test]
async fn the_environment_names_the_proxy_and_the_authorities() {
    if let Ok(url) = std::env::var("KLAMM_TEST_URL") {
        assert_eq!(post(&Client::default(), &url, &Proxies::from_env()).await, "done");
        return;
    }
    let proxy = Mock::start(Scheme::Https, &["301 X\r\nlocation: https://registry.test/b"]).await;
    let authorities = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&authorities, IDENTITY.cert.pem()).unwrap();
    let child = tokio::process::Command::new(std::env::current_exe().unwrap())
        .arg("the_environment_names_the_proxy_and_the_authorities")
        .env_clear()
        .env("KLAMM_TEST_URL", "http://registry.test/a")
        .env("all_proxy", format!("https://{}", proxy.address))
        .env("SSL_CERT_FILE", authorities.path())
        .output()
        .await
        .unwrap();
    assert!(child.status.success(), "{child:?}");
    assert_eq!(
        proxy.received(),
        [
            "POST http://registry.test/a",
            "{}",
            "CONNECT registry.test:443",
            "GET /b"
        ]
    );
}
