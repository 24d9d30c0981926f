//! Generates the command reference from the parser. Only the text above the heading "Global options" is written by hand.

use std::fmt::Write;

use clap::{Arg, Command};

use crate::examples;
use crate::failure::EXIT_CODES;
use crate::pages_test::has_text;

const WIDTH: usize = 110;

#[test]
fn the_page_lists_every_command() {
    let mut parser = crate::parser();
    parser.build();
    let generated = [global_options(&parser), exit_codes(), commands(&parser)].concat();
    has_text("docs/reference/commands.md", |text| {
        let end = text.find("## Global options\n").expect("the page has the heading");
        format!("{}{generated}", &text[..end])
    });
}

fn global_options(parser: &Command) -> String {
    let mut text = "## Global options\n\n| flag | meaning |\n| --- | --- |\n".to_owned();
    for flag in parser.get_arguments().filter(|flag| flag.is_global_set()) {
        let short = flag
            .get_short()
            .map(|short| format!("`-{short}`, "))
            .unwrap_or_default();
        let mut help = flag.get_help().expect("a flag has a description").to_string();
        let values = flag.get_possible_values();
        if !values.is_empty() {
            let names: Vec<_> = values.iter().map(|value| value.get_name()).collect();
            write!(help, ": {}", names.join(" or ")).unwrap();
        }
        if let [default] = flag.get_default_values() {
            write!(help, " [default: {}]", default.display()).unwrap();
        }
        writeln!(text, "| {short}`{flag}` | {help} |").unwrap();
    }
    text
}

fn exit_codes() -> String {
    let rows = EXIT_CODES.lines().skip(1).map(|line| {
        let (code, meaning) = line.trim().split_once("  ").expect("a code has a meaning");
        format!("| {code} | {meaning} |\n")
    });
    let rows: String = rows.collect();
    format!("\n## Exit codes\n\n| code | meaning |\n| --- | --- |\n{rows}")
}

/// One section for each top-level command.
fn commands(parser: &Command) -> String {
    let sections = parser.get_subcommands().filter(|one| one.get_name() != "help");
    let sections = sections.map(|section| {
        let entries = examples::runnable(section)
            .into_iter()
            .map(|(_, command)| entry(command));
        let entries = entries.collect::<Vec<_>>().join("\n");
        format!("\n## {}\n\n```text\n{entries}```\n", section.get_name())
    });
    sections.collect()
}

/// The synopsis, the first sentence of the description, and the first example unless it is only the command's name.
fn entry(command: &Command) -> String {
    let synopsis = synopsis(command);
    let about = command.get_about().expect("a command has a description").to_string();
    let purpose = about.split(". ").next().unwrap_or_default().trim_end_matches('.');
    let example = examples::shown(command)
        .into_iter()
        .next()
        .filter(|line| Some(line.as_str()) != command.get_bin_name());
    let example = example.map(|line| format!("    $ {line}\n")).unwrap_or_default();
    format!("{synopsis}\n    {purpose}.\n{example}")
}

/// The usage line, which has the arguments and the required flags, followed by the optional flags.
fn synopsis(command: &Command) -> String {
    let usage = command.clone().render_usage().to_string();
    let usage = usage
        .trim_start_matches("Usage: ")
        .replace(" [OPTIONS]", "")
        .replace(" [COMMAND]", "");
    let is_optional = |flag: &&Arg| {
        let Some(long) = flag.get_long() else { return false };
        let is_in_usage = usage
            .split([' ', '<', '>', '|'])
            .any(|word| word.strip_prefix("--") == Some(long));
        let is_everywhere = flag.get_help_heading().is_some()
            || !flag.get_action().takes_values() && ["help", "version"].contains(&long);
        !is_in_usage && !is_everywhere && !flag.is_hide_set()
    };
    let mut text = usage.clone();
    for flag in command.get_arguments().filter(is_optional) {
        let flag = format!("[{flag}]");
        let column = text.lines().last().map_or(0, |line| line.chars().count());
        text += if column + flag.chars().count() < WIDTH {
            " "
        } else {
            "\n        "
        };
        text += &flag;
    }
    text
}
