//! The client libraries that this broker recognises, and the prompt that each of them takes without harm.
//!
//! A library may retry an error quietly in one version, and stall or rebalance in another. So the default prompts only
//! a range of versions, and `tests/clients/test_silent_host.py` tries an old and a new release of each range.

use std::ops::Range;

use klamm_broker::api::PromptedClients;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Software {
    library: Library,
    version: Option<Version>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Library {
    Klamm,
    Librdkafka,
    FranzGo,
    Java,
    KafkaPython,
    Aiokafka,
    Unknown,
}

/// A major and a minor version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Version(u16, u16);

/// Before this version, a prompted kafka-python may ask the silent broker for metadata, and fetch nothing for 305 s.
const KAFKA_PYTHON_MIN: Version = Version(3, 0);
/// From this version on, librdkafka destroys its handle of a broker that the metadata no longer list.
const LIBRDKAFKA_DROPS_FROM: Version = Version(2, 10);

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
    /// Recognises the software name and version of an ApiVersions request.
    pub fn named(name: &str, version: &str) -> Software {
        let library = match name {
            "klamm" => Library::Klamm,
            "kgo" => Library::FranzGo,
            "apache-kafka-java" => Library::Java,
            "kafka-python" => Library::KafkaPython,
            _ if name.contains("rdkafka") || name.starts_with("confluent-kafka-") => Library::Librdkafka,
            _ => Library::Unknown,
        };
        // A binding may put its own version before librdkafka's.
        let version = Version::parse(version.rsplit_once("rdkafka-").map_or(version, |(_, inner)| inner));
        Software { library, version }
    }

    /// Recognises the default client id of the libraries that send no software name.
    pub fn with_client_id(client_id: &str) -> Software {
        let (library, version) = match client_id.strip_prefix("aiokafka-") {
            Some(rest) => (Library::Aiokafka, Version::parse(rest)),
            // kafka-python 3 sends its name, so this client is older, whatever number its application has put here.
            None if client_id.starts_with("kafka-python-") => (Library::KafkaPython, None),
            None => (Library::Unknown, None),
        };
        Software { library, version }
    }

    pub fn is_klamm(self) -> bool {
        self.library == Library::Klamm
    }

    pub fn drops_unlisted_brokers(self) -> bool {
        self.library == Library::Librdkafka && self.is_tested() && self.version >= Some(LIBRDKAFKA_DROPS_FROM)
    }

    pub fn prompt(self, role: Role, prompted: PromptedClients) -> Option<Prompt> {
        let is_selected = match prompted {
            PromptedClients::None => false,
            PromptedClients::Tested => self.is_tested(),
            PromptedClients::All => !self.is_harmed(),
        };
        self.library.prompt(role).filter(|_| is_selected)
    }

    fn is_tested(self) -> bool {
        let known = self.library.tested_versions().zip(self.version);
        known.is_some_and(|(tested, version)| tested.contains(&version))
    }

    fn is_harmed(self) -> bool {
        self.library == Library::KafkaPython && self.version.is_none_or(|version| version < KAFKA_PYTHON_MIN)
    }
}

impl Library {
    /// Each range begins with the oldest tested release, and ends before the first untested major version.
    fn tested_versions(self) -> Option<Range<Version>> {
        match self {
            Library::Librdkafka => Some(Version(2, 0)..Version(3, 0)),
            // Older releases send their name only on their first connection to a broker.
            Library::FranzGo => Some(Version(1, 21)..Version(2, 0)),
            Library::Java => Some(Version(2, 8)..Version(5, 0)),
            Library::KafkaPython => Some(KAFKA_PYTHON_MIN..Version(4, 0)),
            Library::Aiokafka => Some(Version(0, 12)..Version(1, 0)),
            Library::Klamm | Library::Unknown => None,
        }
    }

