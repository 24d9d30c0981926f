//! Which messages a search is for.

use regex::{Regex, RegexBuilder};

use super::expression::{Expression, NoAnswer};
use super::value::RenderedPayload;

/// Longer filters are refused.
const BYTES_MAX: usize = 1000;
/// The time for each byte of a message grows with the size of an expression, so that is limited.
const COMPILED_BYTES_MAX: usize = 256 << 10;

pub enum Filter {
    /// A text that a message must contain, without regard to case.
    Text(SearchScope, Regex),
    Expression(Box<Expression>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SearchScope {
    Anywhere,
    Key,
    Value,
    Header(String),
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FilterError {
    #[error("The filter is longer than {BYTES_MAX} bytes")]
    TooLong,
    #[error("The header filter has no search text: use header.NAME:TEXT")]
    HeaderWithoutText,
    #[error("The pattern is not a regular expression")]
    NoExpression,
    #[error("The regular expression is too complex")]
    TooComplex,
    #[error("The expression has a syntax error {0}")]
    Syntax(String),
    #[error("The expression is not supported: {0}")]
    Refused(String),
}

/// What is searched: a record with its texts as they are shown.
pub struct Candidate<'r> {
    pub partition: i32,
    pub offset: i64,
    pub timestamp: i64,
    pub key: Option<&'r str>,
    pub value: Option<&'r str>,
    pub headers: &'r [(String, Option<RenderedPayload>)],
}

impl Filter {
    /// Reads `TEXT`, `key:TEXT`, `value:TEXT` or `header.NAME:TEXT`. `None` if it is empty: then everything fits.
    /// A text that begins with `regex:` is a regular expression, and a filter that begins with `cel:` an [`Expression`].
    pub fn parse(filter: &str) -> Result<Option<Filter>, FilterError> {
        if filter.len() > BYTES_MAX {
            return Err(FilterError::TooLong);
        }
        if let Some(source) = filter.strip_prefix("cel:") {
            return Ok(Some(Filter::Expression(Box::new(Expression::parse(source)?))));
        }
        let (scope, text) = if let Some(text) = filter.strip_prefix("key:") {
            (SearchScope::Key, text)
        } else if let Some(text) = filter.strip_prefix("value:") {
            (SearchScope::Value, text)
        } else if let Some(header) = filter.strip_prefix("header.") {
            let (name, text) = header.split_once(':').ok_or(FilterError::HeaderWithoutText)?;
            (SearchScope::Header(name.to_owned()), text)
        } else {
            (SearchScope::Anywhere, filter)
        };
        if text.is_empty() && scope == SearchScope::Anywhere {
            return Ok(None);
        }
        let pattern = text
            .strip_prefix("regex:")
            .map_or_else(|| regex::escape(text), str::to_owned);
        Ok(Some(Filter::Text(scope, compile(&format!("(?i){pattern}"))?)))
    }

    pub fn fits(&self, texts: &Candidate<'_>) -> Result<bool, NoAnswer> {
        let (scope, wanted) = match self {
            Filter::Text(scope, wanted) => (scope, wanted),
            Filter::Expression(expression) => return expression.fits(texts),
        };
        let has = |text: Option<&str>| text.is_some_and(|text| wanted.is_match(text));
        let shows = |rendered: &Option<RenderedPayload>| has(rendered.as_ref().map(|rendered| rendered.text.as_str()));
        let mut headers = texts.headers.iter();
        Ok(match scope {
            SearchScope::Key => has(texts.key),
            SearchScope::Value => has(texts.value),
            SearchScope::Header(wanted) => headers.any(|(name, value)| name == wanted && shows(value)),
            SearchScope::Anywhere => {
                has(texts.value) || has(texts.key) || headers.any(|(name, value)| has(Some(name)) || shows(value))
            }
        })
    }
}

pub fn compile(pattern: &str) -> Result<Regex, FilterError> {
    let built = RegexBuilder::new(pattern).size_limit(COMPILED_BYTES_MAX).build();
    built.map_err(|error| match error {
        regex::Error::CompiledTooBig(_) => FilterError::TooComplex,
        _ => FilterError::NoExpression,
    })
}

#[cfg(test)]
mod tests {
    use super::super::value::plain;
    use super::*;

    #[test]
    fn filters_look_where_they_say() {
        let trace = plain(b"ABC-1", 100);
        let headers = [("trace".to_owned(), Some(trace)), ("empty".to_owned(), None)];
        let texts = Candidate {
            partition: 0,
            offset: 0,
            timestamp: 0,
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
            assert_eq!(parsed.fits(&texts), Ok(expected), "{filter}");
        }
        let none = Candidate {
            key: None,
            value: None,
            headers: &[],
            ..texts
        };
        assert_eq!(Filter::parse("key:").unwrap().unwrap().fits(&none), Ok(false));
    }

    #[test]
    fn what_is_no_filter() {
        assert!(Filter::parse("").unwrap().is_none());
        assert_eq!(
            Filter::parse("header.trace").err().unwrap(),
            FilterError::HeaderWithoutText
        );
        assert_eq!(Filter::parse(&"x".repeat(1001)).err().unwrap(), FilterError::TooLong);
        assert_eq!(Filter::parse("regex:(").err().unwrap(), FilterError::NoExpression);
        assert_eq!(
            Filter::parse(r"regex:(\w{99}){99}").err().unwrap(),
            FilterError::TooComplex
        );
        // The longest that is allowed.
        assert!(Filter::parse(&"ß".repeat(500)).unwrap().is_some());
    }
}
