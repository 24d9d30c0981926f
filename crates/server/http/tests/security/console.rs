//! The limits on what a browser can do through the console.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_read_only_console_changes_no_schemas() {
    let cluster = Cluster::start().await.unwrap();
    let address = serve(Some(&cluster), &[("http_console", "read-only")]).await;
    let browser = "host: machine:7080\r\norigin: http://machine:7080\r\n";
    let schema = r#"{"schema":"\"string\""}"#;
    for (request, headers, body, expected) in [
        ("POST /subjects/a/versions", "", schema, 200),
        ("POST /subjects/b/versions", browser, schema, 403),
        ("POST /contexts/.c/subjects/b/versions/", browser, schema, 403),
        ("DELETE /subjects/a", browser, "", 403),
        ("PUT /config", browser, r#"{"compatibility":"FULL"}"#, 403),
        ("POST /subjects/a", browser, schema, 200),
        ("POST /compatibility/subjects/a/versions", browser, schema, 200),
        ("GET /subjects/a/versions/1", browser, "", 200),
    ] {
        let (status, answer) = send(&address, request, headers, body).await;
        assert_eq!(status, expected, "{request} {answer}");
    }
    cluster.stop().await;
}

/// Reads until the text arrives. Returns false if the connection ends first.
async fn receives(stream: &mut TcpStream, text: &str) -> bool {
    let reading = async {
        let mut received = Vec::new();
        while stream.read_buf(&mut received).await.is_ok_and(|count| count > 0) {
            if String::from_utf8_lossy(&received).contains(text) {
                return true;
            }
        }
        false
    };
    tokio::time::timeout(Duration::from_secs(60), reading).await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_live_view_ends_when_its_login_is_revoked() {
    let (cluster, admin) = with_users().await;
    let address = serve(Some(&cluster), &[("http_login", "true")]).await;
    let mut views = Vec::new();
    for user in ["alice", "bob", "carol"] {
        let mut view = TcpStream::connect(&address).await.unwrap();
        let login = login(user, PASSWORD);
        let request = format!("GET /api/topics/orders/messages?follow=true HTTP/1.1\r\n{login}\r\n");
        view.write_all(request.as_bytes()).await.unwrap();
        assert!(receives(&mut view, "200 OK").await, "{user}");
        views.push(view);
    }
    admin.delete_user("alice").await.unwrap();
    admin.set_password("bob", &Secret::new("another")).await.unwrap();
    let message = r#"{"partition":0,"key":null,"value":"hello","headers":[],"keyFormat":"text","valueFormat":"text"}"#;
    let (status, answer) = send(
        &address,
        "POST /api/topics/orders/messages",
        &login("root", PASSWORD),
        message,
    )
    .await;
    assert_eq!(status, 200, "{answer}");
    for (mut view, expected) in views.into_iter().zip([false, false, true]) {
        assert_eq!(receives(&mut view, "hello").await, expected);
    }
    cluster.stop().await;
}
