//! Checks the tables in the manual that are generated from the code.

use std::path::Path;

use klamm_http::metrics;
use klamm_metadata::config::{BROKER_SETTINGS, CLUSTER_SETTINGS, GROUP_SETTINGS, TOPIC_SETTINGS};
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
    let head = "| metric | type | unit | labels | description |\n| --- | --- | --- | --- | --- |\n";
    let rows = metrics::catalogue().into_iter().map(|definition| {
        let (name, kind) = (metrics::written_name(definition), metrics::kind_name(definition.kind));
        let (unit, labels, help) = (definition.unit, definition.labels.join(", "), definition.help);
        format!("| `{name}` | {kind} | {unit} | {labels} | {help} |\n")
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
    let head = "| setting of a node | default | accepted | what it does |\n| --- | --- | --- | --- |\n";
    let rows = SETTINGS.iter().map(|setting| {
        let unit = if setting.unit.is_empty() {
            String::new()
        } else {
            format!(" {}", setting.unit)
        };
        let default = (setting.default)();
        let default = if default.is_empty() {
            default
        } else {
            format!("`{default}`{unit}")
        };
        let (key, accepted, text) = (setting.key, cell(setting.bounds), cell(setting.text));
        format!("| `{key}` | {default} | {accepted} | {text} |\n")
    });
    has_table(PAGE, head, rows.collect());
}

fn settings_of_brokers() {
    let head = "| setting of a broker | accepted | what it does |\n| --- | --- | --- |\n";
    let rows = BROKER_SETTINGS.iter().map(|setting| {
        let text = setting.node_name.map_or(setting.doc.to_owned(), |name| {
            let key = name.replace('.', "_");
            assert!(SETTINGS.iter().any(|own| own.key == key), "nodes have no setting {key}");
            format!("Overrides `{key}`.")
        });
        format!(
            "| `{}` | {} | {text} |\n",
            setting.name,
            setting.bounds.accepted(setting.kind)
        )
    });
    has_table(PAGE, head, rows.collect());
}

fn settings_of_topics() {
    let head = "| setting of a topic | its default for the cluster | default | accepted | what it does |\n| --- | --- | --- | --- | --- |\n";
    let rows = TOPIC_SETTINGS.iter().map(|setting| {
        let cluster = shown(setting.cluster_name.unwrap_or_default());
        let (name, default) = (setting.name, shown(setting.default));
        let accepted = setting.bounds.accepted(setting.kind);
        format!("| `{name}` | {cluster} | {default} | {accepted} | {} |\n", setting.doc)
    });
    has_table(PAGE, head, rows.collect());
}

fn settings_of_the_cluster() {
    let head = "| setting of the cluster | default | accepted | what it does |\n| --- | --- | --- | --- |\n";
    let rows = CLUSTER_SETTINGS.iter().map(|setting| {
        let (name, default) = (setting.name, setting.default);
        let accepted = setting.bounds.accepted(setting.kind);
        format!("| `{name}` | `{default}` | {accepted} | {} |\n", setting.doc)
    });
    has_table(PAGE, head, rows.collect());
}

fn settings_of_groups() {
    let head = "| setting of a group | node or cluster setting for all others | default | accepted | what it does |\n| --- | --- | --- | --- | --- |\n";
    let rows = GROUP_SETTINGS.iter().map(|setting| {
        let (name, fallback, default) = (
            setting.name,
            shown(setting.fallback.unwrap_or("")),
            shown(setting.default),
        );
        let accepted = setting.bounds.accepted(setting.kind);
        format!("| `{name}` | {fallback} | {default} | {accepted} | {} |\n", setting.doc)
    });
    has_table(PAGE, head, rows.collect());
}
