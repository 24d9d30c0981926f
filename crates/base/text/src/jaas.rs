//! Parses JAAS login configurations: the value of `sasl.jaas.config`, and files with named sections.

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::str::Chars;

/// `CLASS required NAME="VALUE" …;`. The type has no `Debug`, because options contain passwords.
#[derive(Clone, PartialEq, Eq)]
pub struct Module {
    pub class: String,
    pub options: Vec<(String, String)>,
}

/// Parses a sequence of login modules. Returns `None` if the text is malformed.
pub fn modules(text: &str) -> Option<Vec<Module>> {
    parse_modules(&tokens(text, Syntax::Setting)?)
}

/// Parses a file of `NAME { MODULE… };` sections, which may have comments. Returns `None` if the text is malformed.
pub fn sections(text: &str) -> Option<BTreeMap<String, Vec<Module>>> {
    let tokens = tokens(text, Syntax::File)?;
    let (mut rest, mut sections) = (tokens.as_slice(), BTreeMap::new());
    while let [Token::Text(name), Token::Sign('{'), body @ ..] = rest {
        let end = body.iter().position(|token| *token == Token::Sign('}'))?;
        if sections.insert(name.clone(), parse_modules(&body[..end])?).is_some() {
            return None;
        }
        rest = body[end + 1..].strip_prefix(&[Token::Sign(';')])?;
    }
    rest.is_empty().then_some(sections)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Syntax {
    Setting,
    File,
}

#[derive(PartialEq, Eq)]
enum Token {
    /// A word or a quoted string.
    Text(String),
    Sign(char),
}

fn parse_modules(mut rest: &[Token]) -> Option<Vec<Module>> {
    let mut modules = Vec::new();
    while let [Token::Text(class), Token::Text(_flag), tail @ ..] = rest {
        rest = tail;
        let mut options = Vec::new();
        while let [Token::Text(name), Token::Sign('='), Token::Text(value), tail @ ..] = rest {
            options.push((name.clone(), value.clone()));
            rest = tail;
        }
        rest = rest.strip_prefix(&[Token::Sign(';')])?;
        modules.push(Module {
            class: class.clone(),
            options,
        });
    }
    rest.is_empty().then_some(modules)
}

fn tokens(text: &str, syntax: Syntax) -> Option<Vec<Token>> {
    let is_sign = |char: char| matches!(char, '=' | ';') || (syntax == Syntax::File && matches!(char, '{' | '}'));
    let mut chars = text.chars().peekable();
    let mut tokens = Vec::new();
    while let Some(&next) = chars.peek() {
        match next {
            '"' | '\'' => tokens.push(Token::Text(quoted(&mut chars)?)),
            '/' if syntax == Syntax::File => skip_comment(&mut chars)?,
            _ if is_sign(next) => tokens.push(Token::Sign(chars.next()?)),
            _ if next.is_whitespace() => {
                chars.next();
            }
            _ => {
                let in_word = |&char: &char| !char.is_whitespace() && !is_sign(char) && !matches!(char, '"' | '\'');
                tokens.push(Token::Text(std::iter::from_fn(|| chars.next_if(in_word)).collect()));
            }
        }
    }
    Some(tokens)
}

fn skip_comment(chars: &mut Peekable<Chars<'_>>) -> Option<()> {
    match chars.nth(1)? {
        '/' => while chars.next_if(|&char| char != '\n').is_some() {},
        '*' => while chars.next()? != '*' || chars.next_if_eq(&'/').is_none() {},
        _ => return None,
    }
    Some(())
}

/// Reads a quoted text, from its first quote to its last.
fn quoted(chars: &mut Peekable<Chars<'_>>) -> Option<String> {
    let quote = chars.next()?;
    let mut text = String::new();
    loop {
        match chars.next()? {
            char if char == quote => return Some(text),
            '\\' => text.push(escaped(chars)?),
            char => text.push(char),
        }
    }
}

/// The character that an escape stands for: a letter, up to three octal digits, or itself.
fn escaped(chars: &mut Peekable<Chars<'_>>) -> Option<char> {
    Some(match chars.next()? {
        'n' => '\n',
        't' => '\t',
        'r' => '\r',
        'b' => '\u{8}',
        'f' => '\u{c}',
        'a' => '\u{7}',
        'v' => '\u{b}',
        first @ '0'..='7' => {
            // Three digits only if they fit into a byte.
            let more = if first <= '3' { 2 } else { 1 };
            let mut code = first.to_digit(8)?;
            for _ in 0..more {
                let Some(digit) = chars.next_if(|char| char.is_digit(8)) else {
                    break;
                };
                code = code * 8 + digit.to_digit(8)?;
            }
            char::from_u32(code)?
        }
        other => other,
    })
}
