//! Parses command lines as Kafka's tools do: long flags may have a single dash or be abbreviated.

use std::ffi::OsString;

use clap::error::{ContextKind, ErrorKind};
use clap::{Arg, ArgAction, Command, Parser};
use klamm_text::{Pattern, PatternError};

use crate::{examples, output};

/// Flags of Kafka's tools that have no equivalent here, with advice.
const UNSUPPORTED: [(&str, &str); 4] = [
    (
        "--zookeeper --authorizer --authorizer-properties --zk-tls-config-file --zookeeper_connect -z",
        "Klamm has no ZooKeeper; name a broker instead, as in --bootstrap-server localhost:9092",
    ),
    (
        "--bootstrap-controller -C",
        "Klamm's controllers have no Kafka listener; use --bootstrap-server with a broker's address",
    ),
    ("--client-metrics", "Klamm has no client metrics"),
    ("--delegation-token --user-principal", "Klamm has no delegation tokens"),
];

const STRAY: &str = "stray";

/// Exits after printing help or a usage error.
pub fn parse<T: Parser>(line: &[OsString]) -> T {
    parse_with_positions(line).0
}

/// Like [`parse`], for a tool to which the order of flags matters.
pub fn parse_with_positions<T: Parser>(line: &[OsString]) -> (T, clap::ArgMatches) {
    let matches = matches(T::command(), line);
    (
        T::from_arg_matches(&matches).unwrap_or_else(|error| exit(&error)),
        matches,
    )
}

/// Treats a word such as `-3` as a value everywhere, so that an error describes the value instead of an unknown flag.
pub fn with_negative_numbers(command: Command) -> Command {
    let allow = |arg: Arg| {
        let takes_values = arg.get_action().takes_values();
        arg.allow_negative_numbers(takes_values)
    };
    command.mut_args(allow).mut_subcommands(with_negative_numbers)
}

/// Completes the parser of the tool with this name.
pub fn parser(command: Command, name: &str) -> Command {
    let examples = examples::of(name);
    // A tool with subcommands also shows all their examples in its own help.
    let mut command = examples::attach(with_negative_numbers(command), &examples)
        .after_help(examples::section(&examples))
        .version(crate::VERSION)
        .mut_args(allow_repetition)
        .infer_long_args(true);
    // Kafka's tools ignore words that belong to no flag, and scripts contain some: `--cluster kafka-cluster`.
    if !command.has_subcommands()
        && command.get_positionals().next().is_none()
        && command.get_arguments().next().is_some()
    {
        command = command.arg(Arg::new(STRAY).action(ArgAction::Append).hide(true));
    }
    command
}

/// Scripts that assemble a command line may repeat a flag without a value.
fn allow_repetition(arg: Arg) -> Arg {
    let id = arg.get_id().clone();
    match arg.get_action() {
        ArgAction::SetTrue => arg.overrides_with(id),
        _ => arg,
    }
}

fn matches(command: Command, line: &[OsString]) -> clap::ArgMatches {
    let name = line.first().and_then(|program| super::tool_name(program));
    let mut command = parser(command, name.unwrap_or_default());
    command.build();
    let line = for_clap(&command, line);
    let matches = command.try_get_matches_from(line).unwrap_or_else(|error| exit(&error));
    for word in matches
        .try_get_many::<String>(STRAY)
        .ok()
        .flatten()
        .into_iter()
        .flatten()
    {
        output::note(format_args!("warning: ignoring the argument {word:?}"));
    }
    matches
}

/// Gives a second dash to each long flag, and attaches to its flag a value that starts with a dash: `--topic -orders`.
fn for_clap(command: &Command, line: &[OsString]) -> Vec<OsString> {
    let flag = |name: &str| {
        command.get_arguments().find(|flag| {
            flag.get_long() == Some(name) || flag.get_all_aliases().is_some_and(|aliases| aliases.contains(&name))
        })
    };
    let needs_value = |word: &OsString| {
        let flag = word.to_str().and_then(|word| flag(word.strip_prefix("--")?));
        flag.and_then(Arg::get_num_args)
            .is_some_and(|count| count.min_values() > 0)
    };
    let mut words: Vec<OsString> = Vec::new();
    for word in line {
        let after_dash = word.to_str().and_then(|word| word.strip_prefix('-'));
        let rest = after_dash.filter(|rest| !rest.starts_with('-')).unwrap_or_default();
        let name = rest.split('=').next().unwrap_or_default();
        if name == "zookeeper" || flag(name).is_some() {
            words.push(format!("--{rest}").into());
        } else if let Some(previous) = words.last_mut().filter(|last| rest.len() > 1 && needs_value(last)) {
            previous.push(format!("=-{rest}"));
        } else {
            words.push(word.clone());
        }
    }
    words
}

fn exit(error: &clap::Error) -> ! {
    match (
        error.kind(),
        error.get(ContextKind::InvalidArg).map(ToString::to_string),
    ) {
        (ErrorKind::UnknownArgument, Some(flag)) => {
            let known = UNSUPPORTED
                .iter()
                .find(|(flags, _)| flags.split(' ').any(|known| known == flag));
            let advice = known.map_or("--help lists the supported flags", |(_, advice)| advice);
            output::note(format_args!("error: {flag} is not supported: {advice}"));
        }
        // The exit code reports the error even if it cannot be printed.
        _ => drop(error.print()),
    }
    std::process::exit(i32::from(error.use_stderr()))
}

/// Compiles a topic filter: a regular expression that must match the whole name, in which a comma also means "or".
pub fn topic_filter(text: &str) -> Result<Pattern, PatternError> {
    Pattern::new(text.replace(',', "|").replace(' ', "").trim_matches(['"', '\'']))
}

/// Parses `KEY=VALUE`. A key alone has an empty value.
pub fn property(text: &str) -> Result<(String, String), &'static str> {
    match text.split_once('=').unwrap_or((text, "")) {
        ("", _) => Err("expected KEY=VALUE"),
        (key, value) => Ok((key.to_owned(), value.to_owned())),
    }
}

/// Returns a Java class name without its package. Kafka has moved several classes between packages.
pub fn class_name(class: &str) -> &str {
    class.rsplit('.').next().unwrap_or(class)
}
