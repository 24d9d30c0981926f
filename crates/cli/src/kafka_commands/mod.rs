//! Kafka's command-line tools. When this program is started through a link such as `kafka-topics.sh`, it accepts that
//! tool's flags and reproduces its standard output and exit code, because scripts depend on them.
//!
//! These modules translate flags and format results. The work is done by `crate::commands` and the client library.

mod acls;
mod cluster;
mod commits;
mod configs;
mod connection;
mod consumer;
mod election;
mod flags;
mod formatter;
mod groups;
pub mod install;
mod log_dirs;
mod offsets;
mod producer;
mod properties;
mod quotas;
mod reassign;
mod server;
mod share_consumer;
mod storage;
mod text;
mod topics;

use std::ffi::{OsStr, OsString};
use std::path::Path;
use std::process::ExitCode;

use self::flags::parse;
pub use self::flags::with_negative_numbers;
pub use self::properties::Properties;
use crate::failure::Failure;
use crate::output;
use crate::runtime::block_on;

type Outcome = Result<ExitCode, Failure>;
/// Takes the whole command line, including the program's name.
type Tool = fn(&[OsString]) -> Outcome;

const TOOLS: [(&str, Tool); 19] = [
    ("kafka-topics", |line| block_on(topics::run(parse(line)))),
    ("kafka-console-producer", |line| block_on(producer::run(parse(line)))),
    ("kafka-console-consumer", |line| block_on(consumer::run(parse(line)))),
    ("kafka-consumer-groups", |line| block_on(groups::run(parse(line)))),
    ("kafka-console-share-consumer", |line| {
        block_on(share_consumer::run(parse(line)))
    }),
    ("kafka-share-groups", |line| block_on(groups::share::run(parse(line)))),
    ("kafka-streams-groups", |line| {
        block_on(groups::streams::run(parse(line)))
    }),
    ("kafka-configs", |line| {
        block_on(configs::run(configs::Args::from_line(line)))
    }),
    ("kafka-acls", |line| block_on(acls::run(parse(line)))),
    ("kafka-reassign-partitions", |line| block_on(reassign::run(parse(line)))),
    ("kafka-log-dirs", |line| block_on(log_dirs::run(parse(line)))),
    ("kafka-leader-election", |line| block_on(election::run(parse(line)))),
    ("kafka-get-offsets", |line| block_on(offsets::run(parse(line)))),
    ("kafka-broker-api-versions", |line| {
        block_on(cluster::api_versions(parse(line)))
    }),
    ("kafka-cluster", |line| block_on(cluster::run(parse(line)))),
    ("kafka-storage", |line| storage::run(parse(line))),
    (server::START, |line| server::start(parse(line))),
    ("kafka-server-stop", |line| server::stop(parse(line))),
    ("cub", |line| block_on(cluster::cub(parse(line)))),
];

/// Runs the tool that the program is named after. Returns `None` under any other name.
pub fn run_if_named(line: Vec<OsString>) -> Option<ExitCode> {
    let name = tool_name(line.first()?)?;
    let (_, tool) = TOOLS.iter().find(|(known, _)| *known == name)?;
    Some(tool(&line).unwrap_or_else(|failure| {
        output::note(format_args!("{name}: {failure}"));
        // Kafka's tools have only one exit code for failures.
        ExitCode::FAILURE
    }))
}

fn tool_name(program: &OsStr) -> Option<&str> {
    let name = Path::new(program).file_name()?.to_str()?;
    Some(name.strip_suffix(".sh").unwrap_or(name))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn every_tool_has_a_valid_example() {
        // In the order of `TOOLS`.
        let commands: [clap::Command; TOOLS.len()] = [
            topics::Args::command(),
            producer::Args::command(),
            consumer::Args::command(),
            groups::Args::command(),
            share_consumer::Args::command(),
            groups::share::Args::command(),
            groups::streams::Args::command(),
            configs::Args::command(),
            acls::Args::command(),
            reassign::Args::command(),
            log_dirs::Args::command(),
            election::Args::command(),
            offsets::Args::command(),
            cluster::ApiVersionsArgs::command(),
            cluster::Command::command(),
            storage::Command::command(),
            server::Start::command(),
            server::Stop::command(),
            cluster::Cub::command(),
        ];
        for ((name, _), command) in TOOLS.iter().zip(commands) {
            crate::examples::check(&flags::parser(command, name), name);
        }
    }
}
