//! A cluster, the routes of the console, and requests to them without a socket.

use std::sync::Arc;

use axum::body::Body;
use axum::http::Request;
use axum::http::header::CONTENT_TYPE;
use axum::response::Response;
use axum::{Extension, Router};
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, stream};
use klamm_client::admin::NewTopic;
use klamm_client::{Client, ClientConfig, ProducerConfig, ProducerRecord, Timestamp};
use klamm_console::{Changes, Console};
use klamm_registry::Registry;
use klamm_testkit::Cluster;
use serde_json::Value;
use tower::ServiceExt;

pub struct Api {
    cluster: Option<Cluster>,
    registry: Arc<Registry>,
    pub client: Client,
    routes: Router,
}

/// What a page of messages showed.
#[derive(Default)]
pub struct Page {
    pub records: Vec<Value>,
    pub problems: Vec<String>,
    pub scanned: u64,
    pub cursor: String,
    pub reached: bool,
}

impl Page {
    pub fn values(&self) -> impl Iterator<Item = &str> {
        self.records
            .iter()
            .map(|record| record["value"]["text"].as_str().unwrap())
    }
}

impl Api {
    pub async fn start() -> Api {
        let cluster = Cluster::start().await.unwrap();
        let client = Client::connect(ClientConfig::new(cluster.bootstrap())).await.unwrap();
        let own = client.clone();
        let registry = Registry::new(move || Some(own.clone()));
        Api {
            cluster: Some(cluster),
            routes: routes(&registry, &client, Changes::Allowed),
            registry,
            client,
        }
    }

    /// The same cluster through another console.
    pub fn with(&self, changes: Changes) -> Api {
        Api {
            cluster: None,
            registry: Arc::clone(&self.registry),
            client: self.client.clone(),
            routes: routes(&self.registry, &self.client, changes),
        }
    }

    pub async fn stop(self) {
        if let Some(cluster) = self.cluster {
            cluster.stop().await;
        }
    }

    /// A topic that keeps its messages, however old their timestamps are.
    pub async fn topic(&self, name: &str, partitions: i32) {
        let topic = NewTopic::new(name).partitions(partitions).config("retention.ms", "-1");
        self.client.admin().create_topic(topic).await.unwrap();
    }

    pub async fn send(&self, record: ProducerRecord) {
        self.send_all([record]).await;
    }

    pub async fn send_all(&self, records: impl IntoIterator<Item = ProducerRecord>) {
        let producer = self.client.producer(ProducerConfig::default()).unwrap();
        let mut sent = Vec::new();
        for record in records {
            sent.push(producer.send(record).await.unwrap());
        }
        for delivery in sent {
            delivery.await.unwrap();
        }
    }

    async fn request(&self, method: &str, address: &str, body: Option<&Value>) -> Response {
        let request = Request::builder().method(method).uri(address);
        let request = match body {
            Some(body) => request
                .header(CONTENT_TYPE, "application/json")
                .body(Body::from(body.to_string())),
            None => request.body(Body::empty()),
        };
        self.routes.clone().oneshot(request.unwrap()).await.unwrap()
    }

    pub async fn ask(&self, method: &str, address: &str, body: Option<&Value>) -> (u16, Value) {
        let response = self.request(method, address, body).await;
        let status = response.status().as_u16();
        (status, serde_json::from_str(&text(response).await).unwrap_or_default())
    }

    pub async fn response(&self, address: &str) -> Response {
        self.request("GET", address, None).await
    }

    pub async fn status(&self, address: &str) -> u16 {
        self.response(address).await.status().as_u16()
    }

    pub async fn get(&self, address: &str) -> Value {
        let (status, answer) = self.ask("GET", address, None).await;
        assert_eq!(status, 200, "{address}: {answer}");
        answer
    }

    pub async fn post(&self, address: &str, body: &Value) -> (u16, Value) {
        self.ask("POST", address, Some(body)).await
    }

    pub async fn patch(&self, address: &str, body: &Value) -> (u16, Value) {
        self.ask("PATCH", address, Some(body)).await
    }

    pub async fn delete(&self, address: &str) -> u16 {
        self.ask("DELETE", address, None).await.0
    }

    /// The lines of an answer as they arrive.
    pub async fn lines(&self, address: &str) -> BoxStream<'static, Value> {
        let response = self.response(address).await;
        assert_eq!(response.status().as_u16(), 200, "{address}");
        // Chunks end with whole lines.
        let chunks = response.into_body().into_data_stream();
        let lines = chunks.flat_map(|chunk| {
            let chunk = String::from_utf8(chunk.unwrap().to_vec()).unwrap();
            let lines: Vec<Value> = chunk.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
            stream::iter(lines)
        });
        lines.boxed()
    }

    pub async fn page(&self, address: &str) -> Page {
        let (mut lines, mut page) = (self.lines(address).await, Page::default());
        while let Some(mut line) = lines.next().await {
            if let Some(record) = line.get_mut("record") {
                page.records.push(record.take());
            } else if let Some(problem) = line["problem"].as_str() {
                page.problems.push(problem.to_owned());
            } else if let Some(scanned) = line["progress"]["scanned"].as_u64() {
                page.scanned = scanned;
            } else {
                page.cursor = line["end"]["cursor"].as_str().unwrap_or_default().to_owned();
                page.reached = line["end"]["reached"].as_bool().unwrap();
            }
        }
        page
    }
}

fn routes(registry: &Arc<Registry>, client: &Client, changes: Changes) -> Router {
    let console = Console {
        registry: Arc::clone(registry),
        changes,
    };
    klamm_console::routes(console).layer(Extension(client.clone()))
}

pub async fn text(response: Response) -> String {
    let body = axum::body::to_bytes(response.into_body(), usize::MAX).await.unwrap();
    String::from_utf8(body.to_vec()).unwrap()
}

/// Writes numbered messages, in turn to each partition, with the number as their time.
pub async fn fill(api: &Api, topic: &str, partitions: i32, numbers: std::ops::Range<i64>) {
    let records = numbers.map(|number| {
        let partition = i32::try_from(number).unwrap() % partitions;
        let record = ProducerRecord::to(topic)
            .partition(partition)
            .key(format!("key-{number}"));
        record.value(number.to_string()).timestamp(Timestamp(number))
    });
    api.send_all(records).await;
}
