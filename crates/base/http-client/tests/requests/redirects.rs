//! What each server in a chain of redirects receives.

use klamm_http_client::{Proxies, Scheme};

use crate::mocks::{Mock, client, post};

#[tokio::test]
async fn only_the_first_server_gets_credentials() {
    let other = Mock::start(Scheme::Https, &["303 X\r\nlocation: d"]).await;
    let to_other = format!("308 X\r\nlocation: https://{}/c", other.address);
    let first = Mock::start(Scheme::Https, &["307 X\r\nlocation: b", &to_other]).await;
    let url = format!("https://{}/a", first.address);
    assert_eq!(post(&client(), &url, &Proxies::default()).await, "done");
    let expected = ["POST /a", "POST /b"].map(|line| ["certificate", line, "login", "{}"]);
    assert_eq!(first.received(), expected.concat());
    assert_eq!(other.received(), ["POST /c", "{}", "GET /d"]);
}

#[tokio::test]
async fn a_loop_ends_and_nodes_do_not_redirect() {
    let origin = Mock::start(Scheme::Http, &["307 X\r\nlocation: /"; 12]).await;
    let error = post(&client(), &format!("http://{}/", origin.address), &Proxies::default()).await;
    assert!(error.ends_with("there are more than 10 redirects in a row"), "{error}");
    assert_eq!(origin.received(), ["POST /", "login", "{}"].repeat(11));
    let error = klamm_http_client::get(&origin.address, "/").await.unwrap_err();
    assert_eq!(error.to_string(), format!("{}/ answered 307: done", origin.address));
}
