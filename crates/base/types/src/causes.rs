//! The causes of an error.

use std::error::Error;

/// An error with all its causes, as one line of text.
pub fn chain(error: &dyn Error) -> String {
    let sources = error.source().into_iter().flat_map(causes);
    sources.fold(error.to_string(), |text, cause| format!("{text}: {cause}"))
}

/// The error itself, and then its causes from the outermost to the innermost.
pub fn causes<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |&error| error.source())
}
