//! Pages of messages, searches, live views, formats, new messages and files.

use axum::http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};
use futures_util::StreamExt;
use klamm_client::ProducerRecord;
use serde_json::{Value, json};

use crate::support::{self, Api, Page, fill};

fn numbers(page: &Page) -> Vec<i64> {
    page.values().map(|value| value.parse().unwrap()).collect()
}

pub async fn pages(api: &Api) {
    api.topic("numbers", 3).await;
    fill(api, "numbers", 3, 0..100).await;
    let address = "/api/topics/numbers/messages?limit=40";
    let first = api.page(address).await;
    assert_eq!(numbers(&first), (60..100).rev().collect::<Vec<_>>(), "merged by time");
    assert!(!first.reached);

    // What arrives in the meantime moves nothing.
    fill(api, "numbers", 3, 100..120).await;
    let second = api.page(&format!("{address}&cursor={}", first.cursor)).await;
    assert_eq!(numbers(&second), (20..60).rev().collect::<Vec<_>>());
    let last = api.page(&format!("{address}&cursor={}", second.cursor)).await;
    assert_eq!(
        (numbers(&last), last.reached),
        ((0..20).rev().collect::<Vec<_>>(), true)
    );

    let oldest = api.page(&format!("{address}&from=oldest")).await;
    assert_eq!(numbers(&oldest), (0..40).collect::<Vec<_>>());
    let more = api.page(&format!("{address}&cursor={}", oldest.cursor)).await;
    assert_eq!(numbers(&more), (40..80).collect::<Vec<_>>());

    let since = api.page(&format!("{address}&from=time:110")).await;
    assert_eq!((numbers(&since), since.reached), ((110..120).collect::<Vec<_>>(), true));
    assert!(numbers(&api.page(&format!("{address}&from=time:5000")).await).is_empty());
    let one = api.page(&format!("{address}&from=offset:38&partition=1")).await;
    assert_eq!(numbers(&one), [115, 118]);
    let before = api.page(&format!("{address}&from=before-time:50")).await;
    assert_eq!(numbers(&before), (10..50).rev().collect::<Vec<_>>());
    let rest = api.page(&format!("{address}&cursor={}", before.cursor)).await;
    assert_eq!((numbers(&rest), rest.reached), ((0..10).rev().collect(), true));
    let below = api.page(&format!("{address}&from=before-offset:2&partition=1")).await;
    assert_eq!(numbers(&below), [4, 1]);
    let two = api
        .page("/api/topics/numbers/messages?partition=0&partition=2&limit=3")
        .await;
    assert_eq!(numbers(&two), [119, 117, 116]);
    assert_eq!(api.status("/api/topics/numbers/messages?partition=3").await, 404);
    assert_eq!(api.status("/api/topics/numbers/messages?from=offset:1").await, 400);
}

pub async fn statistics(api: &Api) {
    api.topic("counted", 2).await;
    fill(api, "counted", 2, 5..12).await;
    let tombstone = ProducerRecord::to("counted").partition(0).key("key-5");
    api.send(tombstone.timestamp(klamm_client::Timestamp(20))).await;
    let lines: Vec<Value> = api.lines("/api/topics/counted/statistics").await.collect().await;
    let last = lines.last().unwrap();
    let expected = json!({
        "records": 8, "oldest": 5, "newest": 20,
        "keys": {"nulls": 0, "sum": 42, "smallest": 5, "largest": 6},
        "values": {"nulls": 1, "sum": 9, "smallest": 1, "largest": 2},
    });
    assert_eq!(last["all"], expected);
    assert_eq!(last["percentiles"][0], json!({"percent": 50.0, "key": 5, "value": 1}));
    assert_eq!(last["percentiles"][2], json!({"percent": 95.0, "key": 6, "value": 2}));
    assert_eq!((&last["differentKeys"], &last["share"]), (&json!(7), &json!(1.0)));
    assert_eq!(last["partitions"]["1"]["records"], 4);
    assert_eq!(api.status("/api/topics/missing/statistics").await, 404);
}

