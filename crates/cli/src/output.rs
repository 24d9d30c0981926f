//! Output of commands: tables for people, JSON for programs, and whether colour is allowed.

use std::ffi::OsStr;
use std::fmt;
use std::io::IsTerminal;

use anyhow::Context;
use serde::Serialize;
use serde_json::Value;

use crate::failure::Failure;

/// How results are printed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    /// Human-readable text.
    #[default]
    Table,
    /// Machine-readable JSON.
    Json,
}

/// A table with headings, with columns as wide as their widest cell.
pub struct Table {
    headings: Vec<&'static str>,
    rows: Vec<Vec<String>>,
}

impl Table {
    pub fn new(headings: &[&'static str]) -> Self {
        Self {
            headings: headings.to_vec(),
            rows: Vec::new(),
        }
    }

    /// A row for each JSON object, with the values of these fields.
    pub fn of<const N: usize>(objects: &[Value], headings: &[&'static str; N], fields: &[&str; N]) -> Self {
        let cell = |value: &Value| match value {
            Value::Null => "-".to_owned(),
            Value::String(text) => text.clone(),
            other => other.to_string(),
        };
        let row = |object: &Value| fields.iter().map(|field| cell(&object[*field])).collect();
        Self {
            headings: headings.to_vec(),
            rows: objects.iter().map(row).collect(),
        }
    }

    pub fn row(&mut self, cells: Vec<String>) {
        debug_assert_eq!(cells.len(), self.headings.len());
        self.rows.push(cells);
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let width = |column: usize| {
            let cells = self.rows.iter().map(|row| row[column].chars().count());
            cells.chain([self.headings[column].len()]).max().unwrap_or(0)
        };
        let widths: Vec<_> = (0..self.headings.len()).map(width).collect();
        let headings = self.headings.iter().map(|heading| (*heading).to_owned()).collect();
        for row in std::iter::once(&headings).chain(&self.rows) {
            let cells = row.iter().zip(&widths).map(|(cell, width)| format!("{cell:width$}"));
            writeln!(f, "{}", cells.collect::<Vec<_>>().join("  ").trim_end())?;
        }
        Ok(())
    }
}

/// Prints a value as JSON, or as the text that `table` returns.
pub fn print<T: Serialize>(format: Format, value: &T, table: impl FnOnce(&T) -> String) -> Result<(), Failure> {
    let text = match format {
        Format::Table => table(value),
        Format::Json => serde_json::to_string(value).context("writing the result as JSON")?,
    };
    Ok(print_out(text.trim_end())?)
}

/// Prints a confirmation or a remark to standard error, which keeps it out of the results that scripts parse.
pub fn note(line: impl fmt::Display) {
    use klamm_broker::log_queue::{self, Class};
    // In a node, the line follows the queued log lines, and cannot block.
    log_queue::write(Class::Urgent, format!("{line}\n").as_bytes());
}

/// Whether a stream may have colour: it is a terminal, and `NO_COLOR` is unset or empty (<https://no-color.org>). The
/// help texts of clap follow the same rule.
pub fn takes_colour(stream: &impl IsTerminal) -> bool {
    stream.is_terminal() && !refuses_colour(std::env::var_os("NO_COLOR").as_deref())
}

fn refuses_colour(no_color: Option<&OsStr>) -> bool {
    no_color.is_some_and(|value| !value.is_empty())
}

/// Prints a line to standard output. If the reader has closed the pipe, the command exits silently, as usual for pipes.
pub fn print_out(line: &str) -> anyhow::Result<()> {
    use std::io::Write;
    let mut out = std::io::stdout().lock();
    match writeln!(out, "{line}").and_then(|()| out.flush()) {
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => std::process::exit(0),
        other => Ok(other?),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn colour_is_refused_by_a_variable_that_is_not_empty() {
        let refuses = |value: &str| refuses_colour(Some(OsStr::new(value)));
        assert_eq!(
            [refuses_colour(None), refuses(""), refuses("1"), refuses("0")],
            [false, false, true, true]
        );
    }

    #[test]
    fn cells_are_taken_from_json() {
        let objects = [
            json!({"topic": "a", "end": null, "hidden": 1}),
            json!({"topic": "b", "end": 7}),
        ];
        let table = Table::of(&objects, &["TOPIC", "END"], &["topic", "end"]);
        assert_eq!(table.to_string(), "TOPIC  END\na      -\nb      7\n");
    }

    #[test]
    fn columns_line_up() {
        let mut table = Table::new(&["TOPIC", "PARTITIONS"]);
        table.row(vec!["a-long-name".into(), "3".into()]);
        table.row(vec!["b".into(), "12".into()]);
        assert_eq!(
            table.to_string(),
            "TOPIC        PARTITIONS\na-long-name  3\nb            12\n"
        );
    }
}
