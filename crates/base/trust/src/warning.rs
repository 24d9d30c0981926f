//! Warnings about certificates and settings that work but deserve a look. Each is given once in the life of the process.

use std::collections::BTreeSet;
use std::sync::{Mutex, OnceLock, PoisonError};

/// Later warnings are dropped, so that many different peers can fill neither memory nor the log.
const WARNINGS_MAX: usize = 1000;

static GIVEN: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
static PRINTER: OnceLock<fn(&str)> = OnceLock::new();

/// Logs a warning, unless the process has given it before.
pub fn warn_once(text: &str) {
    let mut given = GIVEN.lock().unwrap_or_else(PoisonError::into_inner);
    let is_new = given.len() < WARNINGS_MAX && given.insert(text.to_owned());
    drop(given);
    if is_new {
        match PRINTER.get() {
            Some(print) => print(text),
            None => tracing::warn!("{text}"),
        }
    }
}

/// Sends the warnings to a function, for commands that have no log. Only the first call has an effect.
pub fn print_warnings_with(print: fn(&str)) {
    PRINTER.get_or_init(|| print);
}