    fn prompt(self, role: Role) -> Option<Prompt> {
        match (self, role) {
            // This client leaves a silent broker by itself.
            (Library::Klamm, _) => None,
            (_, Role::Consumer) | (Library::Librdkafka | Library::Unknown, _) => Some(Prompt::Refuse),
            // A refusal would count against its retry limit, and would stop the partition until the metadata arrive.
            (Library::FranzGo, Role::IdempotentProducer) => Some(Prompt::Disconnect),
            // New metadata would not end their requests to the silent broker.
            (Library::Java | Library::KafkaPython | Library::Aiokafka, Role::IdempotentProducer) => None,
        }
    }
}

impl Version {
    fn parse(text: &str) -> Option<Version> {
        let mut numbers = text.strip_prefix('v').unwrap_or(text).split('.');
        Some(Version(numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The prompts of a consumer and of an idempotent producer.
    type Prompts = [Option<Prompt>; 2];

    const NEITHER: Prompts = [None, None];
    const CONSUMER: Prompts = [Some(Prompt::Refuse), None];
    const BOTH: Prompts = [Some(Prompt::Refuse); 2];
    const FRANZ_GO: Prompts = [Some(Prompt::Refuse), Some(Prompt::Disconnect)];

    /// The prompts with the settings `none`, `tested` and `all`.
    fn prompts(software: Software) -> [Prompts; 3] {
        [PromptedClients::None, PromptedClients::Tested, PromptedClients::All]
            .map(|prompted| [Role::Consumer, Role::IdempotentProducer].map(|role| software.prompt(role, prompted)))
    }

    #[test]
    fn each_version_gets_its_prompt() {
        for (name, version, tested, all) in [
            ("librdkafka", "2.0.2", BOTH, BOTH),
            ("librdkafka", "1.9.2", NEITHER, BOTH),
            ("confluent-kafka-python", "2.16.1-rdkafka-2.16.1", BOTH, BOTH),
            ("confluent-kafka-javascript", "1.0.0-librdkafka-2.6.1", BOTH, BOTH),
            ("node-rdkafka", "2.10.0-librdkafka-1.5.2", NEITHER, BOTH),
            ("kgo", "v1.22.3", FRANZ_GO, FRANZ_GO),
            ("kgo", "v1.9.0", NEITHER, FRANZ_GO),
            ("kgo", "unknown", NEITHER, FRANZ_GO),
            ("apache-kafka-java", "2.7.2", NEITHER, CONSUMER),
            ("apache-kafka-java", "2.8.2", CONSUMER, CONSUMER),
            ("apache-kafka-java", "5.0.0", NEITHER, CONSUMER),
            ("apache-kafka-java", "4.99999999999", NEITHER, CONSUMER),
            ("kafka-python", "2.3.3", NEITHER, NEITHER),
            ("kafka-python", "", NEITHER, NEITHER),
            ("kafka-python", "3.0.12", CONSUMER, CONSUMER),
            ("sarama", "2.8.0", NEITHER, BOTH),
            ("klamm", "0.1.4", NEITHER, NEITHER),
        ] {
            let software = Software::named(name, version);
            assert_eq!(prompts(software), [NEITHER, tested, all], "{name} {version}");
        }
    }

    #[test]
    fn only_the_default_client_id_of_aiokafka_shows_a_tested_version() {
        for (client_id, tested, all) in [
            ("aiokafka-0.14.0", CONSUMER, CONSUMER),
            ("aiokafka-0.7.2", NEITHER, CONSUMER),
            ("aiokafka-billing", NEITHER, CONSUMER),
            ("kafka-python-2.0.2", NEITHER, NEITHER),
            ("kafka-python-3.11", NEITHER, NEITHER),
            ("kafkajs", NEITHER, BOTH),
            ("", NEITHER, BOTH),
        ] {
            let software = Software::with_client_id(client_id);
            assert_eq!(prompts(software), [NEITHER, tested, all], "{client_id}");
        }
    }
}
