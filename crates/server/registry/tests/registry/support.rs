//! A registry as one node has it, and requests to its routes.

use std::sync::Arc;

use axum::body::{Body, to_bytes};
use axum::http::{Method, Request, StatusCode};
use axum::{Extension, Router};
use klamm_client::{Client, ClientConfig};
use klamm_registry::{Permits, Registry, routes};
use serde_json::Value;
use tower::ServiceExt;

/// Allows everything, except what a name forbids.
struct ByName;

impl Permits for ByName {
    fn may_read(&self, subject: &str) -> bool {
        !subject.starts_with("secret")
    }

    fn may_write(&self, subject: &str) -> bool {
        self.may_read(subject) && !subject.starts_with("fixed")
    }

    fn check_manage(&self, subject: &str, _: &[&str]) -> Result<(), String> {
        self.may_write(subject)
            .then_some(())
            .ok_or_else(|| "another name".to_owned())
    }

    fn may_configure(&self) -> bool {
        true
    }
}

#[derive(Clone)]
pub struct Node {
    pub registry: Arc<Registry>,
    pub client: Client,
    /// Sent with every request.
    pub headers: Vec<(&'static str, &'static str)>,
    routes: Router,
}

impl Node {
    pub async fn new(bootstrap: &str) -> Node {
        let client = Client::connect(ClientConfig {
            auto_create_topics: false,
            ..ClientConfig::new(bootstrap)
        });
        let client = client.await.unwrap();
        let own = client.clone();
        let registry = Registry::new(move || Some(own.clone()));
        let permits: Arc<dyn Permits> = Arc::new(ByName);
        Node {
            // A node merges these routes with others.
            routes: routes(registry.clone()).layer(Extension(permits)).merge(Router::new()),
            registry,
            client,
            headers: Vec::new(),
        }
    }

    /// Sends a request and returns the status and the answer.
    pub async fn ask(&self, method: Method, path: &str, body: Value) -> (u16, Value) {
        let (status, text) = self.raw(method, path, body).await;
        (
            status.as_u16(),
            serde_json::from_str(&text).unwrap_or(Value::String(text)),
        )
    }

    pub async fn raw(&self, method: Method, path: &str, body: Value) -> (StatusCode, String) {
        let body = if body.is_null() {
            Body::empty()
        } else {
            Body::from(body.to_string())
        };
        let mut request = Request::builder().method(method).uri(path);
        for (name, value) in &self.headers {
            request = request.header(*name, *value);
        }
        let request = request.header("Content-Type", "application/vnd.schemaregistry.v1+json");
        let answer = self.routes.clone().oneshot(request.body(body).unwrap()).await.unwrap();
        let status = answer.status();
        let bytes = to_bytes(answer.into_body(), 1 << 20).await.unwrap();
        (status, String::from_utf8(bytes.to_vec()).unwrap())
    }

    pub async fn get(&self, path: &str) -> (u16, Value) {
        self.ask(Method::GET, path, Value::Null).await
    }

    pub async fn post(&self, path: &str, body: Value) -> (u16, Value) {
        self.ask(Method::POST, path, body).await
    }

    pub async fn put(&self, path: &str, body: Value) -> (u16, Value) {
        self.ask(Method::PUT, path, body).await
    }

    pub async fn delete(&self, path: &str) -> (u16, Value) {
        self.ask(Method::DELETE, path, Value::Null).await
    }
}
