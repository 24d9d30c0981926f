//! Gives a test its own process. Under `cargo test`, parallel tests share their memory and their limit on open files.

use std::process::Command;

const IS_ALONE: &str = "TEST_IS_ALONE";
const LIMIT_REFUSED: i32 = 77;

/// Runs the current test in a new process that may open this many files. Returns false only in that process, which
/// then goes on with the test.
pub fn ran_alone(files: usize) -> bool {
    if std::env::var_os(IS_ALONE).is_some() {
        return false;
    }
    let output = Command::new("sh")
        .arg("-c")
        .arg(format!(
            r#"ulimit -S -n {files} || exit {LIMIT_REFUSED}; exec "$0" "$@""#
        ))
        .arg(std::env::current_exe().unwrap())
        .args(["--exact", std::thread::current().name().unwrap(), "--nocapture"])
        .env(IS_ALONE, "true")
        .output()
        .unwrap();
    if output.status.code() == Some(LIMIT_REFUSED) {
        klamm_tests::skip(&format!("needs a hard limit of {files} open files"));
        return true;
    }
    let stdout = String::from_utf8_lossy(&output.stdout);
    print!("{stdout}{}", String::from_utf8_lossy(&output.stderr));
    assert!(
        output.status.success() && stdout.contains(" 1 passed;"),
        "the test failed in its own process"
    );
    true
}
