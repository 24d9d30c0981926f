//! The examples in `--help` and in the command reference.
//!
//! `examples.txt` has one shell command per line. An example belongs to the command whose name follows the program's.

use clap::Command;
use clap::builder::StyledStr;
use clap::builder::styling::Styles;

const LINES: &str = include_str!("examples.txt");

/// A shell command, and the part of it that follows the names matched so far.
#[derive(Clone, Copy)]
pub struct Example {
    line: &'static str,
    rest: &'static str,
}

impl Example {
    /// Splits off the next word.
    fn next(self) -> (&'static str, Example) {
        let (word, rest) = self.rest.split_once(' ').unwrap_or((self.rest, ""));
        (word, Example { rest, ..self })
    }
}

/// The examples of a program. It starts the line, or follows a pipe.
pub fn of(program: &str) -> Vec<Example> {
    let all = LINES.lines().filter(|line| !line.is_empty()).map(|line| {
        let rest = line.split_once(" | ").map_or(line, |(_, rest)| rest);
        Example { line, rest }
    });
    named(program, all)
}

/// The examples whose next word is `name`.
fn named(name: &str, examples: impl Iterator<Item = Example>) -> Vec<Example> {
    let split = examples.map(Example::next);
    split.filter(|(word, _)| *word == name).map(|(_, rest)| rest).collect()
}

/// Adds each example to the help of the command or subcommand that it runs.
pub fn attach(mut command: Command, examples: &[Example]) -> Command {
    let is_own = |example: &Example| command.find_subcommand(example.next().0).is_none();
    let own: Vec<_> = examples.iter().copied().filter(is_own).collect();
    if !own.is_empty() {
        command = command.after_help(section(&own));
    }
    command.mut_subcommands(|subcommand| {
        let examples = named(subcommand.get_name(), examples.iter().copied());
        attach(subcommand, &examples)
    })
}

/// The last section of a help text.
pub fn section(examples: &[Example]) -> StyledStr {
    let style = *Styles::default().get_header();
    let heading = if examples.len() == 1 { "Example" } else { "Examples" };
    let lines: Vec<_> = examples.iter().map(|example| example.line).collect();
    format!("{style}{heading}:{style:#}\n  {}", lines.join("\n  ")).into()
}

#[cfg(test)]
pub use tests::{check, runnable, shown, words};

#[cfg(test)]
mod tests {
    use super::*;

    /// The command and its subcommands, except those that only group others. Each comes with its path below `command`.
    pub fn runnable(command: &Command) -> Vec<(Vec<&str>, &Command)> {
        let mut found = Vec::new();
        if !command.is_subcommand_required_set() {
            found.push((Vec::new(), command));
        }
        for subcommand in command.get_subcommands().filter(|one| one.get_name() != "help") {
            for (mut path, inner) in runnable(subcommand) {
                path.insert(0, subcommand.get_name());
                found.push((path, inner));
            }
        }
        found
    }

    /// The examples in a command's help.
    pub fn shown(command: &Command) -> Vec<String> {
        let text = command.get_after_help().map(ToString::to_string).unwrap_or_default();
        text.lines().skip(1).map(|line| line.trim().to_owned()).collect()
    }

    /// Splits a command as a shell would, but understands only single quotes, a pipe into it and a final `>`.
    pub fn words(line: &str) -> Vec<&str> {
        let line = line.split_once(" | ").map_or(line, |(_, command)| command);
        let line = line.split_once(" > ").map_or(line, |(command, _)| command);
        let parts = line.split('\'').enumerate();
        let words = parts.flat_map(|(index, part)| match index % 2 {
            0 => part.split_whitespace().collect(),
            _ => vec![part],
        });
        words.collect()
    }

    /// Fails if a command has no example, if an example does not parse as the command that shows it, or if no command
    /// shows one of the program's examples.
    pub fn check(parser: &Command, program: &str) {
        let mut count = 0;
        let mut reused = parser.clone();
        for (path, command) in runnable(parser) {
            let examples = shown(command);
            assert!(!examples.is_empty(), "{program} {path:?} has no line in examples.txt");
            for line in &examples {
                let matches = reused.try_get_matches_from_mut(words(line));
                let matches = matches.unwrap_or_else(|error| panic!("{line}: {error}"));
                let nested = std::iter::successors(matches.subcommand(), |(_, inner)| inner.subcommand());
                assert_eq!(nested.map(|(name, _)| name).collect::<Vec<_>>(), path, "{line}");
                // Kafka's tools accept stray words with a warning.
                assert!(!matches.ids().any(|id| id == "stray"), "{line}");
            }
            count += examples.len();
        }
        assert_eq!(count, of(program).len(), "an example of {program} names no command");
    }

    #[test]
    fn quoted_words_stay_together() {
        assert_eq!(words("echo a | klamm b 'c d' e > f"), ["klamm", "b", "c d", "e"]);
    }
}
