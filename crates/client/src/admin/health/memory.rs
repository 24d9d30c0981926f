//! Explains the read-only settings in which a broker reports that a memory budget is running out.

use klamm_types::NodeId;

use super::{Problem, ProblemArea, Severity};

const FOR_COORDINATORS: &str = "delete unused groups (`klamm group list` shows all), and reuse transactional ids; or \
                                raise the broker's memory limit or coordinator_memory_bytes_max";
const FOR_PRODUCERS: &str = "reuse producers, because a closed one counts for five minutes; or raise the broker's memory \
                             limit or producer_memory_bytes_max";

/// `None` for any other setting.
pub(super) fn problem(broker: NodeId, setting: &str, used: &str) -> Option<Problem> {
    let (severity, text, advice) = match setting {
        "klamm.coordinator.memory.full" => (
            Severity::Critical,
            "refuses new groups and transactional ids: its coordinators' memory is full",
            FOR_COORDINATORS,
        ),
        "klamm.coordinator.memory.nearly.full" => (
            Severity::Warning,
            "may soon refuse new groups and transactional ids: its coordinators' memory is nearly full",
            FOR_COORDINATORS,
        ),
        "klamm.producer.memory.full" => (
            Severity::Critical,
            "refuses the writes of new producers: its memory for producer state is full",
            FOR_PRODUCERS,
        ),
        "klamm.producer.memory.nearly.full" => (
            Severity::Warning,
            "may soon refuse the writes of new producers: its memory for producer state is nearly full",
            FOR_PRODUCERS,
        ),
        _ => return None,
    };
    Some(Problem {
        area: ProblemArea::Broker,
        name: None,
        severity,
        text: format!("broker {broker} {text} ({used})"),
        advice: advice.to_owned(),
    })
}
