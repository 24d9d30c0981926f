//! Parses the syntax of Java properties. The caller interprets the keys.

use std::collections::BTreeMap;

use crate::document::normalize;

/// Keys and values of a file in the format of Java's properties. The last value of a key counts.
pub fn parse(text: &str) -> BTreeMap<String, String> {
    lines(&normalize(text)).iter().map(|line| pair(line)).collect()
}

/// Joins lines that end with a backslash with the next one, and leaves out comments.
fn lines(text: &str) -> Vec<String> {
    let (mut lines, mut begun) = (Vec::new(), None::<String>);
    for line in text.lines().map(str::trim_start) {
        if begun.is_none() && (line.is_empty() || line.starts_with(['#', '!'])) {
            continue;
        }
        let mut whole = begun.take().unwrap_or_default();
        // An escaped backslash does not continue the line.
        let backslashes = line.len() - line.trim_end_matches('\\').len();
        match line.strip_suffix('\\').filter(|_| backslashes % 2 == 1) {
            Some(first) => begun = Some(whole + first),
            None => {
                whole.push_str(line);
                lines.push(whole);
            }
        }
    }
    lines.extend(begun);
    lines
}

fn pair(line: &str) -> (String, String) {
    let mut is_escaped = false;
    let end = line.find(|char: char| {
        let ends = !is_escaped && (matches!(char, '=' | ':') || char.is_whitespace());
        is_escaped = char == '\\' && !is_escaped;
        ends
    });
    let (key, rest) = line.split_at(end.unwrap_or(line.len()));
    let rest = rest.trim_start();
    let value = rest.strip_prefix(['=', ':']).unwrap_or(rest);
    (unescaped(key), unescaped(value.trim_start()))
}

fn unescaped(text: &str) -> String {
    let (mut plain, mut chars) = (String::new(), text.chars());
    while let Some(char) = chars.next() {
        plain.extend(match char {
            '\\' => match chars.next() {
                Some('t') => Some('\t'),
                Some('n') => Some('\n'),
                Some('r') => Some('\r'),
                Some('f') => Some('\u{c}'),
                Some('u') => {
                    let digits: String = chars.by_ref().take(4).collect();
                    u32::from_str_radix(&digits, 16).ok().and_then(char::from_u32)
                }
                other => other,
            },
            char => Some(char),
        });
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn properties_are_read_as_java_does() {
        let text = "\
# a comment\\
a=1
 b : two words \\
   and more
! c=3
d\\=e=\\u00e4\\\\
f
path=C\\:\\\\keys";
        let expected = [
            ("a", "1"),
            ("b", "two words and more"),
            ("d=e", "ä\\"),
            ("f", ""),
            ("path", "C:\\keys"),
        ];
        let expected = expected.map(|(key, value)| (key.to_owned(), value.to_owned()));
        assert_eq!(parse(text), BTreeMap::from(expected));
        for ending in ["\r\n", "\r"] {
            assert_eq!(parse(&format!("\u{feff}{}", text.replace('\n', ending))), parse(text));
        }
    }
}
