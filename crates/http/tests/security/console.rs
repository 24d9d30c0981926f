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
