//! One `RULE:pattern/replacement/[LU]`. Rules are copied from Kafka, so replacements follow Java's `replaceAll`.

use regex::Regex;

use super::MappingError;

#[derive(Clone, Debug)]
pub(super) struct Rule {
    pattern: Regex,
    /// The pattern, anchored at both ends.
    whole: Regex,
    replacement: Vec<Piece>,
    case: Case,
}

#[derive(Clone, Copy, Debug)]
enum Piece {
    Literal(char),
    Group(usize),
}

#[derive(Clone, Copy, Debug)]
enum Case {
    Keep,
    Lower,
    Upper,
}

impl Rule {
    /// Parses the rule at the start of the text, and also returns the text after it.
    pub fn parse(text: &str) -> Result<(Rule, &str), MappingError> {
        let syntax = || MappingError::Syntax(text.to_owned());
        let (pattern, rest) = text.strip_prefix("RULE:").and_then(split_at_slash).ok_or_else(syntax)?;
        let (replacement, rest) = split_at_slash(rest).ok_or_else(syntax)?;
        let (case, rest) = match rest.split_at_checked(1) {
            Some(("L", rest)) => (Case::Lower, rest),
            Some(("U", rest)) => (Case::Upper, rest),
            _ => (Case::Keep, rest),
        };
        let pattern = Regex::new(&translate(pattern)).map_err(MappingError::Pattern)?;
        let rule = Rule {
            whole: Regex::new(&format!(r"\A(?:{pattern})\z")).map_err(MappingError::Pattern)?,
            replacement: pieces(replacement, &pattern)
                .ok_or_else(|| MappingError::Replacement(replacement.to_owned()))?,
            pattern,
            case,
        };
        Ok((rule, rest))
    }

    /// The user's name, if the pattern matches the whole subject.
    pub fn apply(&self, subject: &str) -> Option<String> {
        if !self.whole.is_match(subject) {
            return None;
        }
        // Unlike Java, `Regex::replace_all` skips an empty match that directly follows another match.
        let (mut name, mut copied, mut next) = (String::new(), 0, 0);
        while next <= subject.len()
            && let Some(groups) = self.pattern.captures_at(subject, next)
        {
            let found = groups.get(0)?;
            name.push_str(&subject[copied..found.start()]);
            for piece in &self.replacement {
                match *piece {
                    Piece::Literal(character) => name.push(character),
                    Piece::Group(index) => name.extend(groups.get(index).map(|group| group.as_str())),
                }
            }
            (copied, next) = (found.end(), found.end());
            if found.is_empty() {
                next += subject[next..].chars().next().map_or(1, char::len_utf8);
            }
        }
        name.push_str(&subject[copied..]);
        Some(match self.case {
            Case::Keep => name,
            Case::Lower => name.to_lowercase(),
            Case::Upper => name.to_uppercase(),
        })
    }
}

/// Splits at the first slash that is not escaped.
fn split_at_slash(text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    for (at, character) in text.char_indices() {
        if character == '/' && !is_escaped {
            return Some((&text[..at], &text[at + 1..]));
        }
        is_escaped = character == '\\' && !is_escaped;
    }
    None
}

/// Rewrites the syntax that has another meaning in Java, whose shorthand classes and word boundaries are ASCII only.
fn translate(pattern: &str) -> String {
    let (mut translated, mut characters) = (String::new(), pattern.chars());
    while let Some(character) = characters.next() {
        let escaped = if character == '\\' { characters.next() } else { None };
        match escaped {
            // Two tildes in a class would be an operator.
            None if character == '~' => translated.push_str(r"\~"),
            None => translated.push(character),
            Some('d') => translated.push_str("[[:digit:]]"),
            Some('D') => translated.push_str("[[:^digit:]]"),
            Some('s') => translated.push_str("[[:space:]]"),
            Some('S') => translated.push_str("[[:^space:]]"),
            Some('w') => translated.push_str("[[:word:]]"),
            Some('W') => translated.push_str("[[:^word:]]"),
            Some('b') => translated.push_str(r"(?-u:\b)"),
            Some('B') => translated.push_str(r"(?-u:\B)"),
            Some('v') => translated.push_str(r"[\n-\r\x85\u2028\u2029]"),
            // Unicode's punctuation lacks symbols such as `$` and `=`, which Java's includes.
            Some(letter @ ('p' | 'P')) if let Some(rest) = characters.as_str().strip_prefix("{Punct}") => {
                translated.extend([if letter == 'p' { "[" } else { "[^" }, r"\p{Punct}[:punct:]]"]);
                characters = rest.chars();
            }
            Some(bracket @ ('<' | '>')) => translated.push(bracket),
            Some(other) => translated.extend(['\\', other]),
        }
    }
    translated
}

fn pieces(replacement: &str, pattern: &Regex) -> Option<Vec<Piece>> {
    let (mut pieces, mut characters) = (Vec::new(), replacement.chars());
    while let Some(character) = characters.next() {
        pieces.push(match character {
            '\\' => Piece::Literal(characters.next()?),
            '$' => {
                let (piece, rest) = reference(characters.as_str(), pattern)?;
                characters = rest.chars();
                piece
            }
            _ => Piece::Literal(character),
        });
    }
    Some(pieces)
}

/// Parses the group reference after a `$`, and also returns the text after it.
fn reference<'a>(text: &'a str, pattern: &Regex) -> Option<(Piece, &'a str)> {
    if let Some(named) = text.strip_prefix('{') {
        let (name, rest) = named.split_once('}')?;
        let index = pattern.capture_names().position(|group| group == Some(name))?;
        return Some((Piece::Group(index), rest));
    }
    // The longest number that names a group wins. If there is no such group, Kafka keeps the text.
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    for length in (1..=digits).rev() {
        if let Ok(index) = text[..length].parse::<usize>()
            && index < pattern.captures_len()
        {
            return Some((Piece::Group(index), &text[length..]));
        }
    }
    (digits > 0).then_some((Piece::Literal('$'), text))
}
