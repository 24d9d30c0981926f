//! Tests of the project's structure: which crate may use which, how long files and functions may be, and what must not
//! appear in the text or in released binaries.
//!
//! The tables here match those in `docs/contributing/architecture.md`. Change them only as a deliberate decision.

mod arrows;
mod files;
mod functions;
mod licences;
mod pages;
mod planted;
mod rooms;
