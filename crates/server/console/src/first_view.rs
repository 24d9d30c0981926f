//! The list of topics as HTML, which a browser shows before it has loaded the script of the pages.
//!
//! The script (`web/src/pages/topics.tsx`) then replaces it with the same picture; a test in a browser compares the two.
//! Until then links work, buttons are disabled, and fields are only drawn: for real ones Chromium starts its autofill, which
//! delays the view by a fifth. An element or class has styles here only if `web/build.mjs` lists it.
//!
//! The view uses a single bold weight, because each weight costs a font lookup.

use std::cmp::Ordering;
use std::sync::LazyLock;

use maud::{Html, html};
use serde::Deserialize;
use serde_json::Value;

use crate::topics::Row;

/// Enough to fill a large screen.
const ROWS_MAX: usize = 40;
/// Longer tables have rows of one height, as in `web/src/parts/table.tsx`.
const WHOLE_MAX: usize = 100;
/// The classes and names of the columns after the topic's name.
const COLUMNS: [(&str, &str); 5] = [
    ("number extra", "Partitions"),
    ("number extra", "Replication factor"),
    ("number", "Records (approx.)"),
    ("number", "Size"),
    ("number extra newest", "Newest record"),
];

static NAVIGATION: LazyLock<Navigation> = LazyLock::new(|| {
    serde_json::from_str(include_str!("../web/src/navigation.json")).expect("a test of this file has read it")
});

#[derive(Deserialize)]
struct Navigation {
    logo: String,
    areas: Vec<Area>,
}

#[derive(Deserialize)]
struct Area {
    id: String,
    name: String,
    drawing: String,
}

#[derive(Deserialize)]
struct Session {
    changes: bool,
    schemas: bool,
    dev: bool,
}

/// From the answers of `/api/session` and `/api/topics`. `None` if they have another form, as those of another version may.
pub fn first_view(session: &Value, topics: &Value) -> Option<String> {
    let session = Session::deserialize(session).ok()?;
    let mut topics = Vec::<Row<'_>>::deserialize(topics.get("topics")?).ok()?;
    let has_internal = topics.iter().any(|topic| topic.internal);
    topics.retain(|topic| !topic.internal);
    topics.sort_unstable_by(|a, b| compare_names(a.name, b.name));
    let view = html! {
        div #first-view .app {
            (navigation(&session))
            main {
                header .heading {
                    h1 { "Topics" }
                    div .actions { @if session.changes { button .primary disabled { "Create a topic" } } }
                }
                (bar(topics.len(), has_internal))
                @if topics.is_empty() { (no_topics()) } @else { (table(&topics, session.changes)) }
            }
        }
    };
    Some(view.into_string())
}

fn navigation(session: &Session) -> Html {
    let is_offered = |area: &&Area| (area.id != "failures" || session.dev) && (area.id != "schemas" || session.schemas);
    let icon = |class: &str, drawing: &str| {
        html! { svg class=(class) viewBox="0 0 24 24" aria-hidden="true" { path d=(drawing) {} } }
    };
    html! {
        nav .side aria-label="Pages" {
            a .brand href="#/topics" { (icon("drawing klamm", &NAVIGATION.logo)) "Klamm" }
            ul {
                @for area in NAVIGATION.areas.iter().filter(is_offered) {
                    li {
                        a href={ "#/" (area.id) } aria-current=[(area.id == "topics").then_some("page")] {
                            (icon("drawing", &area.drawing)) (area.name)
                        }
                    }
                }
            }
        }
    }
}

fn bar(topics: usize, has_internal: bool) -> Html {
    html! {
        div .bar {
            span .filter { "Filter topics  /" }
            @if has_internal { span .check { span .box {} "Internal topics" } }
            span .total { (with_commas(topics)) @if topics == 1 { " topic" } @else { " topics" } }
            button .small disabled { "Save as CSV" }
        }
    }
}

fn no_topics() -> Html {
    html! {
        div .empty {
            p .title { "There are no topics yet" }
            div { "Create one here, or with " code { "klamm topic create orders --partitions 6" } "." }
        }
    }
}