pub async fn searches(api: &Api) {
    api.topic("haystack", 4).await;
    fill(api, "haystack", 4, 0..3000).await;
    let address = "/api/topics/haystack/messages?filter=";
    // The matches lie far back, in several partitions.
    let found = api.page(&format!("{address}key:KEY-12&limit=5")).await;
    assert_eq!(numbers(&found), [1299, 1298, 1297, 1296, 1295]);
    let all = api.page(&format!("{address}key:key-12&limit=500")).await;
    assert_eq!((all.records.len(), all.reached), (111, true));
    assert!(all.scanned >= 3000);
    let none = api.page(&format!("{address}value:missing")).await;
    assert_eq!((none.records.len(), none.reached), (0, true));
    let computed = api.page(&format!("{address}cel:1000/int(record.value)==500")).await;
    assert_eq!(numbers(&computed), [2]);
    assert!(
        computed.problems[0].contains("Division by zero"),
        "{:?}",
        computed.problems
    );
    let wrong = api.page(&format!("{address}header.trace")).await;
    assert!(wrong.problems[0].contains("header.NAME:TEXT"), "{:?}", wrong.problems);
}

pub async fn live(api: &Api) {
    api.topic("live", 2).await;
    fill(api, "live", 2, 0..10).await;
    let address = "/api/topics/live/messages";
    let shown = api.page(address).await;
    fill(api, "live", 2, 10..20).await;
    // The view begins where the page ended, not now.
    let mut live = api
        .lines(&format!("{address}?follow=true&cursor={}", shown.cursor))
        .await;
    let (mut seen, mut cursor) = (Vec::new(), String::new());
    while seen.len() < 10 || cursor.is_empty() {
        let line = live.next().await.unwrap();
        if let Some(value) = line["record"]["value"]["text"].as_str() {
            seen.push(value.parse::<i64>().unwrap());
            cursor.clear();
        } else if let Some(place) = line["progress"]["cursor"].as_str() {
            cursor = place.to_owned();
        }
    }
    drop(live);
    seen.sort_unstable();
    assert_eq!(seen, (10..20).collect::<Vec<_>>());
    // Somebody stops and goes on later.
    fill(api, "live", 2, 20..22).await;
    let mut live = api.lines(&format!("{address}?follow=true&cursor={cursor}")).await;
    let mut seen = Vec::new();
    while seen.len() < 2 {
        let line = live.next().await.unwrap();
        seen.extend(
            line["record"]["value"]["text"]
                .as_str()
                .map(|value| value.parse::<i64>().unwrap()),
        );
    }
    seen.sort_unstable();
    assert_eq!(seen, [20, 21]);
}

pub async fn formats(api: &Api) {
    api.topic("formats", 1).await;
    let large = format!("{{\"id\": 9007199254740993, \"text\": \"{}\"}}", "x".repeat(10_000));
    let record = ProducerRecord::to("formats")
        .key(7i64.to_be_bytes().to_vec())
        .value(large.clone());
    api.send(record.header("binary", vec![1, 2]).header("text", "abc"))
        .await;
    // It names a schema that is not there.
    api.send(ProducerRecord::to("formats").value(b"\0\0\0\0\x07abcdef".to_vec()))
        .await;

    let address = "/api/topics/formats/messages?from=oldest";
    let page = api.page(&format!("{address}&key=long")).await;
    let first = &page.records[0];
    assert_eq!(
        (&first["key"]["text"], &first["key"]["format"]),
        (&json!("7"), &json!("long"))
    );
    let value = &first["value"];
    assert!(
        value["text"]
            .as_str()
            .unwrap()
            .starts_with("{\"id\": 9007199254740993,")
    );
    assert_eq!((&value["truncated"], &value["format"]), (&json!(true), &json!("json")));
    assert_eq!(value["bytes"], large.len().to_string());
    assert_eq!(first["headers"][0]["value"]["text"], "0102");
    let unknown = &page.records[1]["value"];
    assert_eq!(
        (&unknown["text"], &unknown["format"]),
        (&json!("0000000007616263646566"), &json!("hex"))
    );
    assert!(unknown["error"].is_string(), "{unknown}");
    assert_eq!(page.records[1]["key"], Value::Null);

    let whole = api.response("/api/topics/formats/messages/0/0/value").await;
    assert_eq!(whole.headers()[CONTENT_TYPE], "application/octet-stream");
    assert_eq!(
        whole.headers()[CONTENT_DISPOSITION],
        "attachment; filename=\"formats-0-0.value\""
    );
    assert_eq!(support::text(whole).await, large);
    let key = api.response("/api/topics/formats/messages/0/0/key?format=long").await;
    assert_eq!(support::text(key).await, "7");
    let header = api.response("/api/topics/formats/messages/0/0/headers/1").await;
    assert_eq!(support::text(header).await, "abc");
    for missing in ["0/1/key", "0/0/headers/2", "0/2/value", "1/0/value", "0/0/other"] {
        assert_eq!(
            api.status(&format!("/api/topics/formats/messages/{missing}")).await,
            404,
            "{missing}"
        );
    }
}

