//! The routes of the console, as its pages use them, over a real cluster. One cluster serves all cases.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod groups;
mod messages;
mod support;

use klamm_client::{Header, ProducerRecord, Timestamp, TransactionalProducerConfig};
use klamm_console::Changes;
use serde_json::{Value, json};
use support::Api;

#[tokio::test(flavor = "multi_thread")]
async fn the_pages_get_what_they_ask_for() {
    let api = Api::start().await;
    topics(&api).await;
    messages::pages(&api).await;
    messages::searches(&api).await;
    messages::live(&api).await;
    messages::formats(&api).await;
    messages::new(&api).await;
    messages::files(&api).await;
    messages::columns(&api).await;
    messages::downloads_count_as_streams(&api).await;
    messages::statistics(&api).await;
    groups::lag(&api).await;
    groups::offsets(&api).await;
    dead_letters(&api).await;
    dead_letters_without_a_copy(&api).await;
    transactions(&api).await;
    cluster_and_users(&api).await;
    reading_only(&api).await;
    api.stop().await;
}

async fn topics(api: &Api) {
    let wanted = json!({"name": "shop/ü", "partitions": 2});
    assert_eq!(api.post("/api/topics", &wanted).await.0, 400, "Kafka has no such names");
    let wanted = json!({"name": "shop", "partitions": 2, "replicas": 1, "settings": {"retention.ms": "7000000"}});
    let (status, created) = api.post("/api/topics", &wanted).await;
    assert_eq!((status, &created["partitions"]), (200, &json!(2)));
    let (status, again) = api.post("/api/topics", &wanted).await;
    assert_eq!((status, &again["error"]), (409, &json!("TOPIC_ALREADY_EXISTS")));

    let listed = api.get("/api/topics").await;
    let expected = json!({
        "name": "shop", "internal": false, "partitions": 2, "replicas": 1, "offline": 0, "outOfSync": 0,
    });
    assert!(listed["topics"].as_array().unwrap().contains(&expected), "{listed}");

    for (partition, timestamp) in [(0, 1000), (0, 3000), (1, 2000)] {
        let record = ProducerRecord::to("shop").partition(partition).value("x");
        api.send(record.timestamp(Timestamp(timestamp))).await;
    }
    let sizes = api.get("/api/topics/sizes?name=shop&name=missing").await;
    let shop = &sizes["sizes"]["shop"];
    assert_eq!((&shop["records"], &shop["newest"]), (&json!("3"), &json!(3000)));
    assert!(shop["bytes"].as_str().unwrap().parse::<u64>().unwrap() > 100, "{sizes}");
    assert_eq!(sizes["sizes"].as_object().unwrap().len(), 1);
    // Not a topic of this name, but a list without members.
    assert_eq!(api.status("/api/topics/sizes").await, 404);

    let (status, _) = api
        .post("/api/topics/shop/delete-records", &json!({"before": {"0": "1"}}))
        .await;
    assert_eq!(status, 200);
    assert_eq!(
        api.post("/api/topics/shop/delete-records", &json!({"before": {"7": "1"}}))
            .await
            .0,
        404
    );
    assert_eq!(
        api.post("/api/topics/shop/partitions", &json!({"count": 3})).await.0,
        200
    );
    let described = api.get("/api/topics/shop").await;
    let partitions = described["partitions"].as_array().unwrap();
    let ends: Vec<_> = partitions
        .iter()
        .map(|partition| (&partition["start"], &partition["end"]))
        .collect();
    let (zero, one, two) = (json!("0"), json!("1"), json!("2"));
    assert_eq!(ends, [(&one, &two), (&zero, &one), (&zero, &zero)]);
    assert_eq!(
        (&partitions[0]["leader"], &partitions[0]["isr"]),
        (&json!(1), &json!([1]))
    );

    settings(api).await;
    assert_eq!(api.delete("/api/topics/shop").await, 200);
    assert_eq!(api.status("/api/topics/shop").await, 404);
    assert_eq!(
        api.status("/api/topics/shop/messages").await,
        404,
        "reading does not create it"
    );
    assert_eq!(api.status("/api/topics/shop").await, 404);
}

