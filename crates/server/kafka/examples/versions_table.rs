//! Updates the table of APIs and versions in the given page, which must already contain it.
//!
//! `scripts/write-compatibility` runs it. A test of `advertised` fails when the table is out of date.

use std::process::ExitCode;

fn main() -> ExitCode {
    let Some(path) = std::env::args().nth(1) else {
        eprintln!("names no page");
        return ExitCode::FAILURE;
    };
    let written = std::fs::read_to_string(&path).and_then(|page| match klamm_kafka::advertised::with_table(&page) {
        Some(page) => std::fs::write(&path, page),
        None => Err(std::io::Error::other("the page has no table of versions")),
    });
    match written {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{path}: {error}");
            ExitCode::FAILURE
        }
    }
}
