//! Passes requests on to a node that lives, so that the page goes on whatever happens to a node.

use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::http::header::{CONNECTION, HOST, HeaderName, ORIGIN, TRANSFER_ENCODING, UPGRADE};
use axum::http::request::Parts;
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use axum::response::Response;
use klamm_http_client::{Connection, Error};
use tokio::time::timeout;

const CONNECT_MAX: Duration = Duration::from_millis(500);
/// How long a node may take until its answer begins. Requests of the console take up to 15 seconds.
const ANSWER_MAX: Duration = Duration::from_secs(20);
/// What is about one connection only, and the site that has been checked already.
const LEFT_OUT: [HeaderName; 5] = [CONNECTION, HOST, ORIGIN, TRANSFER_ENCODING, UPGRADE];

/// Asks the nodes at these addresses, one after another, until one answers. `None` if none does. A request that changes
/// something is sent to one node only.
pub async fn pass_on(addresses: &[String], request: Request) -> Option<Response> {
    let (parts, body) = request.into_parts();
    let may_repeat = matches!(parts.method, Method::GET | Method::HEAD);
    let (mut body, mut refused) = (Some(body), None);
    let path = parts.uri.path_and_query().map_or("/", |path| path.as_str());
    for address in addresses {
        let Ok(url) = format!("http://{address}{path}").parse() else {
            continue;
        };
        let Ok(Ok(connection)) = timeout(CONNECT_MAX, Connection::open(&url, None)).await else {
            continue;
        };
        let body = if may_repeat { Body::empty() } else { body.take()? };
        match timeout(ANSWER_MAX, ask(connection, url, &parts, body)).await {
            Ok(Ok(answer)) if may_repeat && is_for_others(answer.status()) => refused = Some(answer),
            Ok(Ok(answer)) => return Some(answer),
            Ok(Err(_)) | Err(_) if may_repeat => {}
            Ok(Err(_)) | Err(_) => return None,
        }
    }
    refused
}

/// Whether another node may have a better answer: this one is starting, or doesn't coordinate the group.
fn is_for_others(status: StatusCode) -> bool {
    matches!(
        status,
        StatusCode::SERVICE_UNAVAILABLE | StatusCode::MISDIRECTED_REQUEST
    )
}

async fn ask(connection: Connection, url: Uri, parts: &Parts, body: Body) -> Result<Response, Error> {
    let mut request = Request::new(body);
    *request.method_mut() = parts.method.clone();
    *request.uri_mut() = url;
    *request.headers_mut() = passed(parts.headers.clone());
    let mut answer = connection.send(request).await?.into_hyper().map(Body::new);
    *answer.headers_mut() = passed(std::mem::take(answer.headers_mut()));
    Ok(answer)
}

fn passed(mut headers: HeaderMap) -> HeaderMap {
    for name in LEFT_OUT {
        headers.remove(name);
    }
    headers
}
