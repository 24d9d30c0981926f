//! Appending to a log and flushing it.

pub(crate) mod append;
pub(crate) mod deletions;
pub(crate) mod endorsements;
pub(crate) mod external_journal;
pub(crate) mod flush;
pub(crate) mod group_commits;
mod journal_marks;
pub(crate) mod journals;
pub(crate) mod ring;
pub(crate) mod unflushed;
