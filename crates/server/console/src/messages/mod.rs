//! The messages of a topic: pages of them, searches, live views, files, statistics, single values, and new ones.
//!
//! `question` reads what is wanted, `search` and `follow` read the topic, `look` decodes each message and tells whether it
//! is searched for, and `row` writes it. `filter` and `expression` say what is searched for. `merge`, `cursor`, `value` and
//! `row` are pure.
//!
//! A live view can go on where a page ended: with `follow=true` and the cursor of the newest records it begins with what
//! came after them; with the cursor of its own last progress it goes on there.

mod csv;
mod cursor;
mod expression;
mod filter;
mod follow;
mod look;
mod merge;
mod question;
mod row;
mod search;
mod statistics;
mod value;
mod whole;
mod write;

use std::collections::BTreeMap;

use axum::extract::rejection::ExtensionRejection;
use axum::extract::{FromRequestParts, Path};
use axum::http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue};
use axum::response::Response;
use axum::routing::get;
use axum::{Extension, Router};
use klamm_client::Client;

use self::csv::Columns;
use self::follow::Follow;
use self::look::Looker;
use self::question::Question;
pub use self::row::{Output, time};
use self::search::{Search, find};
pub use self::whole::read_one;
pub use self::write::producer;
use crate::input::Asked;
use crate::refusal::Refusal;
use crate::streams::{OpenStream, Out, Stop, respond};
use crate::{Session, Shared};

pub fn routes() -> Router<Shared> {
    let one = "/api/topics/{topic}/messages/{partition}/{offset}";
    Router::new()
        .route("/api/topics/{topic}/messages", get(messages).post(write::write))
        .route("/api/topics/{topic}/statistics", get(statistics::statistics))
        .route("/api/topics/{topic}/export", get(export))
        .route(&format!("{one}/{{part}}"), get(whole::part))
        .route(&format!("{one}/headers/{{index}}"), get(whole::header))
}

/// Somebody who asks for messages.
pub struct Asker {
    shared: Shared,
    /// It has the rights of that person.
    client: Client,
    /// The name, if there are logins.
    user: Option<String>,
}

impl FromRequestParts<Shared> for Asker {
    type Rejection = ExtensionRejection;

    async fn from_request_parts(parts: &mut Parts, shared: &Shared) -> Result<Asker, ExtensionRejection> {
        let Extension(client) = Extension::<Client>::from_request_parts(parts, shared).await?;
        let user = parts
            .extensions
            .get::<Session>()
            .and_then(|session| session.user.clone());
        Ok(Asker {
            shared: shared.clone(),
            client,
            user,
        })
    }
}

impl Asker {
    /// Counts one more of this person's streams.
    fn open(&self) -> Result<OpenStream, Refusal> {
        self.shared.streams.open(self.user.clone())
    }
}

async fn messages(asker: Asker, Path(topic): Path<String>, asked: Asked) -> Result<Response, Refusal> {
    page(asker, topic, &asked, Output::Page { dead_letters: false }).await
}

/// Answers with lines of JSON.
pub async fn page(asker: Asker, topic: String, asked: &Asked, output: Output) -> Result<Response, Refusal> {
    let mut question = Question::read(asked)?;
    let open = asker.open()?;
    let Asker { shared, client, .. } = asker;
    let filter = std::mem::replace(&mut question.filter, Ok(None));
    let write = async move |mut out: Out| -> Result<Out, Stop> {
        let filter = match filter {
            Ok(filter) => filter,
            Err(error) => {
                out.write(&output.problem(&format!("{error}."))).await?;
                out.write(&row::end(None, true)).await?;
                return Ok(out);
            }
        };
        let found = find(&client, &topic, &question).await?;
        for problem in &found.problems {
            out.write(&output.problem(problem)).await?;
        }
        let looker = Looker::new(shared.registry, question.key, question.value, filter, output);
        if question.follow {
            let positions: BTreeMap<i32, i64> = found
                .logs
                .iter()
                .map(|log| (log.partition, question.live(*log)))
                .collect();
            return Follow::new(&client, &found, positions, looker, out).run().await;
        }
        let limit = Some(question.limit);
        Search::new(client, &found, &question, looker, limit, out).run().await
    };
    Ok(respond(headers(output, None), open, write).await)
}

/// All messages that fit, as a file.
async fn export(asker: Asker, Path(topic): Path<String>, asked: Asked) -> Result<Response, Refusal> {
    let (output, ending) = match asked.one("format") {
        Some("csv") => (Output::Csv, "csv"),
        Some("json") => (Output::Json, "json"),
        _ => return Err(Refusal::bad("The parameter format must be csv or json")),
    };
    let columns = match output {
        Output::Csv => asked.read("columns")?.unwrap_or_default(),
        _ => Columns::default(),
    };
    let mut question = Question::read(&asked)?;
    let filter = std::mem::replace(&mut question.filter, Ok(None));
    let filter = filter.map_err(|error| Refusal::bad(error.to_string()))?;
    let open = asker.open()?;
    let Asker { shared, client, .. } = asker;
    let name = format!("{topic}.{ending}");
    let write = async move |out: Out| -> Result<Out, Stop> {
        let found = find(&client, &topic, &question).await?.whole()?;
        let looker = Looker::new(shared.registry, question.key, question.value, filter, output).with_columns(columns);
        Search::new(client, &found, &question, looker, None, out).run().await
    };
    Ok(respond(headers(output, Some(&name)), open, write).await)
}

/// `file`: the name under which a browser saves it.
fn headers(output: Output, file: Option<&str>) -> HeaderMap {
    let mut headers = HeaderMap::new();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(output.content_type()));
    if let Some(file) = file {
        headers.insert(CONTENT_DISPOSITION, attachment(file));
    }
    headers
}

/// A browser saves it instead of showing it.
fn attachment(name: &str) -> HeaderValue {
    let is_plain = |character: char| character.is_ascii_alphanumeric() || matches!(character, '.' | '_' | '-');
    let name: String = name.chars().filter(|character| is_plain(*character)).collect();
    let value = format!("attachment; filename=\"{name}\"");
    HeaderValue::from_str(&value).unwrap_or(HeaderValue::from_static("attachment"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_files_are_plain() {
        assert_eq!(attachment("orders-7.csv"), "attachment; filename=\"orders-7.csv\"");
        assert_eq!(attachment("a\"\r\n;/ü.csv"), "attachment; filename=\"a.csv\"");
    }
}
