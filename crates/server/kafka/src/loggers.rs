//! The log levels that clients set through the BROKER_LOGGER resource. As in Kafka, they apply to one broker until it
//! restarts, and changing them needs no controller. The program that owns the log applies them.

use std::collections::BTreeMap;

use klamm_broker::backend::RequestError;
use klamm_metadata::config::LOG_LEVELS;
use klamm_metadata_records::requests::{AlterOperation, AlterableConfig};
use klamm_types::ErrorCode;

const ROOT: &str = "root";
/// Kafka's tools only change loggers that the broker lists.
const LOGGERS: &[&str] = &[
    ROOT,
    "klamm_broker",
    "klamm_console",
    "klamm_controller",
    "klamm_http",
    "klamm_kafka",
    "klamm_log",
    "klamm_node",
    "klamm_partition",
    "klamm_registry",
    "klamm_security",
    "klamm_transport",
    "klamm_trust",
];

/// The levels that were set, by logger.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LoggerLevels(BTreeMap<&'static str, &'static str>);

impl LoggerLevels {
    /// Appends the levels to a log filter, in which the last directive for a module wins.
    pub fn applied_to(&self, filter: &str) -> String {
        self.0
            .iter()
            .fold(filter.to_owned(), |filter, (&logger, level)| match logger {
                ROOT => format!("{filter},{level}"),
                _ => format!("{filter},{logger}={level}"),
            })
    }

    /// Each logger's effective level in Kafka's spelling, given the node's filter.
    pub(crate) fn describe(&self, filter: &str) -> Vec<(&'static str, String)> {
        let filter = self.applied_to(filter);
        let find = |logger: &str| {
            filter.rsplit(',').find_map(|directive| {
                let (name, value) = directive.split_once('=').unwrap_or((ROOT, directive));
                level(value).filter(|_| name == logger)
            })
        };
        let effective = |logger| find(logger).or_else(|| find(ROOT)).unwrap_or("off");
        LOGGERS
            .iter()
            .map(|&logger| (logger, effective(logger).to_ascii_uppercase()))
            .collect()
    }

    /// The levels after all of these changes.
    pub(crate) fn changed(&self, changes: &[AlterableConfig]) -> Result<LoggerLevels, RequestError> {
        let refusal = |code, message: &str| RequestError {
            code,
            message: message.to_owned(),
        };
        let mut levels = self.0.clone();
        for change in changes {
            let Some(&logger) = LOGGERS.iter().find(|&&logger| logger == change.name) else {
                let text = format!("unknown logger; the loggers are {}", LOGGERS.join(", "));
                return Err(refusal(ErrorCode::InvalidConfig, &text));
            };
            match (
                AlterOperation::try_from(change.operation),
                change.value.as_deref().and_then(level),
            ) {
                (Ok(AlterOperation::Delete), _) => levels.remove(logger),
                (Ok(AlterOperation::Set), Some(level)) => levels.insert(logger, level),
                (Ok(AlterOperation::Set), None) => {
                    let text = "a log level must be one of OFF, FATAL, ERROR, WARN, INFO, DEBUG, TRACE";
                    return Err(refusal(ErrorCode::InvalidConfig, text));
                }
                _ => {
                    return Err(refusal(
                        ErrorCode::InvalidRequest,
                        "a log level can only be set or deleted",
                    ));
                }
            };
        }
        Ok(LoggerLevels(levels))
    }
}

fn level(text: &str) -> Option<&'static str> {
    let text = if text.eq_ignore_ascii_case("fatal") {
        "error"
    } else {
        text
    };
    LOG_LEVELS
        .iter()
        .copied()
        .find(|level| level.eq_ignore_ascii_case(text))
}
