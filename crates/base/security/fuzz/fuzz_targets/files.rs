//! Reads arbitrary bytes as a PEM file and as a certificate. Like the mutation test, but guided by coverage.

#![no_main]

#[allow(dead_code, reason = "the other function is for the other target")]
#[path = "../../tests/untrusted/exercise.rs"]
mod exercise;

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    let path = std::env::temp_dir().join(format!("klamm-fuzz-{}.pem", std::process::id()));
    let _ = exercise::file(&path, data);
    exercise::certificate(data);
});
