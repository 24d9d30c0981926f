//! Checks that every command follows the conventions at the top of `docs/reference/commands.md`.

use std::time::Duration;

use clap::{Arg, ArgMatches, Command, Parser};
use klamm_client::TopicPartition;
use klamm_client::admin::PlanRate;
use klamm_security::Principal;

use crate::access::{self, Access};
use crate::examples::{runnable, shown, words};

/// A command whose name starts with one of these words can destroy something.
const DESTRUCTIVE: &str = "abort alter balance delete discard failover move promote recopy recover remove replay reset \
                           undo unregister upgrade";

/// Calls `check` with each command and its name, such as `topic delete`.
fn each_command(mut check: impl FnMut(&str, &Command)) {
    let mut parser = crate::parser();
    parser.build();
    for (path, command) in runnable(&parser) {
        check(&path.join(" "), command);
    }
}

/// Calls `check` with each argument that takes a value, and the name of that value in the help text.
fn each_value(mut check: impl FnMut(&str, &Arg, &str)) {
    each_command(|name, command| {
        for arg in command.get_arguments().filter(|arg| arg.get_action().takes_values()) {
            let value = arg.get_value_names().map_or("", |names| names[0].as_str());
            check(&format!("{name} {arg}"), arg, value);
        }
    });
}

fn parsed<T: Clone + Send + Sync + 'static>(arg: &Arg, text: &str) -> Option<T> {
    let alone = Command::new("klamm").arg(Arg::new("value").value_parser(arg.get_value_parser().clone()));
    let matches: ArgMatches = alone.try_get_matches_from(["klamm", text]).ok()?;
    matches.try_get_one::<T>("value").ok()?.cloned()
}

fn has_flag(command: &Command, name: &str) -> bool {
    command.get_arguments().any(|arg| arg.get_long() == Some(name))
}

#[test]
fn destructive_commands_take_both_preview_flags() {
    each_command(|name, command| {
        let verb = command.get_name().split('-').next().unwrap();
        let is_destructive = DESTRUCTIVE.split(' ').any(|word| word == verb) || has_flag(command, "yes");
        let [dry_run, execute] = ["dry-run", "execute"].map(|flag| has_flag(command, flag));
        assert_eq!(dry_run, execute, "{name} has only one of --dry-run and --execute");
        assert!(dry_run || !is_destructive, "{name} has no preview");
        if let Some(execute) = command.get_arguments().find(|arg| arg.get_id() == "execute") {
            let conflicts = command.get_arg_conflicts_with(execute);
            assert!(conflicts.iter().any(|arg| arg.get_id() == "dry_run"), "{name}");
        }
    });
}

#[test]
fn destructive_commands_name_their_profile() {
    let mut silent = Vec::new();
    each_command(|name, command| {
        if has_flag(command, "dry-run") {
            let example = crate::Arguments::try_parse_from(words(&shown(command)[0])).unwrap();
            if access::of(&example.command) != Access::Changes {
                silent.push(name.to_owned());
            }
        }
    });
    // These commands change only local files.
    assert_eq!(
        silent,
        ["quorum recover", "set-aside discard", "profile alter", "profile delete"]
    );
}

#[test]
fn durations_sizes_and_rates_take_units() {
    each_value(|place, arg, value| {
        let words: Vec<&str> = arg.get_id().as_str().split('_').collect();
        let has = |wanted: &[&str]| words.iter().any(|word| wanted.contains(word));
        if value == "DURATION" || has(&["timeout", "interval", "duration", "idle", "seconds", "ms"]) {
            let bare = Duration::from_millis(if has(&["ms"]) { 2 } else { 2000 });
            assert_eq!(value, "DURATION", "{place}");
            assert_eq!(parsed(arg, "1.5m"), Some(Duration::from_secs(90)), "{place}");
            assert_eq!(parsed(arg, "2"), Some(bare), "{place}");
        } else if has(&["bytes", "size"]) {
            assert_eq!((value, parsed(arg, "2KiB")), ("SIZE", Some(2048_usize)), "{place}");
        } else if has(&["rate"]) && value != "PER_SECOND" {
            assert_eq!(
                parsed(arg, "2 MiB/s"),
                Some(PlanRate::BytesPerSecond(2 << 20)),
                "{place}"
            );
        }
    });
}

#[test]
fn partitions_and_principals_have_both_spellings() {
    each_value(|place, arg, value| {
        assert!(!value.contains("/PARTITION"), "{place}");
        if value == "TOPIC-PARTITION" {
            for text in ["eu-orders-3", "eu-orders/3"] {
                assert_eq!(parsed(arg, text), Some(TopicPartition::new("eu-orders", 3)), "{place}");
            }
        } else if value == "PRINCIPAL" {
            for text in ["alice", "User:alice"] {
                assert_eq!(parsed(arg, text), Some(Principal::user("alice")), "{place}");
            }
        }
    });
}

#[test]
fn settings_take_units_with_or_without_the_flag() {
    each_command(|name, command| {
        let is_setting = |arg: &&Arg| {
            let is_pair = arg.get_value_names().is_some_and(|names| names[0] == "KEY=VALUE");
            is_pair && arg.get_long().is_none_or(|flag| flag == "config")
        };
        let forms: Vec<&Arg> = command.get_arguments().filter(is_setting).collect();
        assert!(matches!(forms.len(), 0 | 2), "{name} takes settings in only one form");
        for arg in forms {
            let expected = ("retention.ms".to_owned(), "604800000".to_owned());
            assert_eq!(parsed(arg, "retention.ms=7d"), Some(expected), "{name}");
        }
    });
}
