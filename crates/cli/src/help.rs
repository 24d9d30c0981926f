//! The groups in which `klamm --help` lists the commands. Clap has headings only for flags.

use clap::Command;
use clap::builder::styling::Styles;

const GROUPS: [(&str, &[&str]); 7] = [
    ("Develop and test", &["dev", "demo", "check", "verify", "bench"]),
    (
        "Topics and consumers",
        &[
            "topic",
            "produce",
            "consume",
            "group",
            "transaction",
            "schema",
            "deadletter",
        ],
    ),
    ("Clusters", &["cluster", "quorum", "config", "doctor", "top"]),
    (
        "Copies and recovery",
        &["mirror", "backup", "bucket", "scrub", "set-aside"],
    ),
    ("Access control", &["user", "acl", "quota", "security"]),
    ("Nodes", &["server", "format", "healthcheck"]),
    (
        "Command line",
        &["profile", "completions", "install-kafka-commands", "help"],
    ),
];

/// Clap adds the `help` command only when parsing begins.
const ABOUT_HELP: &str = "Print the help of a command";

pub fn in_groups(parser: Command) -> Command {
    let styles = Styles::default();
    let header = styles.get_header();
    let literal = styles.get_literal();
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (heading, names) in GROUPS {
        template += &format!("\n{header}{heading}:{header:#}\n");
        let width = names.iter().map(|name| name.len()).max().unwrap_or(0);
        for name in names {
            let about = parser.find_subcommand(name).and_then(Command::get_about);
            let about = about.map_or(ABOUT_HELP.to_owned(), ToString::to_string);
            template += &format!("  {literal}{name:width$}{literal:#}  {about}\n");
        }
    }
    template += &format!("\n{header}Global options:{header:#}\n{{options}}{{after-help}}");
    parser.help_template(template)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_help_lists_every_command_once() {
        let mut parser = crate::parser();
        parser.build();
        let help = parser.render_help().to_string();
        let groups = &help[..help.find("Global options:").unwrap()];
        let rows = groups
            .lines()
            .filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
        let mut listed: Vec<_> = rows.collect();
        let mut commands: Vec<_> = parser.get_subcommands().map(Command::get_name).collect();
        listed.sort_unstable();
        commands.sort_unstable();
        assert_eq!(listed, commands);
    }
}
