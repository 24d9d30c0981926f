//! Tells Kafka clients such as `klamm doctor` that the memory of a broker's coordinators or producers is running out, as
//! read-only entries of DescribeConfigs.

use klamm_broker::backend::{NodeSetting, SettingKind};
use klamm_broker::memory::{Fill, StateMemory};

/// An entry is absent while its budget has room.
pub(crate) fn entries(memory: &StateMemory) -> impl Iterator<Item = NodeSetting> {
    let coordinators = entry("coordinator", memory.coordinator_fill());
    coordinators
        .into_iter()
        .chain(entry("producer", memory.producer_fill()))
}

fn entry(budget: &str, fill: Fill) -> Option<NodeSetting> {
    let level = if fill.is_refusing {
        "full"
    } else if fill.is_nearly_full() {
        "nearly.full"
    } else {
        return None;
    };
    let mib = |bytes: usize| bytes as f64 / f64::from(1 << 20);
    let value = format!("{:.1} of {:.1} MiB", mib(fill.used_bytes), mib(fill.bytes_max));
    Some(NodeSetting {
        name: format!("klamm.{budget}.memory.{level}"),
        // The value equals its default, so that tools do not report it as configured.
        default: Some(value.clone()),
        value: Some(value),
        kind: SettingKind::String,
        documentation: "How much of a memory budget is used; `klamm doctor` explains the effect.".to_owned(),
    })
}