pub async fn new(api: &Api) {
    api.topic("written", 2).await;
    let address = "/api/topics/written/messages";
    let new = json!({
        "partition": 1, "key": "5", "keyFormat": "long", "value": null,
        "headers": [{"name": "a", "value": "b"}, {"name": "n", "value": null}, {"name": "h", "value": "ff", "format": "hex"}],
    });
    let (status, written) = api.post(address, &new).await;
    assert_eq!(
        (status, &written["partition"], &written["offset"]),
        (200, &json!(1), &json!("0"))
    );
    let page = api.page(&format!("{address}?key=long")).await;
    let record = &page.records[0];
    assert_eq!((&record["key"]["text"], &record["value"]), (&json!("5"), &Value::Null));
    let headers: Vec<&Value> = record["headers"]
        .as_array()
        .unwrap()
        .iter()
        .map(|header| &header["value"]["text"])
        .collect();
    assert_eq!(headers, [&json!("b"), &Value::Null, &json!("ff")]);

    let cases = [
        (json!({"value": "{", "valueFormat": "json"}), "The value: Invalid JSON"),
        (
            json!({"key": "x", "keyFormat": "hex"}),
            "The key: Invalid hexadecimal digit",
        ),
        (
            json!({"value": "{}", "valueFormat": "avro"}),
            "The registry has no subject written-value",
        ),
        (
            json!({"partition": 9}),
            "Topic \"written\" has no partition 9; its partition count is 2",
        ),
    ];
    for (new, expected) in cases {
        let (status, refused) = api.post(address, &new).await;
        let message = refused["message"].as_str().unwrap();
        assert!(
            (400..500).contains(&status) && message.starts_with(expected),
            "{status} {message}"
        );
    }
    assert_eq!(
        api.post("/api/topics/missing/messages", &json!({"value": "x"})).await.0,
        404
    );
}

pub async fn files(api: &Api) {
    let csv = api
        .response("/api/topics/haystack/export?format=csv&filter=key:key-12&from=oldest")
        .await;
    assert_eq!(
        csv.headers()[CONTENT_DISPOSITION],
        "attachment; filename=\"haystack.csv\""
    );
    let csv = support::text(csv).await;
    assert_eq!(csv.lines().count(), 112, "all matches, and the names of the columns");
    assert_eq!(csv.lines().nth(1), Some("0,3,1970-01-01 00:00:00.012Z,key-12,12,,"));
    let json = api
        .response("/api/topics/haystack/export?format=json&from=oldest")
        .await;
    let json: Value = serde_json::from_str(&support::text(json).await).unwrap();
    assert_eq!(json.as_array().map(Vec::len), Some(3000));
    let empty = api
        .response("/api/topics/haystack/export?format=json&filter=missing")
        .await;
    assert_eq!(
        serde_json::from_str::<Value>(&support::text(empty).await).unwrap(),
        json!([])
    );
    assert_eq!(api.status("/api/topics/haystack/export?format=xls").await, 400);
}

pub async fn columns(api: &Api) {
    api.topic("columns", 1).await;
    let value = r#"{"total": 1.10, "items": [{"sku": "a;=b"}]}"#;
    let record = ProducerRecord::to("columns").key(r#"{"id":9007199254740993}"#);
    api.send(record.value(value).header("trace.id", "abc")).await;
    let address = "/api/topics/columns/export?format=csv&columns=";
    let chosen = "key.id,total,value.items%5B0%5D.sku,missing,header.trace.id";
    let csv = support::text(api.response(&format!("{address}{chosen}")).await).await;
    assert!(
        csv.contains(",problem,key.id,total,value.items[0].sku,missing,header.trace.id\r\n"),
        "{csv}"
    );
    assert!(csv.ends_with(",,9007199254740993,1.10,\"a;'=b\",,abc\r\n"), "{csv}");
    assert_eq!(api.status(&format!("{address}a,b,c,d,e,f,g")).await, 400);
}

pub async fn downloads_count_as_streams(api: &Api) {
    let console = api.with(klamm_console::Changes::Allowed);
    let live = (0..32).map(|_| console.lines("/api/topics/formats/messages?follow=true"));
    let _open = futures_util::future::join_all(live).await;
    for part in ["value", "value?format=hex", "headers/0"] {
        assert_eq!(
            console
                .status(&format!("/api/topics/formats/messages/0/0/{part}"))
                .await,
            429
        );
    }
}
