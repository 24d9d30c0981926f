//! Checks the tables in the manual that are generated from the code.

use std::path::Path;

use klamm_http::metrics;
use klamm_metadata::config::{BROKER_SETTINGS, Bounds, CLUSTER_SETTINGS, GROUP_SETTINGS, Kind, TOPIC_SETTINGS};
use klamm_node::config::SETTINGS;

/// Compares a page with the text that `update` makes of it. If `KLAMM_WRITE_DOCS` is set, writes the page instead.
pub fn has_text(page: &str, update: impl FnOnce(&str) -> String) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(page);
    let text = std::fs::read_to_string(&path).expect("the page is there");
    let wanted = update(&text);
    if std::env::var_os("KLAMM_WRITE_DOCS").is_some() {
        std::fs::write(&path, wanted).expect("the page can be written");
        return;
    }
    assert!(
        text == wanted,
        "{page} differs from the code: run this test with KLAMM_WRITE_DOCS=1"
    );
}

/// Compares the table that begins with `head` with `rows`.
fn has_table(page: &str, head: &str, rows: String) {
    has_text(page, |text| {
        let begin = text.find(head).expect("the page has the table") + head.len();
        let end = text[begin - 1..].find("\n\n").map_or(text.len(), |end| begin + end);
        [&text[..begin], &rows, &text[end..]].concat()
    });
}

#[test]
fn the_page_lists_every_metric() {
    let head = "| metric and labels | type | description |\n| --- | --- | --- |\n";
    let rows = metrics::catalogue().into_iter().map(|definition| {
        let (name, kind) = (metrics::written_name(definition), metrics::kind_name(definition.kind));
        let labels = match definition.labels {
            [] => String::new(),
            labels => format!("{{{}}}", labels.join(",")),
        };
        let unit = if name.contains(definition.unit) {
            String::new()
        } else {
            format!(" ({})", definition.unit)
        };
        format!("| `{name}{labels}` | {kind}{unit} | {} |\n", definition.help)
    });
    has_table("docs/reference/metrics.md", head, rows.collect());
}

const PAGE: &str = "docs/reference/settings.md";

/// A default as the table shows it; an empty one is left out.
fn shown(default: &str) -> String {
    match default {
        "" => String::new(),
        _ => format!("`{default}`"),
    }
}

/// Ranges are written as in the table of the nodes' settings.
fn accepted(bounds: Bounds, kind: Kind) -> String {
    match bounds {
        Bounds::Range(min, i64::MAX) if min > i64::MIN => format!("{min} or more"),
        Bounds::ValueOrRange(value, min, i64::MAX) => format!("{value}, or {min} or more"),
        _ => bounds.accepted(kind).replace("a number from ", ""),
    }
}

fn cell(text: &str) -> String {
    text.trim().replace('|', "\\|")
}

/// One test for all tables, because they are in the same file.
#[test]
fn the_page_lists_every_setting() {
    settings_of_nodes();
    settings_of_brokers();
    settings_of_topics();
    settings_of_the_cluster();
    settings_of_groups();
}

fn settings_of_nodes() {
    let head = "| node setting | default | accepted | description |\n| --- | --- | --- | --- |\n";
    let rows = SETTINGS.iter().map(|setting| {
        let default = shown(&(setting.default)());
        let (key, accepted, text) = (setting.key, cell(setting.bounds), cell(setting.text));
        format!("| `{key}` | {default} | {accepted} | {text} |\n")
    });
    has_table(PAGE, head, rows.collect());
}

fn settings_of_brokers() {
    let head = "| broker setting | accepted | description |\n| --- | --- | --- |\n";
    let rows = BROKER_SETTINGS.iter().map(|setting| {
        let text = setting.node_name.map_or(setting.doc.to_owned(), |name| {
            let key = name.replace('.', "_");
            assert!(SETTINGS.iter().any(|own| own.key == key), "nodes have no setting {key}");
            format!("Overrides `{key}`.")
        });
        format!(
            "| `{}` | {} | {text} |\n",
            setting.name,
            accepted(setting.bounds, setting.kind)
        )
    });
    has_table(PAGE, head, rows.collect());
}

fn settings_of_topics() {
    let head =
        "| topic setting | cluster-wide name | default | accepted | description |\n| --- | --- | --- | --- | --- |\n";
    let rows = TOPIC_SETTINGS.iter().map(|setting| {
        let cluster = shown(setting.cluster_name.unwrap_or_default());
        let (name, default) = (setting.name, shown(setting.default));
        let accepted = accepted(setting.bounds, setting.kind);
        format!("| `{name}` | {cluster} | {default} | {accepted} | {} |\n", setting.doc)
    });
    has_table(PAGE, head, rows.collect());
}

fn settings_of_the_cluster() {
    let head = "| cluster setting | default | accepted | description |\n| --- | --- | --- | --- |\n";
    let rows = CLUSTER_SETTINGS.iter().map(|setting| {
        let (name, default) = (setting.name, shown(setting.default));
        let accepted = accepted(setting.bounds, setting.kind);
        format!("| `{name}` | {default} | {accepted} | {} |\n", setting.doc)
    });
    has_table(PAGE, head, rows.collect());
}

fn settings_of_groups() {
    let head =
        "| group setting | falls back to | default | accepted | description |\n| --- | --- | --- | --- | --- |\n";
    let rows = GROUP_SETTINGS.iter().map(|setting| {
        let (name, fallback, default) = (
            setting.name,
            shown(setting.fallback.unwrap_or("")),
            shown(setting.default),
        );
        let accepted = accepted(setting.bounds, setting.kind);
        format!("| `{name}` | {fallback} | {default} | {accepted} | {} |\n", setting.doc)
    });
    has_table(PAGE, head, rows.collect());
}
