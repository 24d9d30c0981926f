//! Reads arbitrary bytes as a message of a login. Like the mutation test, but guided by coverage.

#![no_main]

#[allow(dead_code, reason = "the other functions are for the other target")]
#[path = "../../tests/untrusted/exercise.rs"]
mod exercise;

libfuzzer_sys::fuzz_target!(|data: &[u8]| exercise::message(data));
