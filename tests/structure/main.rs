//! Tests of the project's structure: which crate may use which, how long files and functions may be, and what must not
//! appear in the text or in released binaries.
//!
//! Change the tables here only as a deliberate decision.

mod arrows;
mod builds;
mod files;
mod functions;
mod pages;
mod rooms;
