//! Translates a schema's patterns for the validator, and removes each pattern that exceeds the limits or is unsupported.
//!
//! JSON Schema prescribes JavaScript's strict syntax, but most schemas are tested only with Java or Python.

use std::collections::BTreeMap;
use std::fmt::Write;

use jsonschema::{Draft, FancyRegex, PatternOptions};
use klamm_serdes::constraints::{Constraints, Place, Subschema};
use serde_json::{Value, json};

use super::metered::Metered;

/// The limits for a compiled pattern. The first that suffices is the pattern's cost.
const SIZES: [usize; 5] = [16 << 10, 128 << 10, 1 << 20, 4 << 20, 16 << 20];
const TOTAL_BYTES_MAX: usize = 32 << 20;
const CACHE_BYTES_MAX: usize = 1 << 20;
/// A failure can take as long as the largest pattern. After this many, only the two smallest sizes are tried.
const COSTLY_FAILURES_MAX: usize = 3;
const FAILURES_MAX: usize = 200;
/// Only patterns with look-around or backreferences backtrack.
const BACKTRACKS_MAX: usize = 100_000;

/// Java's names for sets of ASCII characters.
const JAVA_CLASSES: [(&str, &str); 8] = [
    ("p{Alnum}", "0-9A-Za-z"),
    ("p{Digit}", "0-9"),
    ("p{XDigit}", "0-9A-Fa-f"),
    ("p{Punct}", r"\x21-\x2f\x3a-\x40\x5b-\x60\x7b-\x7e"),
    ("p{Graph}", r"\x21-\x7e"),
    ("p{Print}", r"\x20-\x7e"),
    ("p{Blank}", r" \t"),
    ("h", r"\t\p{Zs}"),
];

#[derive(Default)]
pub struct Patterns {
    /// `None` if the pattern is not enforced.
    translations: BTreeMap<String, Option<String>>,
    pub total_bytes: usize,
    largest_bytes: usize,
    failures: usize,
}

impl Patterns {
    pub fn prepare(constraints: &mut Constraints) -> Patterns {
        let mut patterns = Patterns::default();
        constraints
            .subschemas
            .iter_mut()
            .for_each(|subschema| patterns.replace_in(subschema));
        for (pattern, _) in patterns
            .translations
            .iter()
            .filter(|(_, translation)| translation.is_none())
        {
            constraints.omissions.insert(format!(
                "the pattern {pattern:.100} has unsupported syntax, or is too large when compiled"
            ));
        }
        patterns
    }

    pub fn options(&self) -> PatternOptions<FancyRegex> {
        let average_bytes = self.total_bytes / self.translations.len().max(1);
        options(self.largest_bytes).dfa_size_limit(average_bytes.clamp(SIZES[0], CACHE_BYTES_MAX))
    }

    fn replace_in(&mut self, subschema: &mut Subschema) {
        if let Some(Value::String(pattern)) = subschema.assertions.get_mut("pattern")
            && !self.replace(pattern)
        {
            subschema.assertions.remove("pattern");
            subschema.is_incomplete = true;
        }
        let count = subschema.children.len();
        subschema.children.retain_mut(|child| match &mut child.place {
            Place::Member(pattern) if child.keyword == "patternProperties" => self.replace(pattern),
            _ => true,
        });
        if subschema.children.len() < count {
            // The properties that the pattern matches would now count as additional.
            subschema
                .children
                .retain(|child| child.keyword != "additionalProperties");
            subschema.is_incomplete = true;
        }
    }

    /// Returns false if the pattern cannot be enforced.
    fn replace(&mut self, pattern: &mut String) -> bool {
        if !self.translations.contains_key(pattern) {
            let translation = translate(pattern).filter(|translation| self.admit(translation));
            self.translations.insert(pattern.clone(), translation);
        }
        self.translations[pattern]
            .as_ref()
            .map(|translation| pattern.clone_from(translation))
            .is_some()
    }

