//! CSV cells that are safe in a spreadsheet, and the extra columns of an export. Pure.
//!
//! The browser follows the same rules, in `web/src/text.ts` and `web/src/fields.ts`.

use std::collections::BTreeMap;
use std::str::FromStr;

use serde_json::value::RawValue;

use super::row::{Message, text};

const COLUMNS_MAX: usize = 6;
/// Each step of a path parses the remaining JSON again, so both the path and the JSON are limited.
const STEPS_MAX: usize = 16;
const JSON_BYTES_MAX: usize = 1 << 20;
const TOO_LARGE: &str = "(JSON exceeds 1 MiB)";
const FORMULA_STARTS: [char; 4] = ['=', '+', '-', '@'];

/// Quotes a cell, and puts an apostrophe before any text that a spreadsheet could run as a formula.
///
/// A spreadsheet that splits at semicolons ignores our quotes, so a formula can also start after a semicolon or a line break.
pub fn cell(text: &str) -> String {
    let mut safe = String::with_capacity(text.len());
    if (text.starts_with(FORMULA_STARTS) || text.starts_with(['\t', '\r'])) && text.parse::<f64>().is_err() {
        safe.push('\'');
    }
    let mut follows_separator = false;
    for character in text.chars() {
        if follows_separator && FORMULA_STARTS.contains(&character) {
            safe.push('\'');
        }
        follows_separator = matches!(character, ';' | '\n' | '\r') || (follows_separator && character == '"');
        safe.push(character);
    }
    if safe.contains(['"', ',', ';', '\t', '\n', '\r']) || safe.starts_with(' ') || safe.ends_with(' ') {
        format!("\"{}\"", safe.replace('"', "\"\""))
    } else {
        safe
    }
}

/// The fields that the user chose as columns, such as `value.items[0].sku, key.id, header.trace`.
#[derive(Default)]
pub struct Columns(Vec<Column>);

pub struct Column {
    pub name: String,
    source: Source,
}

enum Source {
    Key(Vec<String>),
    Value(Vec<String>),
    Header(String),
}

impl FromStr for Columns {
    type Err = String;

    fn from_str(list: &str) -> Result<Columns, String> {
        let names = list.split(',').map(str::trim).filter(|name| !name.is_empty());
        if names.clone().count() > COLUMNS_MAX {
            return Err(format!("at most {COLUMNS_MAX} columns are allowed"));
        }
        names.map(Column::parse).collect::<Result<_, _>>().map(Columns)
    }
}

impl Columns {
    /// Appends one cell per column to a CSV line. The standard columns keep their positions.
    pub fn append(&self, mut line: Vec<u8>, text_of: impl Fn(&Column) -> Option<String>) -> Vec<u8> {
        for column in &self.0 {
            line.truncate(line.len().saturating_sub("\r\n".len()));
            line.extend(format!(",{}\r\n", cell(&text_of(column).unwrap_or_default())).bytes());
        }
        line
    }
}

impl Column {
    fn parse(name: &str) -> Result<Column, String> {
        let steps = name.split(['.', '[', ']']).filter(|step| !step.is_empty());
        let steps: Vec<String> = steps.map(str::to_owned).collect();
        let source = match (name.strip_prefix("header."), steps.first().map(String::as_str)) {
            (Some(header), _) => Source::Header(header.to_owned()),
            _ if steps.len() > STEPS_MAX => return Err(format!("a path can have at most {STEPS_MAX} parts")),
            (_, Some("key")) => Source::Key(steps[1..].to_vec()),
            (_, Some("value" | "$")) => Source::Value(steps[1..].to_vec()),
            _ => Source::Value(steps),
        };
        let name = name.to_owned();
        Ok(Column { name, source })
    }

    /// `None` if the message has no such field.
    pub fn field_of(&self, message: &Message<'_>) -> Option<String> {
        match &self.source {
            Source::Key(steps) => pick(text(&message.key)?, steps),
            Source::Value(steps) => pick(text(&message.value)?, steps),
            Source::Header(wanted) => {
                let (_, value) = message.headers.iter().rfind(|(name, _)| name == wanted)?;
                Some(text(value).unwrap_or("null").to_owned())
            }
        }
    }
}

/// Copies numbers verbatim, so that none is rounded.
fn pick(mut json: &str, steps: &[String]) -> Option<String> {
    if steps.is_empty() {
        return Some(json.to_owned());
    }
    if json.len() > JSON_BYTES_MAX {
        return Some(TOO_LARGE.to_owned());
    }
    for step in steps {
        let child: &RawValue = if json.trim_ascii_start().starts_with('[') {
            let items: Vec<&RawValue> = serde_json::from_str(json).ok()?;
            items.get(step.parse::<usize>().ok()?).copied()?
        } else {
            let members: BTreeMap<String, &RawValue> = serde_json::from_str(json).ok()?;
            members.get(step).copied()?
        };
        json = child.get();
    }
    Some(serde_json::from_str(json).unwrap_or_else(|_| json.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_separator_starts_a_formula() {
        for (text, expected) in [
            ("a;b", "\"a;b\""),
            ("a;=1+1;", "\"a;'=1+1;\""),
            ("a;\"=1+1", "\"a;\"\"'=1+1\""),
            ("a\n@b", "\"a\n'@b\""),
            ("a\t=b", "\"a\t=b\""),
        ] {
            assert_eq!(cell(text), expected);
        }
    }

    #[test]
    fn columns_are_limited() {
        assert!("a,b,c,d,e,f,".parse::<Columns>().is_ok());
        assert!("a,b,c,d,e,f,g".parse::<Columns>().is_err());
        assert!("a.".repeat(STEPS_MAX + 1).parse::<Columns>().is_err());
        let large = format!("[{}0]", "0,".repeat(JSON_BYTES_MAX / 2));
        assert_eq!(pick(&large, &["0".to_owned()]).as_deref(), Some(TOO_LARGE));
    }
}
