//! Damaged messages of logins, and damaged certificates: none causes a panic, and none lets anybody in.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod exercise;
mod files;
mod logins;
mod stores;
mod tokens;