fn table(topics: &[Row<'_>], has_ticks: bool) -> Html {
    html! {
        table .rows .many[topics.len() > WHOLE_MAX] aria-label="Topics" {
            thead {
                tr {
                    @if has_ticks { th .tick scope="col" { span .hidden { "Selected" } } }
                    th .topic scope="col" { button .sort disabled { "Name" span .arrow aria-hidden="true" { "↑" } } }
                    @for (class, name) in COLUMNS { th class=(class) scope="col" { button .sort disabled { (name) } } }
                }
            }
            tbody { @for topic in topics.iter().take(ROWS_MAX) { (row(topic, has_ticks)) } }
        }
    }
}

/// A topic's name has no character that must be encoded in an address.
fn row(topic: &Row<'_>, has_tick: bool) -> Html {
    html! {
        tr {
            @if has_tick { td { span .box {} } }
            td {
                a .name href={ "#/topics/" (topic.name) "/messages" } { (topic.name) }
                @if topic.offline > 0 {
                    span .badge .bad { (topic.offline) " offline" }
                } @else if topic.out_of_sync > 0 {
                    span .badge .warning { (topic.out_of_sync) " under-replicated" }
                }
            }
            td .number .extra { (topic.partitions) }
            td .number .extra { (topic.replicas) }
            td .number {} td .number {} td .number .extra {}
        }
    }
}

fn with_commas(number: usize) -> String {
    match number {
        ..1000 => number.to_string(),
        _ => format!("{},{:03}", with_commas(number / 1000), number % 1000),
    }
}

/// The order of `compareNames` in `web/src/numbers.ts`: `a2` comes before `a10`, and `a` before `A` before `b`.
fn compare_names(a: &str, b: &str) -> Ordering {
    let (left, right) = (a.as_bytes(), b.as_bytes());
    let same = left
        .iter()
        .zip(right)
        .take_while(|(a, b)| a.eq_ignore_ascii_case(b))
        .count();
    let digits = |name: &[u8]| name[same..].iter().take_while(|byte| byte.is_ascii_digit()).count();
    let first = |name: &[u8]| name.get(same).map(u8::to_ascii_lowercase);
    let are_numbers = (digits(left) > 0 && digits(right) > 0) || left[..same].last().is_some_and(u8::is_ascii_digit);
    let by_length = if are_numbers {
        digits(left).cmp(&digits(right))
    } else {
        Ordering::Equal
    };
    by_length.then(first(left).cmp(&first(right))).then(b.cmp(a))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn names_are_in_the_order_that_people_expect() {
        let names = [
            "1", "a", "A", "a-1", "a1", "a1-", "a1b", "a2", "a02", "a10", "a_", "ab", "B",
        ];
        for (at, a) in names.iter().enumerate() {
            for (other, b) in names.iter().enumerate() {
                assert_eq!(compare_names(a, b), at.cmp(&other), "{a} and {b}");
            }
        }
    }

    #[test]
    fn the_first_of_many_topics_are_listed_as_text() {
        let topic = |name: String| {
            json!({
                "name": name, "internal": false, "partitions": 3, "replicas": 1, "offline": 2, "outOfSync": 3
            })
        };
        let names = (0..1004).rev().map(|number| format!("t{number}"));
        let topics: Vec<Value> = names.chain(["<b>\"".to_owned()]).map(topic).collect();
        let session = json!({"changes": false, "schemas": false, "dev": false});
        let view = first_view(&session, &json!({"topics": topics})).unwrap();
        for shown in ["1,005 topics", ">&lt;b&gt;&quot;<", ">t38<", "2 offline", "#/groups"] {
            assert!(view.contains(shown), "{shown}");
        }
        for missing in ["<b>", ">t39<", "Create", "box", "#/schemas", "#/failures"] {
            assert!(!view.contains(missing), "{missing}");
        }
        let empty = first_view(&session, &json!({"topics": []})).unwrap();
        let classes = view.split(" class=\"").skip(1).chain(empty.split(" class=\"").skip(1));
        for class in classes.flat_map(|rest| rest.split('"').next().unwrap().split_whitespace()) {
            let has_styles = include_str!("../web/dist/index.html").contains(&format!(".{class}"));
            assert!(has_styles, "web/build.mjs does not list .{class}");
        }
        assert_eq!(first_view(&session, &json!({"topics": [{"name": "t"}]})), None);
    }
}
