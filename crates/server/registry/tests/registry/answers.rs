//! The answers that serialisers and tools expect.

use axum::http::Method;
use klamm_testkit::Cluster;
use serde_json::{Value, json};

use crate::support::Node;

const ORDER: &str = r#"{"type":"record","name":"Order","fields":[{"name":"id","type":"string"}]}"#;

async fn node(cluster: &Cluster) -> Node {
    Node::new(cluster.bootstrap()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_get_the_answers_they_know() {
    let cluster = Cluster::start().await.unwrap();
    let node = node(&cluster).await;
    before_anything_is_registered(&node).await;
    registered(&node).await;
    java_clients(node.clone()).await;
    refused(&node).await;
    error_messages(&node).await;
    unknown_paths(&node).await;
    in_contexts(&node).await;
    with_permissions(&node).await;
    cluster.stop().await;
}

async fn before_anything_is_registered(node: &Node) {
    let level = json!({"compatibilityLevel": "BACKWARD"});
    let answers = [
        ("/subjects", 200, json!([])),
        ("/subjects/", 200, json!([])),
        ("/contexts", 200, json!(["."])),
        ("/config", 200, level.clone()),
        ("/config/x?defaultToGlobal=true", 200, level),
        ("/mode", 200, json!({"mode": "READWRITE"})),
        ("/schemas/types", 200, json!(["JSON", "PROTOBUF", "AVRO"])),
        (
            "/associations/resources/-/orders?resourceType=topic&associationType=value",
            200,
            json!([]),
        ),
    ];
    for (path, status, answer) in answers {
        assert_eq!(node.get(path).await, (status, answer), "{path}");
    }
    let codes = [
        ("/config/x", 40408),
        ("/mode/x", 40409),
        ("/subjects/x/versions", 40401),
        ("/subjects/x/versions/latest", 40401),
        ("/subjects/x/versions/0", 42202),
        ("/schemas/ids/1", 40403),
        ("/schemas/guids/095d71cf-1255-6b9d-5e33-0ad575b3df5d", 40403),
    ];
    for (path, code) in codes {
        let (status, answer) = node.get(path).await;
        assert_eq!(
            (answer["error_code"].clone(), u64::from(status)),
            (json!(code), code / 100),
            "{path}"
        );
        assert_eq!(answer.as_object().unwrap().len(), 2, "{answer}");
    }
    let tested = node
        .post("/compatibility/subjects/x/versions/latest", json!({"schema": ORDER}))
        .await;
    assert_eq!(tested, (200, json!({"is_compatible": true})));
    let id = node.get("/v1/metadata/id").await.1;
    assert!(id["scope"]["clusters"]["kafka-cluster"].is_string(), "{id}");
}

async fn registered(node: &Node) {
    let string = json!({"schema": r#"{"type": "string"}"#, "schemaType": "AVRO"});
    let (status, answer) = node
        .post("/subjects/a%2Fb/versions?normalize=False", string.clone())
        .await;
    let guid = "095d71cf-1255-6b9d-5e33-0ad575b3df5d";
    assert_eq!((status, &answer["id"], &answer["guid"]), (200, &json!(1), &json!(guid)));
    let expected = json!({
        "subject": "a/b", "version": 1, "id": 1, "guid": guid, "schemaType": "AVRO", "schema": "\"string\"",
    });
    assert_eq!(
        node.post("/subjects/a%2Fb?deleted=True", string).await,
        (200, expected.clone())
    );
    for path in [
        "/subjects/a%2Fb/versions/1",
        "/subjects/a%2Fb/versions/-1",
        "/subjects/a%2Fb/versions/latest/",
    ] {
        assert_eq!(node.get(path).await, (200, expected.clone()), "{path}");
    }
    let by_id = json!({"guid": guid, "schemaType": "AVRO", "schema": "\"string\""});
    assert_eq!(node.get("/schemas/ids/1").await, (200, by_id.clone()));
    assert_eq!(node.get(&format!("/schemas/guids/{guid}")).await, (200, by_id));
    assert_eq!(
        node.get("/schemas/ids/1?subject=a/b&fetchMaxId=true").await.1["maxId"],
        1
    );
    assert_eq!(
        node.get("/schemas/ids/1/versions").await.1,
        json!([{"subject": "a/b", "version": 1}])
    );
    assert_eq!(node.get("/schemas/ids/1/subjects").await.1, json!(["a/b"]));
    assert_eq!(node.get("/schemas/ids/1/schema").await.1, json!("string"));
    let schema = node.registry.schema(1).await.unwrap();
    assert_eq!(schema.to_json(b"\x04hi").unwrap(), "\"hi\"");
    let latest = node.registry.latest("a/b").await.unwrap();
    assert_eq!(
        latest.map(|(id, schema)| (id, schema.text().to_owned())),
        Some((1, "\"string\"".to_owned()))
    );
    for subject in ["c1", "c2", "c3"] {
        node.post(&format!("/subjects/{subject}/versions"), json!({"schema": ORDER}))
            .await;
    }
    assert_eq!(
        node.get("/subjects?subjectPrefix=c&offset=1&limit=1").await.1,
        json!(["c2"])
    );
    assert_eq!(node.delete("/subjects/c3").await, (200, json!([1])));
    assert_eq!(node.get("/subjects").await.1, json!(["a/b", "c1", "c2"]));
    assert_eq!(node.get("/subjects?deletedOnly=true").await.1, json!(["c3"]));
    assert_eq!(node.delete("/subjects/c3?permanent=true").await, (200, json!([1])));
}

async fn refused(node: &Node) {
    let level = json!({"compatibility": "full"});
    assert_eq!(
        node.put("/config/c1", level).await,
        (200, json!({"compatibility": "FULL"}))
    );
    let changed = json!({"schema": ORDER.replace("string", "long")});
    let (status, answer) = node.post("/subjects/c1/versions", changed.clone()).await;
    assert_eq!((status, &answer["error_code"]), (409, &json!(409)), "{answer}");
    let (_, tested) = node
        .post("/compatibility/subjects/c1/versions/?verbose=true", changed)
        .await;
    assert_eq!(tested["is_compatible"], false);
    assert!(!tested["messages"].as_array().unwrap().is_empty(), "{tested}");
    assert_eq!(
        node.delete("/config/c1").await,
        (200, json!({"compatibilityLevel": "FULL"}))
    );
    let cases = [
        ("/subjects/c1/versions", json!({"schema": "{"}), 42201),
        (
            "/subjects/c1/versions",
            json!({"schema": ORDER, "schemaType": "XML"}),
            42201,
        ),
        ("/compatibility/subjects/c1/versions/9", json!({"schema": ORDER}), 40402),
        ("/subjects/c1", json!({"schema": "\"long\""}), 40403),
        ("/subjects/unknown", json!({"schema": ORDER}), 40401),
        ("/subjects/c1/versions", json!([1]), 400),
    ];
    for (path, body, code) in cases {
        let (_, answer) = node.post(path, body).await;
        assert_eq!(answer["error_code"], code, "{path}: {answer}");
    }
    assert_eq!(
        node.put("/config", json!({"compatibility": "SOME"})).await.1["error_code"],
        42203
    );
    assert_eq!(node.put("/mode", json!({"mode": "SOME"})).await.1["error_code"], 42204);
    let (status, answer) = node
        .ask(
            Method::POST,
            "/subjects/c1/versions",
            Value::String("x".repeat(5 << 20)),
        )
        .await;
    assert_eq!((status, &answer["error_code"]), (413, &json!(413)));
}

async fn in_contexts(node: &Node) {
    let (_, answer) = node
        .post("/contexts/.test/subjects/orders/versions", json!({"schema": ORDER}))
        .await;
    assert_eq!(answer["id"], 1, "each context has its own ids: {answer}");
    assert_eq!(node.get("/contexts").await.1, json!([".", ".test"]));
    assert_eq!(node.get("/contexts/test/subjects").await.1, json!([":.test:orders"]));
    assert_eq!(node.get("/subjects/:.test:orders/versions").await.1, json!([1]));
    assert!(
        node.get("/contexts/.test/schemas/ids/1").await.1["schema"]
            .as_str()
            .unwrap()
            .contains("Order")
    );
    assert_eq!(node.get("/schemas/ids/1").await.1["schema"], "\"string\"");
    assert_eq!(node.delete("/contexts/.test").await.1["error_code"], 42211);
}

async fn with_permissions(node: &Node) {
    assert_eq!(node.get("/subjects/secret/versions").await.1["error_code"], 40301);
    assert_eq!(
        node.post("/subjects/fixed/versions", json!({"schema": ORDER})).await.0,
        403
    );
    let referring = json!({
        "schema": r#"{"type":"record","name":"A","fields":[{"name":"b","type":"B"}]}"#,
        "references": [{"name": "B", "subject": "secret", "version": 1}],
    });
    assert_eq!(node.post("/subjects/c1/versions", referring).await.0, 403);
}

async fn unknown_paths(node: &Node) {
    let not_found = json!({"error_code": 404, "message": "HTTP 404 Not Found"});
    for path in [
        "/subjects/c1/versions/1/newer",
        "/schemas/ids/1/newer",
        "/contexts/.a/newer",
        "/exporters",
    ] {
        assert_eq!(node.get(path).await, (404, not_found.clone()), "{path}");
    }
    assert_eq!(node.delete("/schemas/ids/1").await.1["error_code"], 405);
    assert_eq!(node.get("/elsewhere").await, (404, json!("")));
}

async fn java_clients(mut node: Node) {
    node.headers.push(("User-Agent", "Java/1.8.0_292"));
    let order = json!({"schema": ORDER});
    let version = json!({"subject": "c1", "version": 1, "id": 2, "schema": ORDER});
    assert_eq!(
        node.post("/subjects/c1/versions", order.clone()).await.1,
        json!({"id": 2})
    );
    assert_eq!(node.post("/subjects/c1", order.clone()).await.1, version);
    assert_eq!(node.get("/subjects/c1/versions/latest").await.1, version);
    assert_eq!(node.get("/schemas/ids/2?fetchMaxId=false").await.1, order);
    let newer = node.post("/subjects/c1/versions?normalize=false", order).await.1;
    assert!(newer["guid"].is_string(), "{newer}");
    node.headers.push(("Confluent-Accept-Unknown-Properties", "true"));
    assert_eq!(node.get("/schemas/ids/2").await.1["guid"], newer["guid"]);
}

async fn error_messages(node: &Node) {
    for (path, expected) in [
        ("/schemas/ids/99", "Schema 99 not found"),
        ("/subjects/x/versions", "Subject 'x' not found."),
        ("/subjects/c1/versions/0", "'0' is not a valid version id"),
        ("/config/x", "does not have subject-level compatibility configured"),
    ] {
        let (_, answer) = node.get(path).await;
        assert!(answer["message"].as_str().unwrap().contains(expected), "{answer}");
    }
}
