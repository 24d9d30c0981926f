//! Request faults of every kind. [`Fault`] and [`FaultKind`] are exhaustive, so they cannot gain fields or kinds.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::faults::{once, setters};
use crate::{Fault, FaultKind, InjectedFault};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "&str", try_from = "String")]
#[non_exhaustive]
pub enum AnyFaultKind {
    Basic(FaultKind),
    /// A request waits for the fault's delay, and is then performed.
    Delay,
    /// A write is lost, as if its leader had died before replicating it. Only a producer with `acks=all` gets an error.
    LoseWrite,
}

impl AnyFaultKind {
    pub fn all() -> impl Iterator<Item = AnyFaultKind> {
        let basic = FaultKind::ALL.into_iter().map(AnyFaultKind::Basic);
        basic.chain([AnyFaultKind::Delay, AnyFaultKind::LoseWrite])
    }

    pub fn name(self) -> &'static str {
        match self {
            AnyFaultKind::Basic(kind) => kind.name(),
            AnyFaultKind::Delay => "delay",
            AnyFaultKind::LoseWrite => "lose-write",
        }
    }
}

impl From<FaultKind> for AnyFaultKind {
    fn from(kind: FaultKind) -> AnyFaultKind {
        AnyFaultKind::Basic(kind)
    }
}

impl From<AnyFaultKind> for &str {
    fn from(kind: AnyFaultKind) -> Self {
        kind.name()
    }
}

impl TryFrom<String> for AnyFaultKind {
    type Error = String;

    fn try_from(name: String) -> Result<AnyFaultKind, String> {
        AnyFaultKind::all().find(|kind| kind.name() == name).ok_or_else(|| {
            let names: Vec<&str> = AnyFaultKind::all().map(AnyFaultKind::name).collect();
            format!("there is no fault {name}; choose one of {}", names.join(", "))
        })
    }
}

/// Like [`Fault`], but can also delay requests, lose writes and select a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct AnyFault {
    pub kind: AnyFaultKind,
    pub api: Option<String>,
    pub error: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delay_ms: Option<u64>,
    #[serde(default = "once")]
    pub times: u32,
    pub topic: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partition: Option<i32>,
    pub group: Option<String>,
    pub transactional_id: Option<String>,
    pub client_id: Option<String>,
}

impl AnyFault {
    /// A fault that fires once.
    pub fn new(kind: impl Into<AnyFaultKind>) -> AnyFault {
        AnyFault {
            kind: kind.into(),
            ..Fault::new(FaultKind::FailRequest).into()
        }
    }

    /// Delays one request, by default a write.
    pub fn delay(time: Duration) -> AnyFault {
        AnyFault {
            delay_ms: Some(u64::try_from(time.as_millis()).unwrap_or(u64::MAX)),
            ..AnyFault::new(AnyFaultKind::Delay)
        }
    }

    /// Hits only requests that name this partition of the fault's topic.
    #[must_use]
    pub fn partition(mut self, partition: i32) -> AnyFault {
        self.partition = Some(partition);
        self
    }

    setters!();
}

impl From<Fault> for AnyFault {
    fn from(fault: Fault) -> AnyFault {
        AnyFault {
            kind: fault.kind.into(),
            api: fault.api,
            error: fault.error,
            delay_ms: None,
            times: fault.times,
            topic: fault.topic,
            partition: None,
            group: fault.group,
            transactional_id: fault.transactional_id,
            client_id: fault.client_id,
        }
    }
}

/// The faults whose kind is a [`FaultKind`].
pub(crate) fn basic(faults: Vec<InjectedFault<AnyFault>>) -> Vec<InjectedFault> {
    let narrow = |fault| serde_json::to_value(fault).and_then(serde_json::from_value).ok();
    faults.into_iter().filter_map(narrow).collect()
}

/// The kind and the fields that are set, such as `delay delay_ms=500 topic=orders`.
impl fmt::Display for AnyFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.kind.name())?;
        let fields = [
            ("api", &self.api),
            ("error", &self.error),
            ("delay_ms", &self.delay_ms.map(|ms| ms.to_string())),
            ("topic", &self.topic),
            ("partition", &self.partition.map(|number| number.to_string())),
            ("group", &self.group),
            ("transactional_id", &self.transactional_id),
            ("client_id", &self.client_id),
        ];
        for (name, value) in fields {
            if let Some(value) = value {
                write!(f, " {name}={value}")?;
            }
        }
        Ok(())
    }
}
