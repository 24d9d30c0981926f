//! Which messages a search is for. Pure.

use regex::{Regex, RegexBuilder};

use super::value::Shown;

/// Longer filters are refused.
const BYTES_MAX: usize = 1000;
/// The time for each byte of a message grows with the size of an expression, so that is limited.
const COMPILED_BYTES_MAX: usize = 256 << 10;

/// A text that a message must contain, without regard to case.
#[derive(Clone, Debug)]
pub struct Filter {
    place: Place,
    text: Regex,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Place {
    Anywhere,
    Key,
    Value,
    Header(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FilterError {
    #[error("The filter is longer than {BYTES_MAX} bytes")]
    TooLong,
    #[error("The filter names a header without a text: write header.NAME:TEXT")]
    HeaderWithoutText,
    #[error("What follows regex: is no regular expression")]
    NoExpression,
    #[error("The regular expression repeats too much")]
    TooComplex,
}

/// What is searched: the texts as they are shown.
pub struct Texts<'r> {
    pub key: Option<&'r str>,
    pub value: Option<&'r str>,
    pub headers: &'r [(String, Option<Shown>)],
}

impl Filter {
    /// Reads `TEXT`, `key:TEXT`, `value:TEXT` or `header.NAME:TEXT`. `None` if it is empty: then everything fits.
    /// A text that begins with `regex:` is a regular expression.
    pub fn parse(filter: &str) -> Result<Option<Filter>, FilterError> {
        if filter.len() > BYTES_MAX {
            return Err(FilterError::TooLong);
        }
        let (place, text) = if let Some(text) = filter.strip_prefix("key:") {
            (Place::Key, text)
        } else if let Some(text) = filter.strip_prefix("value:") {
            (Place::Value, text)
        } else if let Some(header) = filter.strip_prefix("header.") {
            let (name, text) = header.split_once(':').ok_or(FilterError::HeaderWithoutText)?;
            (Place::Header(name.to_owned()), text)
        } else {
            (Place::Anywhere, filter)
        };
        if text.is_empty() && place == Place::Anywhere {
            return Ok(None);
        }
        let pattern = text
            .strip_prefix("regex:")
            .map_or_else(|| regex::escape(text), str::to_owned);
        let text = RegexBuilder::new(&pattern)
            .case_insensitive(true)
            .size_limit(COMPILED_BYTES_MAX)
            .build();
        let text = text.map_err(|error| match error {
            regex::Error::CompiledTooBig(_) => FilterError::TooComplex,
            _ => FilterError::NoExpression,
        })?;
        Ok(Some(Filter { place, text }))
    }

    pub fn fits(&self, texts: &Texts<'_>) -> bool {
        let has = |text: Option<&str>| text.is_some_and(|text| self.text.is_match(text));
        let shows = |shown: &Option<Shown>| has(shown.as_ref().map(|shown| shown.text.as_str()));
        let mut headers = texts.headers.iter();
        match &self.place {
            Place::Key => has(texts.key),
            Place::Value => has(texts.value),
            Place::Header(wanted) => headers.any(|(name, value)| name == wanted && shows(value)),
            Place::Anywhere => {
                has(texts.value) || has(texts.key) || headers.any(|(name, value)| has(Some(name)) || shows(value))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::value::plain;
    use super::*;

    #[test]
    fn filters_look_where_they_say() {
        let trace = plain(b"ABC-1", 100);
        let headers = [("trace".to_owned(), Some(trace)), ("empty".to_owned(), None)];
        let texts = Texts {
            key: Some("customer 7"),
            value: Some(r#"{"city": "Übach (DE)", "total": 9007199254740993}"#),
            headers: &headers,
        };
        let cases = [
            ("übach (d", true),
            ("9007199254740993", true),
            ("CUSTOMER", true),
            ("trac", true),
            ("abc-", true),
            ("key:customer 7", true),
            ("key:city", false),
            ("value:city", true),
            ("value:customer", false),
            ("header.trace:abc", true),
            ("header.trace:", true),
            ("header.empty:", false),
            ("header.other:abc", false),
            (".*", false),
            (r"key:regex:^CUSTOMER \d$", true),
            (r"key:regex:^\d", false),
            ("regex:chur|übach", true),
        ];
        for (filter, expected) in cases {
            let parsed = Filter::parse(filter).unwrap().unwrap();
            assert_eq!(parsed.fits(&texts), expected, "{filter}");
        }
        let none = Texts {
            key: None,
            value: None,
            headers: &[],
        };
        assert!(!Filter::parse("key:").unwrap().unwrap().fits(&none));
    }

    #[test]
    fn what_is_no_filter() {
        assert!(Filter::parse("").unwrap().is_none());
        assert_eq!(
            Filter::parse("header.trace").unwrap_err(),
            FilterError::HeaderWithoutText
        );
        assert_eq!(Filter::parse(&"x".repeat(1001)).unwrap_err(), FilterError::TooLong);
        assert_eq!(Filter::parse("regex:(").unwrap_err(), FilterError::NoExpression);
        assert_eq!(
            Filter::parse(r"regex:(\w{99}){99}").unwrap_err(),
            FilterError::TooComplex
        );
        // The longest that is allowed.
        assert!(Filter::parse(&"ß".repeat(500)).unwrap().is_some());
    }
}
