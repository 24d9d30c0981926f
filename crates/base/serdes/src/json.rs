//! JSON whose attributes stay in order and whose numbers keep all their digits. serde_json can do that only with features
//! that change it for every crate of a program.

use std::fmt::Write;

use indexmap::IndexMap;
use serde::de::IgnoredAny;

pub type Object = IndexMap<String, Value>;

const DEPTH_MAX: usize = 200;
/// Many short values need a hundred times the memory of their text.
const VALUES_MAX: usize = if cfg!(test) { 20_000 } else { 1_000_000 };
/// Names and texts in messages are cut here.
const SHOWN_MAX: usize = 60;

#[derive(Debug, Clone, PartialEq)]
pub enum Value {
    Null,
    Bool(bool),
    /// As it was written.
    Number(String),
    String(String),
    Array(Vec<Value>),
    Object(Object),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dialect {
    Json,
    /// As the Java library reads Avro schemas: comments are allowed, and fractions are numbers of 64 bits.
    Avro,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Order {
    Kept,
    Sorted,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("this is not JSON: {what} in line {line}, column {column}")]
pub struct JsonError {
    what: &'static str,
    line: usize,
    column: usize,
}

pub fn parse(text: &str, dialect: Dialect) -> Result<Value, JsonError> {
    let mut parser = Parser {
        text,
        at: 0,
        dialect,
        values: 0,
    };
    let value = parser.value(0)?;
    parser.skip_space()?;
    match parser.next() {
        None => Ok(value),
        Some(_) => Err(parser.error("unexpected text after the value")),
    }
}

impl Value {
    pub fn as_str(&self) -> Option<&str> {
        match self {
            Value::String(text) => Some(text),
            _ => None,
        }
    }

    /// What this is, for messages.
    pub fn kind(&self) -> &'static str {
        match self {
            Value::Null => "null",
            Value::Bool(_) => "a boolean",
            Value::Number(_) => "a number",
            Value::String(_) => "a string",
            Value::Array(_) => "an array",
            Value::Object(_) => "an object",
        }
    }

    /// The text without white space.
    pub fn to_text(&self, order: Order) -> String {
        let mut out = String::new();
        self.write(order, &mut out);
        out
    }

    pub fn write(&self, order: Order, out: &mut String) {
        match self {
            Value::Null => out.push_str("null"),
            Value::Bool(true) => out.push_str("true"),
            Value::Bool(false) => out.push_str("false"),
            Value::Number(digits) => out.push_str(digits),
            Value::String(text) => write_string(text, out),
            Value::Array(items) => {
                out.push('[');
                for (index, item) in items.iter().enumerate() {
                    if index > 0 {
                        out.push(',');
                    }
                    item.write(order, out);
                }
                out.push(']');
            }
            Value::Object(object) => {
                let mut attributes: Vec<_> = object.iter().collect();
                if order == Order::Sorted {
                    attributes.sort_by_key(|(name, _)| *name);
                }
                out.push('{');
                for (index, (name, value)) in attributes.into_iter().enumerate() {
                    if index > 0 {
                        out.push(',');
                    }
                    write_string(name, out);
                    out.push(':');
                    value.write(order, out);
                }
                out.push('}');
            }
        }
    }
}

/// Writes a string with its quotes.
pub fn write_string(text: &str, out: &mut String) {
    out.push('"');
    let mut written = 0;
    for (at, byte) in text.bytes().enumerate() {
        let escape = match byte {
            b'"' => "\\\"",
            b'\\' => "\\\\",
            b'\n' => "\\n",
            b'\r' => "\\r",
            b'\t' => "\\t",
            0..0x20 => "",
            _ => continue,
        };
        out.push_str(&text[written..at]);
        written = at + 1;
        if escape.is_empty() {
            let _ = write!(out, "\\u{byte:04x}");
        } else {
            out.push_str(escape);
        }
    }
    out.push_str(&text[written..]);
    out.push('"');
}

/// A number of 64 bits as Java writes it, which is how registries store fractions in Avro schemas.
pub fn java_double(number: f64) -> String {
    let size = number.abs();
    if size == 0.0 || (1e-3..1e7).contains(&size) || !number.is_finite() {
        return format!("{number:?}");
    }
    let text = format!("{number:e}");
    match text.split_once('e') {
        Some((digits, exponent)) if digits.contains('.') => format!("{digits}E{exponent}"),
        Some((digits, exponent)) => format!("{digits}.0E{exponent}"),
        None => text,
    }
}

/// A name or text of a stranger in quotes, cut to a length that fits into a message.
pub fn quoted(text: &str) -> String {
    match text.char_indices().nth(SHOWN_MAX) {
        None => format!("{text:?}"),
        Some((end, _)) => format!("{:?}…", &text[..end]),
    }
}

struct Parser<'a> {
    text: &'a str,
    /// Always at the beginning of a character.
    at: usize,
    dialect: Dialect,
    values: usize,
}

