//! Reads the ids that the sink's command prints.

use std::collections::BTreeMap;

use super::IdSource;
use super::id::{field, number};

/// A message shows this much of a line.
const SHOWN_CHARACTERS_MAX: usize = 100;

/// How many rows the sink has for each input.
pub type Listing = BTreeMap<usize, usize>;

/// Each message completes a sentence about the command.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ListingError {
    #[error("printed {0:?}, which is not an id; it must print one id per line, without a header")]
    NoId(String),
    #[error("printed the id {0}, which the check has not sent; the sink must be empty at the start")]
    NotSent(usize),
}

/// Each line is blank, an id below `sent`, or a JSON object with such an id in the field of `source`, or else in `id`.
pub fn parse_listing(printed: &[u8], source: &IdSource, sent: usize) -> Result<Listing, ListingError> {
    let mut listing = Listing::new();
    for line in String::from_utf8_lossy(printed)
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty())
    {
        let id = match source {
            IdSource::Json(path) if line.starts_with('{') => field(line.as_bytes(), path),
            _ if line.starts_with('{') => field(line.as_bytes(), "id"),
            // A remark such as `(7 rows)` must not pass for a name.
            _ if line.contains(char::is_whitespace) => None,
            _ => number(line.as_bytes()),
        };
        let id = id.ok_or_else(|| ListingError::NoId(line.chars().take(SHOWN_CHARACTERS_MAX).collect()))?;
        if id >= sent {
            return Err(ListingError::NotSent(id));
        }
        *listing.entry(id).or_default() += 1;
    }
    Ok(listing)
}
