//! A topic's effective settings, and the checks of produced batches.

pub(crate) mod check;
pub(crate) mod settings;