impl Parser<'_> {
    fn value(&mut self, depth: usize) -> Result<Value, JsonError> {
        self.skip_space()?;
        self.values += 1;
        if self.values > VALUES_MAX {
            return Err(self.error("there are too many values"));
        }
        if depth > DEPTH_MAX {
            return Err(self.error("the nesting is too deep"));
        }
        match self.next() {
            Some(b'{') => self.object(depth),
            Some(b'[') => self.array(depth),
            Some(b'"') => Ok(Value::String(self.string()?)),
            Some(b'-' | b'0'..=b'9') => self.number(),
            _ => self.word(),
        }
    }

    fn object(&mut self, depth: usize) -> Result<Value, JsonError> {
        let mut object = Object::new();
        let mut ended = self.open(b'}')?;
        while !ended {
            self.skip_space()?;
            if self.next() != Some(b'"') {
                return Err(self.error("a name in quotes is expected"));
            }
            let name = self.string()?;
            self.skip_space()?;
            if !self.take(b':') {
                return Err(self.error("a colon is expected"));
            }
            // The last one of a name counts, as in Java.
            object.insert(name, self.value(depth + 1)?);
            ended = self.separator(b'}', "a comma or } is expected")?;
        }
        Ok(Value::Object(object))
    }

    fn array(&mut self, depth: usize) -> Result<Value, JsonError> {
        let mut items = Vec::new();
        let mut ended = self.open(b']')?;
        while !ended {
            items.push(self.value(depth + 1)?);
            ended = self.separator(b']', "a comma or ] is expected")?;
        }
        Ok(Value::Array(items))
    }

    /// Passes an opening bracket. True if `close` follows at once.
    fn open(&mut self, close: u8) -> Result<bool, JsonError> {
        self.at += 1;
        self.skip_space()?;
        Ok(self.take(close))
    }

    /// Passes a comma or `close`. True if it is `close`.
    fn separator(&mut self, close: u8, otherwise: &'static str) -> Result<bool, JsonError> {
        self.skip_space()?;
        let ended = self.take(close);
        if !ended && !self.take(b',') {
            return Err(self.error(otherwise));
        }
        Ok(ended)
    }

    fn string(&mut self) -> Result<String, JsonError> {
        let bytes = self.text.as_bytes();
        let start = self.at;
        let mut end = start + 1;
        let mut plain = true;
        loop {
            match bytes.get(end) {
                None => return Err(self.error("unterminated string")),
                Some(b'"') => break,
                Some(b'\\') => {
                    plain = false;
                    end += 2;
                }
                Some(byte) => {
                    plain &= *byte >= 0x20;
                    end += 1;
                }
            }
        }
        let text = &self.text[start..=end];
        let string = if plain {
            text[1..text.len() - 1].to_owned()
        } else {
            serde_json::from_str(text).map_err(|_| self.error("invalid character in the string that begins"))?
        };
        self.at = end + 1;
        Ok(string)
    }

    fn number(&mut self) -> Result<Value, JsonError> {
        let rest = &self.text[self.at..];
        let length = rest
            .bytes()
            .take_while(|byte| byte.is_ascii_digit() || b"+-.eE".contains(byte))
            .count();
        let digits = &rest[..length];
        if serde_json::from_str::<IgnoredAny>(digits).is_err() {
            return Err(self.error("invalid number"));
        }
        self.at += length;
        let fraction = self.dialect == Dialect::Avro && digits.contains(['.', 'e', 'E']);
        Ok(Value::Number(match digits.parse::<f64>() {
            Ok(number) if fraction && number.is_finite() => java_double(number),
            _ => digits.to_owned(),
        }))
    }

    fn word(&mut self) -> Result<Value, JsonError> {
        for (word, value) in [
            ("null", Value::Null),
            ("true", Value::Bool(true)),
            ("false", Value::Bool(false)),
        ] {
            if self.text[self.at..].starts_with(word) {
                self.at += word.len();
                return Ok(value);
            }
        }
        Err(self.error("a value is expected"))
    }

    fn skip_space(&mut self) -> Result<(), JsonError> {
        loop {
            let rest = &self.text[self.at..];
            let trimmed = rest.trim_start_matches([' ', '\t', '\r', '\n']);
            self.at += rest.len() - trimmed.len();
            let end = match self.dialect {
                Dialect::Avro if trimmed.starts_with("//") => trimmed.find('\n').unwrap_or(trimmed.len()),
                Dialect::Avro if trimmed.starts_with("/*") => match trimmed.find("*/") {
                    Some(end) => end + 2,
                    None => return Err(self.error("unterminated comment")),
                },
                _ => return Ok(()),
            };
            self.at += end;
        }
    }

    fn next(&self) -> Option<u8> {
        self.text.as_bytes().get(self.at).copied()
    }

    fn take(&mut self, byte: u8) -> bool {
        let found = self.next() == Some(byte);
        self.at += usize::from(found);
        found
    }

    fn error(&self, what: &'static str) -> JsonError {
        let before = &self.text[..self.at];
        let line = before.rsplit('\n').next().unwrap_or(before);
        JsonError {
            what,
            line: before.matches('\n').count() + 1,
            column: line.chars().count() + 1,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn again(text: &str, dialect: Dialect) -> String {
        parse(text, dialect).map_or_else(|error| error.to_string(), |value| value.to_text(Order::Kept))
    }

    #[test]
    fn nothing_of_a_value_gets_lost() {
        let text = r#"{"z":[1.10,-0,1e400,18446744073709551617],"a":"é\n\u0001\"\\","b":{},"c":[null,true,false]}"#;
        assert_eq!(again(text, Dialect::Json), text);
        assert_eq!(
            again(" { \"z\" : [ ] , \"a\" : \"\\u00e9\\/\" } \n", Dialect::Json),
            r#"{"z":[],"a":"é/"}"#
        );
        let value = parse(r#"{"b":{"d":1,"c":2},"a":3,"b":{"f":4,"e":5}}"#, Dialect::Json).unwrap();
        assert_eq!(value.to_text(Order::Kept), r#"{"b":{"f":4,"e":5},"a":3}"#);
        assert_eq!(value.to_text(Order::Sorted), r#"{"a":3,"b":{"e":5,"f":4}}"#);
    }

    #[test]
    fn avro_schemas_may_have_comments_and_javas_numbers() {
        let text = "// one\n[1.10, /* two */ 1e1, 1e7, 1e-4, 12345678901234567890, 0.0, -1.5e-10]//";
        assert_eq!(
            again(text, Dialect::Avro),
            "[1.1,10.0,1.0E7,1.0E-4,12345678901234567890,0.0,-1.5E-10]"
        );
        assert!(parse(text, Dialect::Json).is_err());
    }

    #[test]
    fn errors_name_the_place() {
        for (text, message) in [
            ("", "a value is expected in line 1, column 1"),
            ("{\n  \"é\": x}", "a value is expected in line 2, column 8"),
            ("{a: 1}", "a name in quotes is expected in line 1, column 2"),
            ("[1 2]", "a comma or ] is expected in line 1, column 4"),
            ("\"abc\\", "unterminated string in line 1, column 1"),
            (
                "\"a\nb\"",
                "invalid character in the string that begins in line 1, column 1",
            ),
            ("01", "invalid number in line 1, column 1"),
            ("1 1", "unexpected text after the value in line 1, column 3"),
        ] {
            assert_eq!(
                parse(text, Dialect::Json).unwrap_err().to_string(),
                format!("this is not JSON: {message}")
            );
        }
        assert!(
            parse(&"[".repeat(100_000), Dialect::Json)
                .unwrap_err()
                .to_string()
                .contains("too deep")
        );
        assert!(parse(&format!("[{}0]", "0,".repeat(VALUES_MAX)), Dialect::Json).is_err());
    }
}
