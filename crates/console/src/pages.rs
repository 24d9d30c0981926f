//! The pages themselves, which are part of the program. The HTTP port adds the headers that protect them.
//!
//! One answer brings the styles, the script and the data of the first view, because each further request would delay
//! that view. The browser reads the script while the cluster is asked for the data.

use std::io::{self, Write};
use std::time::Duration;

use axum::body::Body;
use axum::extract::State;
use axum::http::header::{ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_TYPE};
use axum::http::{HeaderMap, HeaderValue};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Router};
use flate2::Compression;
use flate2::write::GzEncoder;
use futures_util::{StreamExt, stream};
use klamm_client::Client;
use serde_json::Value;
use tokio::time::timeout;

use crate::{Session, Shared, topics};

/// Has no closing tags, so that the data can follow.
const DOCUMENT: &str = include_str!("../web/dist/index.html");
/// The part of a Content-Security-Policy that allows the script and the styles of the pages, and no others.
pub const PAGE_POLICY: &str = include_str!("../web/dist/policy.txt");
/// Until then the browser's window is empty. What takes longer, the script asks for itself.
const DATA_WAIT_MAX: Duration = Duration::from_millis(500);

pub fn routes() -> Router<Shared> {
    Router::new().route("/", get(of_node))
}

/// A node that knows no broker has no client.
async fn of_node(
    State(shared): State<Shared>,
    client: Option<Extension<Client>>,
    session: Option<Extension<Session>>,
    asked: HeaderMap,
) -> Response {
    let same = client.clone();
    let session = async move { Some(crate::session(State(shared), client?, session).await.ok()?.0) };
    let topics = async move { Some(topics::list(same?).await.ok()?.0) };
    page(&asked, session, topics)
}

/// The answer to `GET /`, with what `/api/session` and `/api/topics` would answer if it comes in time.
pub fn page(
    asked: &HeaderMap,
    session: impl Future<Output = Option<Value>> + Send + 'static,
    topics: impl Future<Output = Option<Value>> + Send + 'static,
) -> Response {
    let accepted = asked.get(ACCEPT_ENCODING).and_then(|value| value.to_str().ok());
    let takes_gzip = accepted.is_some_and(|accepted| accepted.contains("gzip"));
    let data = async {
        let (session, topics) = tokio::join!(timeout(DATA_WAIT_MAX, session), timeout(DATA_WAIT_MAX, topics));
        data_element("session", session.ok().flatten()) + &data_element("topics", topics.ok().flatten())
    };
    let html = [(CONTENT_TYPE, "text/html; charset=utf-8")];
    if !takes_gzip {
        let parts = stream::iter([DOCUMENT.to_owned()]).chain(stream::once(data));
        return (html, Body::from_stream(parts.map(io::Result::Ok))).into_response();
    }
    let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
    let written = gzip.write_all(DOCUMENT.as_bytes()).and_then(|()| gzip.flush());
    let first = written.map(|()| std::mem::take(gzip.get_mut()));
    let rest = async move {
        gzip.write_all(data.await.as_bytes())?;
        gzip.finish()
    };
    let body = Body::from_stream(stream::iter([first]).chain(stream::once(rest)));
    ([(CONTENT_ENCODING, HeaderValue::from_static("gzip"))], html, body).into_response()
}

/// Without `<`, no name that somebody has stored can end the element.
fn data_element(id: &str, data: Option<Value>) -> String {
    data.map_or_else(String::new, |data| {
        let json = data.to_string().replace('<', "\\u003c");
        format!("<script type=\"application/json\" id=\"first-{id}\">{json}</script>")
    })
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};
    use std::io::Read;

    use flate2::read::GzDecoder;
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn stored_text_stays_data_and_late_data_are_left_out() {
        let session = json!({"user": "</script><!--"});
        let element =
            r#"<script type="application/json" id="first-session">{"user":"\u003c/script>\u003c!--"}</script>"#;
        for accepted in ["identity", "br, gzip"] {
            let asked = HeaderMap::from_iter([(ACCEPT_ENCODING, HeaderValue::from_static(accepted))]);
            let (head, body) = page(&asked, ready(Some(session.clone())), pending()).into_parts();
            let bytes = axum::body::to_bytes(body, usize::MAX).await.unwrap();
            assert_eq!(head.headers.contains_key(CONTENT_ENCODING), accepted != "identity");
            let mut text = String::new();
            match accepted {
                "identity" => bytes.as_ref().read_to_string(&mut text).unwrap(),
                _ => GzDecoder::new(bytes.as_ref()).read_to_string(&mut text).unwrap(),
            };
            assert_eq!(text.strip_prefix(DOCUMENT), Some(element));
        }
    }
}