async fn settings(api: &Api) {
    let change = json!({"set": {"retention.ms": "9007199254740993"}, "reset": ["max.message.bytes"]});
    assert_eq!(api.patch("/api/topics/shop/settings", &change).await.0, 200);
    let settings = api.get("/api/topics/shop/settings").await;
    let settings = settings["settings"].as_array().unwrap();
    let setting = |name: &str| settings.iter().find(|setting| setting["name"] == name).unwrap();
    let retention = setting("retention.ms");
    assert_eq!(
        (&retention["value"], &retention["isDefault"]),
        (&json!("9007199254740993"), &json!(false))
    );
    assert_eq!(setting("max.message.bytes")["isDefault"], true);
    let (status, refused) = api
        .patch("/api/topics/shop/settings", &json!({"set": {"retention.ms": "x"}}))
        .await;
    assert_eq!((status, &refused["error"]), (400, &json!("INVALID_CONFIG")));
}

async fn dead_letters(api: &Api) {
    api.topic("orders", 1).await;
    api.topic("orders-dlt", 1).await;
    let connect = |name: &str, value: &str| Header::new(format!("__connect.errors.{name}"), value.to_owned());
    let spring = |name: &str, value: Vec<u8>| Header::new(format!("kafka_dlt-{name}"), value);
    let mut first = ProducerRecord::to("orders-dlt")
        .key("a")
        .value("one")
        .header("trace", "t");
    first.headers.extend([
        connect("topic", "orders"),
        connect("partition", "0"),
        connect("offset", "9007199254740993"),
        connect("exception.message", "no customer"),
    ]);
    let mut second = ProducerRecord::to("orders-dlt").value("two");
    second.headers.extend([
        spring("original-topic", b"orders".to_vec()),
        spring("original-partition", 3i32.to_be_bytes().to_vec()),
        spring("original-offset", 42i64.to_be_bytes().to_vec()),
        spring("exception-fqcn", b"java.io.IOException".to_vec()),
    ]);
    for record in [first, second, ProducerRecord::to("orders-dlt").value("alive")] {
        api.send(record).await;
    }
    let page = api.page("/api/dead-letters?topic=orders-dlt&from=oldest").await;
    let letters: Vec<&Value> = page.records.iter().map(|record| &record["deadLetter"]).collect();
    assert_eq!(
        (&letters[0]["kind"], &letters[0]["message"]),
        (&json!("connect"), &json!("no customer"))
    );
    assert_eq!(
        (&letters[0]["offset"], &letters[0]["partition"]),
        (&json!("9007199254740993"), &json!(0))
    );
    assert_eq!(
        (&letters[1]["kind"], &letters[1]["error"]),
        (&json!("spring"), &json!("java.io.IOException"))
    );
    assert_eq!(
        (&letters[1]["offset"], &letters[1]["partition"]),
        (&json!("42"), &json!(3))
    );
    assert_eq!(letters[2], &Value::Null);

    let places = |offsets: &[&str]| {
        let places = offsets.iter().map(|offset| json!({"partition": 0, "offset": offset}));
        json!({"topic": "orders-dlt", "records": places.collect::<Vec<_>>()})
    };
    assert_eq!(api.post("/api/dead-letters/replay", &places(&["0", "1"])).await.0, 200);
    let back = api.page("/api/topics/orders/messages?from=oldest").await;
    assert_eq!(back.values().collect::<Vec<_>>(), ["one", "two"]);
    assert_eq!(
        back.records[0]["headers"].as_array().map(Vec::len),
        Some(1),
        "only its own header is left"
    );
    let (status, refused) = api.post("/api/dead-letters/replay", &places(&["2", "0"])).await;
    let message = refused["message"].as_str().unwrap();
    assert!(
        status == 400 && message.starts_with("Replayed: 1; failed: 1 (0/2)"),
        "{message}"
    );
}

