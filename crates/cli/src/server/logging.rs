//! A node's log: the filter that `log_level` describes, and the output format.

use anyhow::Context;
use tracing_subscriber::EnvFilter;

use crate::output;

/// Targets in `log_level` that also select a second target. Users' filters name these modules, so the names stay valid
/// whichever crate holds the code. More specific names come later.
const ALIASES: &[(&str, &str)] = &[
    ("klamm_broker", "klamm_node"),
    ("klamm_broker::node", "klamm_node"),
    ("klamm_http::people", "klamm_http::routes"),
];

/// Sets up logging to standard error, as text or JSON. Standard output is for results.
pub fn start(level: &str, format: &str) -> anyhow::Result<()> {
    let builder = tracing_subscriber::fmt()
        .with_env_filter(log_filter(level)?)
        .with_writer(std::io::stderr);
    let started = match format {
        "json" => builder.json().flatten_event(true).try_init(),
        _ => builder
            .with_ansi(output::takes_colour(&std::io::stderr()))
            .with_target(false)
            .try_init(),
    };
    started.map_err(|error| anyhow::anyhow!("starting the log: {error}"))
}

fn log_filter(level: &str) -> anyhow::Result<EnvFilter> {
    // openraft logs every step at INFO. The controller logs what matters of that.
    let quiet = if level.contains("openraft") {
        level.to_owned()
    } else {
        format!("{level},openraft=error")
    };
    EnvFilter::try_new(with_aliases(&quiet)).with_context(|| format!("log_level {level:?} is not a valid filter"))
}

/// Prepends a directive for each alias. The last directive for a target wins, so the user's own take precedence.
fn with_aliases(filter: &str) -> String {
    let mut directives = Vec::new();
    for (alias, target) in ALIASES {
        let suffixes = filter
            .split(',')
            .filter_map(|directive| directive.trim().strip_prefix(alias));
        // The modules of an aliased crate keep their own names: both crates may have a module of the same name.
        let suffixes = suffixes.filter(|suffix| alias.contains("::") || !suffix.starts_with("::"));
        directives.extend(suffixes.map(|suffix| format!("{target}{suffix}")));
    }
    directives.push(filter.to_owned());
    directives.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn openraft_is_quiet_unless_it_is_named() {
        let filter = |level| log_filter(level).unwrap().to_string();
        for level in ["debug", "info,klamm_broker=debug"] {
            assert!(filter(level).contains("openraft=error"), "{level}");
        }
        assert_eq!(filter("openraft=info"), "openraft=info");
    }

    #[test]
    fn filters_for_the_broker_also_select_the_node() {
        for (level, expected) in [
            ("info,klamm_broker=debug", Some("klamm_node=debug")),
            ("klamm_broker::node::images=debug", Some("klamm_node::images=debug")),
            ("klamm_broker::node=debug,klamm_broker=warn", Some("klamm_node=debug")),
            ("klamm_node=warn,klamm_broker=debug", Some("klamm_node=warn")),
            ("klamm_broker::replica=debug", None),
        ] {
            let filter = log_filter(level).unwrap().to_string();
            let for_node: Vec<_> = filter.split(',').filter(|one| one.starts_with("klamm_node")).collect();
            assert_eq!(for_node, expected.as_slice(), "{level}");
        }
    }
}
