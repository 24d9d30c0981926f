//! Maps a request's path and method to its handler.

use axum::extract::Request;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderValue, Method, StatusCode};
use axum::response::Response;
use futures_util::future::BoxFuture;

use crate::error::{Error, NOT_FOUND, WRONG_METHOD};
use crate::{Call, media, metadata, v2, v3};

/// Whether a path belongs to REST Proxy's API.
pub fn is_route(path: &str) -> bool {
    matches!(
        path.split('/').nth(1),
        Some("topics" | "brokers" | "consumers" | "v3" | "kafka")
    )
}

impl Call {
    /// The runtime's threads need [`crate::STACK_BYTES`].
    pub fn answer(self, request: Request) -> BoxFuture<'static, Response> {
        Box::pin(async move {
            let uri = request.uri().clone();
            let segments: Vec<&str> = uri.path().trim_matches('/').split('/').collect();
            let (media_type, outcome) = match (&segments[..], media::accepted(request.headers())) {
                (["v3", path @ ..] | ["kafka", "v3", path @ ..], _) => {
                    (media::JSON, self.route_v3(path, request).await)
                }
                (path, Ok(media_type)) => (media_type, self.route_v2(path, request).await),
                (_, Err(error)) => (media::JSON, Err(error)),
            };
            let mut response = outcome.unwrap_or_else(|error| media::respond(error.status(), &error, None));
            response
                .headers_mut()
                .insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
            response
        })
    }

    async fn route_v2(self, path: &[&str], request: Request) -> Result<Response, Error> {
        let number = |text: &str| {
            text.parse()
                .map_err(|_| Error::new(NOT_FOUND, format!("Partition {text} not found")))
        };
        let query = match (request.method() == Method::POST, path) {
            (true, ["topics", topic]) => return v2::produce(self, topic, None, request).await,
            (true, ["topics", topic, "partitions", index]) => {
                return v2::produce(self, topic, Some(number(index)?), request).await;
            }
            (_, ["brokers"]) => metadata::Query::Brokers,
            (_, ["topics"]) => metadata::Query::Topics,
            (_, ["topics", topic]) => metadata::Query::Topic(topic),
            (_, ["topics", topic, "partitions"]) => metadata::Query::Partitions(topic),
            (_, ["topics", topic, "partitions", index]) => metadata::Query::Partition(topic, number(index)?),
            (_, ["topics", topic, "partitions", index, "offsets"]) => metadata::Query::Offsets(topic, number(index)?),
            _ => return Err(no_route()),
        };
        require(request.method(), &Method::GET)?;
        metadata::answer(&self, query).await
    }

    async fn route_v3(self, path: &[&str], request: Request) -> Result<Response, Error> {
        let cluster = self.caller.cluster_id();
        let description = match path {
            ["clusters"] => metadata::clusters(&cluster),
            ["clusters", id, ..] if *id != cluster => {
                return Err(Error::new(
                    NOT_FOUND,
                    format!("Cluster {id} not found; this cluster's id is {cluster}"),
                ));
            }
            ["clusters", _] => metadata::cluster(&cluster),
            [
                "clusters",
                _,
                "topics",
                topic,
                action @ ("records" | "records:batch" | "records%3Abatch"),
            ] => {
                require(request.method(), &Method::POST)?;
                media::require_json(request.headers())?;
                let writer = v3::Writer::open(self, cluster, topic).await?;
                return match *action {
                    "records" => v3::stream(writer, request).await,
                    _ => v3::batch(writer, request).await,
                };
            }
            _ => return Err(no_route()),
        };
        require(request.method(), &Method::GET)?;
        Ok(media::respond(StatusCode::OK, &description, None))
    }
}

fn require(method: &Method, expected: &Method) -> Result<(), Error> {
    if method == expected || (method, expected) == (&Method::HEAD, &Method::GET) {
        Ok(())
    } else {
        Err(Error::new(
            WRONG_METHOD,
            format!("this route does not support {method}"),
        ))
    }
}

fn no_route() -> Error {
    Error::new(
        NOT_FOUND,
        "HTTP 404 Not Found: Klamm serves only REST Proxy's routes for producing and for topic metadata",
    )
}