async fn dead_letters_without_a_copy(api: &Api) {
    api.topic("tasks", 1).await;
    api.topic("dlq.tasks", 1).await;
    api.send(ProducerRecord::to("tasks").value("one")).await;
    let letter = ProducerRecord::to("dlq.tasks")
        .header("__dlq.errors.topic", "tasks")
        .header("__dlq.errors.partition", "0")
        .header("__dlq.errors.offset", "0");
    let of_deleted_topic = ProducerRecord {
        timestamp: Some(klamm_client::Timestamp(1)),
        ..letter.clone()
    };
    for (offset, record, status) in [("0", letter, 200), ("1", of_deleted_topic, 404)] {
        api.send(record).await;
        let wanted = json!({"topic": "dlq.tasks", "records": [{"partition": 0, "offset": offset}]});
        assert_eq!(api.post("/api/dead-letters/replay", &wanted).await.0, status);
    }
    let page = api.page("/api/dead-letters?topic=dlq.tasks&from=oldest").await;
    let letter = &page.records[0]["deadLetter"];
    assert_eq!((&letter["kind"], &letter["copied"]), (&json!("share"), &json!(false)));
    let back = api.page("/api/topics/tasks/messages?from=oldest").await;
    assert_eq!(back.values().collect::<Vec<_>>(), ["one", "one"]);
}

async fn transactions(api: &Api) {
    api.topic("transfers", 1).await;
    let config = TransactionalProducerConfig::new("transfers-1");
    let mut producer = api.client.transactional_producer(config).await.unwrap();
    let transaction = producer.begin().await.unwrap();
    let sent = transaction
        .send(ProducerRecord::to("transfers").value("x"))
        .await
        .unwrap();
    sent.await.unwrap();
    let listed = api.get("/api/transactions").await;
    let open = &listed["transactions"][0];
    assert_eq!(
        (&open["id"], &open["state"]),
        (&json!("transfers-1"), &json!("Ongoing"))
    );
    assert_eq!(open["topics"], json!([{"topic": "transfers", "partitions": [0]}]));
    assert!(open["producerId"].is_string() && open["startedAt"].is_number());
    assert_eq!(api.post("/api/transactions/transfers-1/abort", &json!({})).await.0, 200);
    assert_eq!(api.post("/api/transactions/transfers-1/abort", &json!({})).await.0, 409);
    assert!(transaction.commit().await.is_err(), "it was aborted");
}

async fn cluster_and_users(api: &Api) {
    let session = api.get("/api/session").await;
    assert_eq!((&session["changes"], &session["dev"]), (&json!(true), &json!(false)));
    let cluster = api.get("/api/cluster").await;
    assert_eq!(
        (&cluster["id"], &cluster["controller"]),
        (&session["cluster"], &json!(1))
    );
    let all_up = json!({"brokers": [{"id": 1, "fenced": false}], "unreachable": [], "lacksController": false});
    assert_eq!(api.get("/api/cluster?liveness=true").await, all_up);
    let broker = &cluster["brokers"][0];
    assert!(
        broker["leaders"].as_u64().unwrap() > 5 && broker["disk"]["total"].is_string(),
        "{broker}"
    );
    assert_eq!(cluster["quorum"]["voters"][0]["lag"], "0");
    assert_eq!(api.status("/api/brokers/1/settings").await, 200);
    assert_eq!(api.status("/api/brokers/9/settings").await, 404);
    let directories = api.get("/api/brokers/1/directories").await;
    let replicas = directories["directories"][0]["replicas"].as_array().unwrap();
    assert_eq!(
        replicas.iter().filter(|replica| replica["topic"] == "numbers").count(),
        3
    );

    assert_eq!(
        api.post("/api/users", &json!({"name": "alice", "password": "a long password"}))
            .await
            .0,
        200
    );
    let users = api.get("/api/users").await;
    let alice = json!({"name": "alice", "mechanisms": ["SCRAM-SHA-256", "SCRAM-SHA-512"]});
    assert_eq!(users, json!({"users": [alice]}));
    assert_eq!(api.delete("/api/users/alice").await, 200);
    assert_eq!(api.delete("/api/users/alice").await, 404);
    // This cluster has no ACLs.
    let (status, refused) = api.ask("GET", "/api/rules", None).await;
    assert_eq!((status, &refused["error"]), (409, &json!("SECURITY_DISABLED")));

    let page = api.response("/").await;
    assert!(support::text(page).await.starts_with("<!doctype html>"));
}

async fn reading_only(api: &Api) {
    let reads = api.with(Changes::Refused);
    assert_eq!(reads.get("/api/session").await["changes"], false);
    let (status, refused) = reads.post("/api/topics", &json!({"name": "new"})).await;
    assert_eq!((status, &refused["error"]), (403, &json!("READ_ONLY")));
    assert_eq!(reads.delete("/api/topics/orders").await, 403);
    assert_eq!(reads.status("/api/topics/orders").await, 200);
}
