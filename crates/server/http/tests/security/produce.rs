//! Who may produce over HTTP.

use klamm_metadata::access::{Operation, ResourceType};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use crate::{PASSWORD, SECURED, ask, login, obey_rules, permit, send, serve, with_users};

const RECORDS: &str = r#"{"records":[{"value":"YQ=="}]}"#;

fn inline_schema(subject: &str) -> String {
    format!(r#"{{"value":{{"type":"AVRO","schema":"\"int\"","subject":"{subject}","data":1}}}}"#)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_way_to_write_stays_closed_unless_the_operator_opens_it() {
    let (cluster, _) = with_users().await;
    for (settings, expected) in [
        (&[][..], 200),
        (&[("http_console", "read-only")], 403),
        (&[("http_console", "off")], 403),
        (&[("http_produce", "off")], 403),
        (&[("listeners", "SASL_PLAINTEXT://127.0.0.1:0")], 403),
        (&[("http_console", "off"), ("http_produce", "on")], 200),
    ] {
        let address = serve(Some(&cluster), settings).await;
        let (status, answer) = send(&address, "POST /topics/orders", "", RECORDS).await;
        assert_eq!(status, expected, "{settings:?}: {answer}");
    }
    let address = serve(Some(&cluster), &[("http_schema_registry", "false")]).await;
    let id = cluster.node().image().cluster_id_text().unwrap();
    let request = format!("POST /v3/clusters/{id}/topics/orders/records");
    let (_, answer) = send(&address, &request, "", &inline_schema("orders-value")).await;
    assert!(answer.contains("40301"), "{answer}");
}

#[tokio::test(flavor = "multi_thread")]
async fn records_and_schemas_are_written_with_the_callers_rights() {
    let (cluster, admin) = with_users().await;
    permit(&cluster, &[("alice", Operation::Write, ResourceType::Topic, "orders")]).await;
    let _server = obey_rules(&cluster).await;
    let address = serve(Some(&cluster), &SECURED).await;
    let [alice, bob, carol] = ["alice", "bob", "carol"].map(|user| login(user, PASSWORD));
    let id = cluster.node().image().cluster_id_text().unwrap();
    let v3 = format!("POST /v3/clusters/{id}/topics/orders/records");
    for (request, caller, body, expected) in [
        ("POST /topics/orders", "", RECORDS, "40101"),
        ("POST /topics/orders", &bob, RECORDS, "40301"),
        ("POST /topics/absent", &alice, RECORDS, "40301"),
        ("POST /topics/orders", &alice, RECORDS, r#""offset":0"#),
        (&v3, &alice, &inline_schema("payments-value"), "40301"),
        (&v3, &alice, &inline_schema("orders-value"), r#""offset":1"#),
        ("GET /topics/orders", &alice, "", r#""configs":{}"#),
        ("GET /topics/orders", &carol, "", "40301"),
    ] {
        let (_, answer) = send(&address, request, caller, body).await;
        assert!(answer.contains(expected), "{request} {body}: {answer}");
    }
    assert!(ask(&address, "/topics", &carol).await.1.ends_with("[]"));

    let mut stream = TcpStream::connect(&address).await.unwrap();
    let head = format!("{v3} HTTP/1.1\r\ncontent-type: application/json\r\ntransfer-encoding: chunked\r\n{alice}\r\n");
    stream.write_all(head.as_bytes()).await.unwrap();
    let mut lines = BufReader::new(stream).lines();
    assert_eq!(lines.next_line().await.unwrap().unwrap(), "HTTP/1.1 200 OK");
    admin.delete_user("alice").await.unwrap();
    while !lines.next_line().await.unwrap().unwrap().contains("40101") {}
}
