//! The regular expressions that select topics for a mirror.

use regex::bytes::{Regex, RegexBuilder};

pub const PATTERN_BYTES_MAX: usize = 4096;
const COMPILED_BYTES_MAX: usize = 256 * 1024;

/// A regular expression that must match a whole topic name. The empty pattern matches every name.
#[derive(Clone, Debug, Default)]
pub struct TopicPattern {
    text: String,
    regex: Option<Regex>,
}

#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum PatternError {
    #[error("The topic pattern is longer than {PATTERN_BYTES_MAX} bytes.")]
    TooLong,
    #[error("The topic pattern is not a valid regular expression: {0}")]
    Invalid(regex::Error),
}

impl TopicPattern {
    pub fn new(text: &str) -> Result<TopicPattern, PatternError> {
        if text.is_empty() {
            return Ok(TopicPattern::default());
        }
        if text.len() > PATTERN_BYTES_MAX {
            return Err(PatternError::TooLong);
        }
        // Without this check, `a)|(b` would escape the anchors.
        compile(text)?;
        Ok(TopicPattern {
            text: text.to_owned(),
            regex: Some(compile(&format!("^(?:{text})$"))?),
        })
    }

    /// A stored pattern that this version cannot compile matches nothing, instead of stopping the node.
    pub(crate) fn stored(text: &str) -> TopicPattern {
        TopicPattern::new(text).unwrap_or_else(|_| TopicPattern {
            text: text.to_owned(),
            regex: None,
        })
    }

    pub fn as_str(&self) -> &str {
        &self.text
    }

    pub fn matches(&self, topic: &str) -> bool {
        match &self.regex {
            Some(regex) => regex.is_match(topic.as_bytes()),
            None => self.text.is_empty(),
        }
    }
}

impl PartialEq for TopicPattern {
    fn eq(&self, other: &TopicPattern) -> bool {
        self.text == other.text
    }
}

fn compile(text: &str) -> Result<Regex, PatternError> {
    RegexBuilder::new(text)
        .unicode(false)
        .size_limit(COMPILED_BYTES_MAX)
        .dfa_size_limit(COMPILED_BYTES_MAX)
        .build()
        .map_err(PatternError::Invalid)
}
