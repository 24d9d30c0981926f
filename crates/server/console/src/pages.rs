//! The pages themselves, which are part of the program. The HTTP port adds the headers that protect them.
//!
//! One answer brings the first view with its styles and its data, because each further request would delay that view. The
//! script follows with all other styles, and browsers keep it.

use std::io::{self, Write};
use std::sync::LazyLock;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::{RawQuery, State};
use axum::http::header::{ACCEPT_ENCODING, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_TYPE, VARY};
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

use crate::first_view::first_view;
use crate::{Session, Shared, topics};

/// Has no closing tags, so that the data can follow.
const DOCUMENT: &str = include_str!("../web/dist/index.html");
const SCRIPT: &str = include_str!("../web/dist/console.js");
/// The document adds it to the script's address.
const SCRIPT_VERSION: &str = include_str!("../web/dist/version.txt");
/// Where [`script`] is served.
pub const SCRIPT_PATH: &str = "/console.js";
/// The part of a Content-Security-Policy that allows the script and the styles of the pages, and no others.
pub const PAGE_POLICY: &str = include_str!("../web/dist/policy.txt");
/// Until then the browser's window is empty. What takes longer, the script asks for itself.
const DATA_WAIT_MAX: Duration = Duration::from_millis(500);

static SCRIPT_GZIP: LazyLock<Option<Bytes>> = LazyLock::new(|| {
    let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
    gzip.write_all(SCRIPT.as_bytes()).ok()?;
    gzip.finish().ok().map(Bytes::from)
});

pub fn routes() -> Router<Shared> {
    Router::new().route("/", get(of_node)).route(SCRIPT_PATH, get(script))
}

/// The answer to `GET` of [`SCRIPT_PATH`]. During an upgrade the document may have come from a node of another version:
/// then the browser must not keep the script under that address.
pub async fn script(RawQuery(version): RawQuery, asked: HeaderMap) -> Response {
    let keeping = if version.as_deref() == Some(SCRIPT_VERSION.trim()) {
        "private, max-age=31536000, immutable"
    } else {
        "no-store"
    };
    let headers = [
        (CONTENT_TYPE, "text/javascript; charset=utf-8"),
        (CACHE_CONTROL, keeping),
        (VARY, "accept-encoding"),
    ];
    match takes_gzip(&asked).then(|| SCRIPT_GZIP.clone()).flatten() {
        Some(compressed) => (headers, [(CONTENT_ENCODING, "gzip")], compressed).into_response(),
        None => (headers, SCRIPT).into_response(),
    }
}

fn takes_gzip(asked: &HeaderMap) -> bool {
    let accepted = asked.get(ACCEPT_ENCODING).and_then(|value| value.to_str().ok());
    accepted.is_some_and(|accepted| accepted.contains("gzip"))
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
    let data = async {
        let (session, topics) = tokio::join!(timeout(DATA_WAIT_MAX, session), timeout(DATA_WAIT_MAX, topics));
        let (session, topics) = (session.ok().flatten(), topics.ok().flatten());
        let both = session.as_ref().zip(topics.as_ref());
        let view = both.and_then(|(session, topics)| first_view(session, topics));
        view.unwrap_or_default() + &data_element("session", session) + &data_element("topics", topics)
    };
    let html = [(CONTENT_TYPE, "text/html; charset=utf-8")];
    if !takes_gzip(asked) {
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

    #[tokio::test]
    async fn browsers_keep_the_script_only_under_its_own_version() {
        let own = SCRIPT_VERSION.trim();
        assert!(DOCUMENT.contains(&format!("{}?{own}", &SCRIPT_PATH[1..])));
        for (version, is_kept) in [(Some(own), true), (Some("0123"), false), (None, false)] {
            let answer = script(RawQuery(version.map(str::to_owned)), HeaderMap::new()).await;
            assert_eq!(answer.headers()[CACHE_CONTROL] != "no-store", is_kept, "{version:?}");
            let body = axum::body::to_bytes(answer.into_body(), usize::MAX).await.unwrap();
            assert_eq!(body, SCRIPT.as_bytes());
        }
    }
}
