//! The client against servers with fixed answers.

use bytes::Bytes;
use klamm_record::TimestampType;
use klamm_types::{LeaderEpoch, Offset, PartitionId, Timestamp};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;

use super::*;
use crate::schemas::DecodeError;
use crate::{ConsumerRecord, Mechanism, Secret};

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Order {
    customer: String,
    apples: u32,
    #[serde(default)]
    pears: u32,
}

/// The default does not fit its type, as in many schemas that registries hold.
const ORDER: &str = r#"{"type": "record", "name": "Order", "fields": [
    {"name": "customer", "type": "string", "default": null}, {"name": "apples", "type": "int"},
    {"name": "size", "type": ["null", "Size"]}
]}"#;
const SIZE: &str = r#"{"type": "enum", "name": "Size", "symbols": ["SMALL", "LARGE"]}"#;

/// A server with fixed answers, and what it is asked: method, path and login.
async fn server(answers: &'static [(&'static str, u16, String)]) -> (String, mpsc::UnboundedReceiver<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (tell, told) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let head = answer(stream, answers).await;
            let first = head.lines().next().unwrap_or_default().trim_end_matches(" HTTP/1.1");
            let login = head.lines().find_map(|line| line.strip_prefix("authorization: "));
            let _ = tell.send(format!("{first} {}", login.unwrap_or("-")));
        }
    });
    (address, told)
}

/// Answers one request, and returns its head.
async fn answer(mut stream: TcpStream, answers: &[(&str, u16, String)]) -> String {
    let mut request = Vec::new();
    let head = loop {
        stream.read_buf(&mut request).await.unwrap();
        let text = String::from_utf8_lossy(&request).into_owned();
        if let Some((head, body)) = text.split_once("\r\n\r\n") {
            let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
            if body.len() >= length.map_or(0, |length| length.parse().unwrap()) {
                break head.to_owned();
            }
        }
    };
    let known = answers.iter().find(|(path, ..)| head.starts_with(&format!("{path} ")));
    let unknown = r#"{"error_code": 40403, "message": "Schema not found"}"#;
    let (status, body) = known.map_or((404, unknown), |(_, status, body)| (*status, body.as_str()));
    let text = format!("HTTP/1.1 {status} X\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    stream.write_all(text.as_bytes()).await.unwrap();
    head
}

fn record(value: Option<Bytes>) -> ConsumerRecord {
    ConsumerRecord {
        topic: "orders".into(),
        partition: PartitionId(0),
        offset: Offset(0),
        timestamp: Timestamp(0),
        timestamp_type: TimestampType::CreateTime,
        key: None,
        value,
        headers: Vec::new(),
        leader_epoch: LeaderEpoch(0),
    }
}

#[tokio::test]
async fn values_go_out_and_come_back_with_a_schema() {
    let size = serde_json::json!({"subject": "size", "version": 1, "id": 3, "schema": SIZE});
    let references = [serde_json::json!({"name": "Size", "subject": "size", "version": 1})];
    let order = serde_json::json!({"schema": ORDER, "references": references});
    let answers = vec![
        ("POST /subjects/orders-value/versions", 200, r#"{"id": 7}"#.to_owned()),
        ("GET /subjects/size/versions/1?deleted=true", 200, size.to_string()),
        ("GET /schemas/ids/7", 200, order.to_string()),
    ];
    let (address, mut asked) = server(answers.leak()).await;
    let security = Security::default().login(Mechanism::Plain, "ada", Secret::new("secret"));
    let registry = SchemaRegistry::new(&address, &security).unwrap();
    let schema = NewSchema::new(SchemaType::Avro, ORDER).reference("Size", "size", 1);
    let orders = registry.register("orders-value", &schema).await.unwrap();
    let order = Order {
        customer: "Ada".to_owned(),
        apples: 7,
        pears: 0,
    };
    // What the type lacks has no default in the schema.
    let failure = orders.encode(&order).unwrap_err();
    assert_eq!(failure.to_string(), "the value does not match schema 7");
    let value = orders
        .encode_json(r#"{"customer": "Ada", "apples": 7, "size": "LARGE"}"#)
        .unwrap();
    assert_eq!(value, &b"\0\0\0\0\x07\x06Ada\x0e\x02\x02"[..]);

    for _ in 0..2 {
        let read: Option<Order> = registry.decode_value(&record(Some(value.clone()))).await.unwrap();
        assert_eq!(read.as_ref(), Some(&order));
    }
    assert_eq!(registry.decode_value::<Order>(&record(None)).await.unwrap(), None);
    let other = registry.decode_value::<u32>(&record(Some(value))).await.unwrap_err();
    assert!(matches!(other, DecodeError::Value(_)), "{other}");
    for _ in 0..2 {
        let unknown = registry.schema(8).await.unwrap_err();
        assert!(
            unknown.is_not_found() && unknown.to_string().ends_with("Schema not found"),
            "{unknown}"
        );
    }
    let mut all = Vec::new();
    while let Ok(one) = asked.try_recv() {
        all.push(one);
    }
    let expected = [
        "GET /subjects/size/versions/1?deleted=true",
        "POST /subjects/orders-value/versions",
        "GET /schemas/ids/7",
        "GET /subjects/size/versions/1?deleted=true",
        "GET /schemas/ids/8",
    ];
    assert_eq!(all, expected.map(|request| format!("{request} Basic YWRhOnNlY3JldA==")));
}

#[tokio::test]
async fn another_address_is_asked_if_one_has_no_answer() {
    let (strict, _asked) = server(&[]).await;
    let gone = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
    let busy = vec![("GET /subjects", 503, "no leader".to_owned())];
    let (busy, mut asked) = server(busy.leak()).await;
    let good = vec![("GET /subjects", 200, r#"["orders-value"]"#.to_owned())];
    let (good, _asked_last) = server(good.leak()).await;
    let registry = |addresses: &str| SchemaRegistry::new(addresses, &Security::default()).unwrap();
    let all = registry(&format!("http://{gone},{busy},{good}"));
    assert_eq!(all.subjects().await.unwrap(), ["orders-value"]);
    assert_eq!(asked.recv().await.as_deref(), Some("GET /subjects -"));
    // A refusal is an answer.
    let refused = registry(&format!("{strict},{good}")).subjects().await.unwrap_err();
    assert!(!refused.is_retriable() && refused.is_not_found());
    let none = registry(&format!("{gone},{busy}")).subjects().await.unwrap_err();
    assert_eq!(none.to_string(), "the schema registry refused (503): no leader");
}

#[tokio::test]
async fn another_registry_is_asked_through_the_proxy() {
    let answers = vec![(
        "GET http://registry.test/subjects",
        200,
        r#"["orders-value"]"#.to_owned(),
    )];
    let (proxy, _asked) = server(answers.leak()).await;
    let proxies = Proxies::from_variables(&|name| (name == "HTTP_PROXY").then(|| proxy.clone()));
    let registry = SchemaRegistry::at("http://registry.test", &Security::default(), Servers::Any(proxies)).unwrap();
    assert_eq!(registry.subjects().await.unwrap(), ["orders-value"]);
}
