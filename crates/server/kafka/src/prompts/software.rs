//! The client libraries that this broker recognises, and the prompt that each of them takes without harm.
//!
//! `tests/clients/test_silent_host.py` tries every entry. An error that one library retries quietly can make another one
//! rebalance, so the default prompts no unknown library.

use klamm_broker::api::PromptedClients;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Software {
    Klamm,
    Librdkafka,
    FranzGo,
    Java,
    /// kafka-python or aiokafka.
    Python,
    Unknown,
}

/// What a request shows about its client. A producer without idempotence has no role, and is never prompted: a refusal
/// could reorder or lose its records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Consumer,
    IdempotentProducer,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Prompt {
    /// The response has NOT_LEADER_OR_FOLLOWER, without a leader hint.
    Refuse,
    /// The connection closes before the request is performed.
    Disconnect,
}

impl Software {
    /// Recognises the software name of an ApiVersions request.
    pub fn named(name: &str) -> Software {
        match name {
            "klamm" => Software::Klamm,
            "kgo" => Software::FranzGo,
            "apache-kafka-java" => Software::Java,
            "kafka-python" => Software::Python,
            _ if name.contains("rdkafka") || name.starts_with("confluent-kafka-") => Software::Librdkafka,
            _ => Software::Unknown,
        }
    }

    /// Recognises the default client id of the libraries that send no software name.
    pub fn with_client_id(client_id: &str) -> Software {
        if client_id.starts_with("kafka-python-") || client_id.starts_with("aiokafka-") {
            Software::Python
        } else {
            Software::Unknown
        }
    }

    pub fn prompt(self, role: Role, prompted: PromptedClients) -> Option<Prompt> {
        match (self, role) {
            _ if prompted == PromptedClients::None => None,
            // This client leaves a silent broker by itself.
            (Software::Klamm, _) => None,
            (Software::Unknown, _) => (prompted == PromptedClients::All).then_some(Prompt::Refuse),
            (_, Role::Consumer) | (Software::Librdkafka, _) => Some(Prompt::Refuse),
            // A refusal would count against its retry limit, and would stop the partition until the metadata arrive.
            (Software::FranzGo, Role::IdempotentProducer) => Some(Prompt::Disconnect),
            // New metadata would not end their requests to the silent broker.
            (Software::Java | Software::Python, Role::IdempotentProducer) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_library_gets_its_prompt() {
        let (refuse, disconnect) = (Some(Prompt::Refuse), Some(Prompt::Disconnect));
        let prompts = |software: Software, prompted| {
            [Role::Consumer, Role::IdempotentProducer].map(|role| software.prompt(role, prompted))
        };
        for (software, expected) in [
            (Software::named("librdkafka"), [refuse, refuse]),
            (Software::named("confluent-kafka-dotnet"), [refuse, refuse]),
            (Software::named("kgo"), [refuse, disconnect]),
            (Software::named("apache-kafka-java"), [refuse, None]),
            (Software::with_client_id("aiokafka-0.14.0"), [refuse, None]),
            (Software::named("klamm"), [None, None]),
        ] {
            assert_eq!(prompts(software, PromptedClients::Tested), expected, "{software:?}");
            assert_eq!(prompts(software, PromptedClients::All), expected, "{software:?}");
            assert_eq!(prompts(software, PromptedClients::None), [None; 2], "{software:?}");
        }
        let unknown = Software::with_client_id("kafkajs");
        assert_eq!(prompts(unknown, PromptedClients::Tested), [None; 2]);
        assert_eq!(prompts(unknown, PromptedClients::All), [refuse; 2]);
    }
}
