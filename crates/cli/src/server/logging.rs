//! A node's log: the filter that `log_level` describes, and the output format. All lines pass through [`log_queue`].

use std::backtrace::{Backtrace, BacktraceStatus};
use std::panic::PanicHookInfo;
use std::sync::Arc;

use anyhow::Context;
use klamm_broker::log_queue::{self, AUDIT_TARGET, Class};
use klamm_kafka::LoggerLevels;
use klamm_metadata::config::LOG_LEVEL;
use klamm_node::Node;
use klamm_types::NodeId;
use tokio::sync::watch;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::prelude::*;
use tracing_subscriber::{EnvFilter, Registry, reload};

use crate::output;

/// Targets in `log_level` that also select a second target. Users' filters name these modules, so the names stay valid
/// whichever crate holds the code. More specific names come later.
const ALIASES: &[(&str, &str)] = &[
    ("klamm_broker", "klamm_node"),
    ("klamm_broker::node", "klamm_node"),
    ("klamm_http::people", "klamm_http::routes"),
];

/// Changes the filter of the running log.
pub struct Log {
    handle: reload::Handle<EnvFilter, Registry>,
    /// The `log_level` that the node was started with.
    initial: String,
}

/// Sets up logging to standard error, as text or JSON. Standard output is for results.
pub fn start(level: &str, format: &str) -> anyhow::Result<Log> {
    let (filter, handle) = reload::Layer::new(log_filter(level)?);
    let registry = tracing_subscriber::registry().with(filter);
    let layer = tracing_subscriber::fmt::layer().with_writer(Queued(Class::Ordinary));
    let started = match format {
        "json" => registry.with(layer.json().flatten_event(true)).try_init(),
        _ => {
            let coloured = layer.with_ansi(output::takes_colour(&std::io::stderr()));
            registry.with(coloured.with_target(false)).try_init()
        }
    };
    started.context("setting up logging")?;
    log_queue::start().context("starting the thread for logging")?;
    std::panic::set_hook(Box::new(log_panic));
    Ok(Log {
        handle,
        initial: level.to_owned(),
    })
}

/// Replaces the default hook, which would block on a full pipe. The process may end right after a panic.
fn log_panic(panic: &PanicHookInfo<'_>) {
    let thread = std::thread::current();
    let mut text = format!("thread '{}' {panic}\n", thread.name().unwrap_or("<unnamed>"));
    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        text = format!("{text}stack backtrace:\n{backtrace}");
    }
    log_queue::write(Class::Urgent, text.as_bytes());
    log_queue::flush();
}

/// Queues lines of one class. The formatter passes each line in a single write.
struct Queued(Class);

impl MakeWriter<'_> for Queued {
    type Writer = Queued;

    fn make_writer(&self) -> Queued {
        Queued(self.0)
    }

    fn make_writer_for(&self, event: &tracing::Metadata<'_>) -> Queued {
        Queued(Class::of(event))
    }
}

impl std::io::Write for Queued {
    fn write(&mut self, line: &[u8]) -> std::io::Result<usize> {
        log_queue::write(self.0, line);
        Ok(line.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

impl Log {
    /// Applies `log.level` from the metadata and the levels of the broker's loggers, whenever they change.
    pub async fn follow(self, node: Arc<Node>, id: NodeId, loggers: Option<watch::Receiver<LoggerLevels>>) {
        // A client must not be able to switch off the record of its own changes.
        let is_audited = tracing::enabled!(target: AUDIT_TARGET, tracing::Level::INFO);
        let audit = if is_audited { ",klamm_audit=info" } else { "" };
        let mut loggers = loggers.unwrap_or_else(|| watch::Sender::default().subscribe());
        let mut images = node.image_changes();
        let mut current = self.initial.clone();
        loop {
            let stored: Option<String> = node.image().broker_value(id, LOG_LEVEL);
            let wanted = loggers.borrow().applied_to(stored.as_ref().unwrap_or(&self.initial));
            if wanted != current {
                match self.set(&format!("{wanted}{audit}")) {
                    Ok(()) => tracing::info!(filter = wanted, "changed the log level"),
                    Err(error) => tracing::warn!("keeping the log level: {error:#}"),
                }
                current = wanted;
            }
            tokio::select! {
                Ok(()) = images.changed() => {}
                Ok(()) = loggers.changed() => {}
                else => return,
            }
        }
    }

    fn set(&self, level: &str) -> anyhow::Result<()> {
        Ok(self.handle.reload(log_filter(level)?)?)
    }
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
