//! Messages about request faults.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::AnyFault;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FaultKind {
    /// A request succeeds, but its connection closes before the response, or the client gets the fault's error.
    LoseAck,
    /// An offset commit fails and has no effect.
    FailCommit,
    /// Just before a producer commits, another producer takes its transactional id.
    FenceTransaction,
    /// Just before a producer commits, its transaction times out.
    TimeOutTransaction,
    /// A request of the fault's API fails with the fault's error, and has no effect.
    FailRequest,
}

impl FaultKind {
    pub const ALL: [FaultKind; 5] = [
        FaultKind::LoseAck,
        FaultKind::FailCommit,
        FaultKind::FenceTransaction,
        FaultKind::TimeOutTransaction,
        FaultKind::FailRequest,
    ];

    pub fn name(self) -> &'static str {
        match self {
            FaultKind::LoseAck => "lose-ack",
            FaultKind::FailCommit => "fail-commit",
            FaultKind::FenceTransaction => "fence-transaction",
            FaultKind::TimeOutTransaction => "time-out-transaction",
            FaultKind::FailRequest => "fail-request",
        }
    }
}

/// A fault that hits the next matching requests in the whole cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Fault {
    pub kind: FaultKind,
    /// Kafka's name, such as `Produce`.
    pub api: Option<String>,
    /// Kafka's name, such as `NOT_ENOUGH_REPLICAS`.
    pub error: Option<String>,
    #[serde(default = "once")]
    pub times: u32,
    pub topic: Option<String>,
    pub group: Option<String>,
    pub transactional_id: Option<String>,
    pub client_id: Option<String>,
}

pub(crate) fn once() -> u32 {
    1
}

/// The methods that [`Fault`] and [`AnyFault`] share.
macro_rules! setters {
    () => {
        #[must_use]
        pub fn api(mut self, api: impl Into<String>) -> Self {
            self.api = Some(api.into());
            self
        }

        #[must_use]
        pub fn error(mut self, error: impl Into<String>) -> Self {
            self.error = Some(error.into());
            self
        }

        #[must_use]
        pub fn times(mut self, times: u32) -> Self {
            self.times = times;
            self
        }

        #[must_use]
        pub fn topic(mut self, topic: impl Into<String>) -> Self {
            self.topic = Some(topic.into());
            self
        }

        #[must_use]
        pub fn group(mut self, group: impl Into<String>) -> Self {
            self.group = Some(group.into());
            self
        }

        #[must_use]
        pub fn transactional_id(mut self, transactional_id: impl Into<String>) -> Self {
            self.transactional_id = Some(transactional_id.into());
            self
        }

        #[must_use]
        pub fn client_id(mut self, client_id: impl Into<String>) -> Self {
            self.client_id = Some(client_id.into());
            self
        }
    };
}
pub(crate) use setters;

impl Fault {
    /// A fault that fires once.
    pub fn new(kind: FaultKind) -> Fault {
        Fault {
            kind,
            api: None,
            error: None,
            times: once(),
            topic: None,
            group: None,
            transactional_id: None,
            client_id: None,
        }
    }

    setters!();
}

/// The kind and the fields that are set, such as `lose-ack topic=orders`.
impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        AnyFault::from(self.clone()).fmt(f)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InjectedFault<F = Fault> {
    pub id: u64,
    /// How many requests the fault has hit.
    pub fired: u32,
    #[serde(flatten)]
    pub fault: F,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Faults {
    pub faults: Vec<InjectedFault<AnyFault>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct WaitForFault {
    pub id: u64,
    /// `None`: as often as the fault can fire.
    pub fired: Option<u32>,
}

impl<F> From<&InjectedFault<F>> for WaitForFault {
    fn from(fault: &InjectedFault<F>) -> WaitForFault {
        WaitForFault {
            id: fault.id,
            fired: None,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClearFaults {
    /// `None`: all faults.
    pub id: Option<u64>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_misspelled_field_cannot_widen_a_fault() {
        assert!(serde_json::from_str::<Fault>(r#"{"kind": "lose-ack", "topik": "orders"}"#).is_err());
        let fault = Fault::new(FaultKind::LoseAck).topic("orders");
        assert_eq!(
            serde_json::from_str::<Fault>(r#"{"kind": "lose-ack", "topic": "orders"}"#).unwrap(),
            fault
        );
        let injected = InjectedFault { id: 1, fired: 0, fault };
        let text = serde_json::to_string(&injected)
            .unwrap()
            .replacen('{', r#"{"newer": 1,"#, 1);
        assert_eq!(serde_json::from_str::<InjectedFault>(&text).unwrap(), injected);
    }
}
