//! Works on JSON text without building its values, so memory does not depend on the text's structure.

/// Follows the strings in a text, byte by byte.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Scanner {
    #[default]
    Outside,
    InString,
    AfterBackslash,
}

impl Scanner {
    /// Consumes a byte, and returns whether it lies outside all strings and their quotes.
    #[inline]
    pub fn is_outside(&mut self, byte: u8) -> bool {
        *self = match (*self, byte) {
            (Scanner::Outside, b'"') | (Scanner::AfterBackslash, _) => Scanner::InString,
            (Scanner::Outside, _) => return true,
            (Scanner::InString, b'"') => Scanner::Outside,
            (Scanner::InString, b'\\') => Scanner::AfterBackslash,
            (Scanner::InString, _) => Scanner::InString,
        };
        false
    }
}

/// Whether the text's arrays and objects hold more than `limit` values. An empty array or object counts as holding one.
pub fn has_more_values(text: &[u8], limit: usize) -> bool {
    let mut scanner = Scanner::default();
    let mut starts = text
        .iter()
        .filter(|byte| scanner.is_outside(**byte) && matches!(byte, b'[' | b'{' | b','));
    text.len() > limit && starts.nth(limit).is_some()
}

/// How deeply the text's arrays and objects are nested.
pub fn depth(text: &[u8]) -> usize {
    let mut scanner = Scanner::default();
    let outside = text.iter().filter(|byte| scanner.is_outside(**byte));
    let depths = outside.scan(0usize, |depth, byte| {
        match byte {
            b'[' | b'{' => *depth += 1,
            b']' | b'}' => *depth = depth.saturating_sub(1),
            _ => {}
        }
        Some(*depth)
    });
    depths.max().unwrap_or(0)
}

/// Replaces each escaped half of a surrogate pair that stands alone. JavaScript writes one after it has cut a string within an
/// emoji. Such a text is valid JSON, but Rust's strings cannot hold it.
pub fn without_lone_surrogates(text: &[u8]) -> Vec<u8> {
    const REPLACEMENT: &[u8] = br"\ufffd";
    let unit_at = |at: usize| {
        let digits = text.get(at..at + REPLACEMENT.len())?.strip_prefix(br"\u")?;
        u16::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok()
    };
    let (mut out, mut at) = (text.to_vec(), 0);
    while at < text.len() {
        at += match unit_at(at) {
            Some(0xd800..0xdc00) if matches!(unit_at(at + REPLACEMENT.len()), Some(0xdc00..0xe000)) => {
                2 * REPLACEMENT.len()
            }
            Some(0xd800..0xe000) => {
                out[at..][..REPLACEMENT.len()].copy_from_slice(REPLACEMENT);
                REPLACEMENT.len()
            }
            _ => 1 + usize::from(text[at] == b'\\'),
        };
    }
    out
}

/// Removes whitespace and needless escapes from valid JSON, and keeps the order of fields and the digits of numbers.
/// So a key has the same bytes, and the same partition, whichever library wrote its JSON.
pub fn compact(text: &str) -> Vec<u8> {
    let (mut scanner, mut out) = (Scanner::default(), Vec::with_capacity(text.len()));
    let (mut string_start, mut has_escape) = (0, false);
    for byte in text.bytes() {
        if scanner.is_outside(byte) {
            if !byte.is_ascii_whitespace() {
                out.push(byte);
            }
            string_start = out.len();
            continue;
        }
        out.push(byte);
        has_escape |= scanner == Scanner::AfterBackslash;
        if scanner == Scanner::Outside && std::mem::take(&mut has_escape) {
            // A lone surrogate has no other spelling, and stays as it is.
            let string = serde_json::from_slice::<String>(&out[string_start..]);
            if let Ok(plain) = string.and_then(|string| serde_json::to_vec(&string)) {
                out.splice(string_start.., plain);
            }
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compact_json_keeps_its_order_and_digits() {
        let text = r#" { "z" : [ 12345678901234567890123, 1.10 ], "\u00e4\/" : "a \" \\", "b": "\ud800" } "#;
        let expected = r#"{"z":[12345678901234567890123,1.10],"ä/":"a \" \\","b":"\ud800"}"#;
        assert_eq!(compact(text), expected.as_bytes());
    }

    #[test]
    fn punctuation_in_strings_is_not_counted() {
        let text = br#"["[{,\",", 2, 3]"#;
        assert_eq!((has_more_values(text, 2), has_more_values(text, 3)), (true, false));
    }
}