    fn admit(&mut self, pattern: &str) -> bool {
        let sizes = match self.failures {
            ..COSTLY_FAILURES_MAX => &SIZES[..],
            COSTLY_FAILURES_MAX..FAILURES_MAX => &SIZES[..2],
            _ => &[],
        };
        // Under this combination of keywords, the validator always compiles the pattern.
        let schema = json!({"pattern": pattern, "patternProperties": {pattern: false}, "additionalProperties": false});
        let compiles = |size| {
            let validator = jsonschema::options_for::<Metered>()
                .offline()
                .with_draft(Draft::Draft202012);
            validator.with_pattern_options(options(size)).build(&schema).is_ok()
        };
        let Some(&size) = sizes
            .iter()
            .find(|&&size| self.total_bytes + size <= TOTAL_BYTES_MAX && compiles(size))
        else {
            self.failures += 1;
            return false;
        };
        self.total_bytes += size;
        self.largest_bytes = self.largest_bytes.max(size);
        true
    }
}

fn options(size: usize) -> PatternOptions<FancyRegex> {
    PatternOptions::fancy_regex()
        .backtrack_limit(BACKTRACKS_MAX)
        .size_limit(size)
}

/// Rewrites the lenient forms of other engines. `None` for an intersection of classes, which JavaScript reads differently.
fn translate(pattern: &str) -> Option<String> {
    let mut out = String::new();
    let mut rest = pattern;
    let mut is_in_class = false;
    let mut follows_set = false;
    while let Some(character) = rest.chars().next() {
        let is_set = starts_with_set(rest);
        rest = &rest[character.len_utf8()..];
        match character {
            '\\' => rest = translate_escape(rest, is_in_class, &mut out)?,
            '&' if is_in_class && rest.starts_with("&[") => return None,
            // Java and Python read a leading bracket as a member of the class.
            ']' if is_in_class && out.ends_with("[^") && !out.ends_with(r"\[^") && rest.starts_with(']') => {
                out.push_str(r"\]")
            }
            // A set such as `\w` cannot be the end of a range.
            '-' if is_in_class && (follows_set || starts_with_set(rest)) => out.push_str(r"\-"),
            '{' if !is_in_class && rest.starts_with(',') => out.push_str("{0"),
            '{' if !is_in_class && !rest.starts_with(|next: char| next.is_ascii_digit()) => out.push_str(r"\{"),
            _ => {
                is_in_class = character == '[' || (is_in_class && character != ']');
                out.push(character);
            }
        }
        follows_set = is_set;
    }
    Some(out)
}

/// Takes the text after a backslash, and returns the text after the escape.
fn translate_escape<'a>(text: &'a str, is_in_class: bool, out: &mut String) -> Option<&'a str> {
    if let Some((name, members)) = JAVA_CLASSES.iter().find(|(name, _)| text.starts_with(name)) {
        out.extend(if is_in_class {
            ["", members, ""]
        } else {
            ["[", members, "]"]
        });
        return Some(&text[name.len()..]);
    }
    let letter = text.chars().next()?;
    let mut rest = &text[letter.len_utf8()..];
    match letter {
        'A' => out.push('^'),
        'Z' | 'z' => out.push('$'),
        'Q' => {
            let (quoted, after) = rest.split_once(r"\E").unwrap_or((rest, ""));
            quoted.chars().for_each(|character| push_literal(character, out));
            rest = after;
        }
        'p' | 'P' | 'u' | 'x' if rest.starts_with('{') => {
            let (escape, after) = text.split_at(text.find('}')? + 1);
            out.extend(["\\", escape]);
            rest = after;
        }
        _ if letter.is_ascii_alphanumeric() => out.extend(['\\', letter]),
        _ => push_literal(letter, out),
    }
    Some(rest)
}

fn push_literal(character: char, out: &mut String) {
    if r"^$\.*+?()[]{}|/".contains(character) {
        out.extend(['\\', character]);
    } else if "-&~:=!<, #".contains(character) {
        let _ = write!(out, r"\x{:02x}", u32::from(character));
    } else {
        out.push(character);
    }
}

fn starts_with_set(text: &str) -> bool {
    text.strip_prefix('\\')
        .is_some_and(|escape| escape.starts_with(|letter| "dDwWsSpPh".contains(letter)))
}
