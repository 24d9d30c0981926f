//! Why a command failed, and the exit code for it. The code is derived from the error in one place, for all commands.
//!
//! A command may also choose the code itself; otherwise it depends on the client library's error.

use std::fmt;

use klamm_client::admin::AdminError;
use klamm_client::{
    AddressError, CommitError, ConnectError, ConsumeError, ErrorCode, GroupError, MetadataError, Obstacle,
    ProduceError, ProducerConfigError, PropertiesError, QueueError, RequestError, SecurityError, SendError,
};
use klamm_node::config::ConfigError;

/// The exit codes as shown in the help text; `docs/reference/commands.md` is generated from them.
pub const EXIT_CODES: &str = "\
Exit codes:
  0  success
  1  the command failed; the message says why
  2  the command line or a setting is invalid
  3  the cluster is unreachable or did not respond in time
  4  the cluster refused the request, for example because a topic does not exist
  5  a check found a problem (doctor, demo, check, verify, bench, mirror status, mirror verify)";

/// Why a command failed, with the exit code.
#[derive(Debug)]
pub struct Failure {
    pub code: u8,
    pub error: anyhow::Error,
}

impl Failure {
    pub const FAILED: u8 = 1;
    pub const USAGE: u8 = 2;
    pub const UNREACHABLE: u8 = 3;
    pub const REFUSED: u8 = 4;
    pub const CHECK: u8 = 5;

    pub fn new(code: u8, error: anyhow::Error) -> Self {
        Self { code, error }
    }

    pub fn check(text: impl Into<String>) -> Self {
        Self::new(Self::CHECK, anyhow::anyhow!(text.into()))
    }

    pub fn refused(text: impl Into<String>) -> Self {
        Self::new(Self::REFUSED, anyhow::anyhow!(text.into()))
    }

    pub fn usage(text: impl Into<String>) -> Self {
        Self::new(Self::USAGE, anyhow::anyhow!(text.into()))
    }
}

impl From<anyhow::Error> for Failure {
    fn from(error: anyhow::Error) -> Self {
        Self {
            code: classify(&error),
            error,
        }
    }
}

impl From<AdminError> for Failure {
    fn from(error: AdminError) -> Self {
        anyhow::Error::new(error).into()
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = self.error.to_string();
        for cause in self.error.chain().skip(1) {
            let (said, code) = (cause.to_string(), cause.downcast_ref::<ErrorCode>());
            text = match (text.strip_suffix('.'), code) {
                // The broker has explained the error in a sentence, which the code's own description would only repeat.
                (Some(sentence), Some(code)) => format!("{sentence} ({})", code.name()),
                (None, Some(code))
                    if said
                        .split_once(": ")
                        .is_some_and(|(_, meaning)| text.ends_with(meaning)) =>
                {
                    format!("{text} ({})", code.name())
                }
                // Some errors quote their cause as well as returning it.
                _ if text.ends_with(&format!(": {said}")) || text == said => text,
                (sentence, _) => format!("{}: {said}", sentence.unwrap_or(&text)),
            };
        }
        f.write_str(&text)
    }
}

/// The code of the outermost cause that determines one.
fn classify(error: &anyhow::Error) -> u8 {
    error.chain().find_map(of_cause).unwrap_or(Failure::FAILED)
}

fn of_cause(cause: &(dyn std::error::Error + 'static)) -> Option<u8> {
    let usage = cause.is::<ConfigError>()
        || cause.is::<ProducerConfigError>()
        || cause.is::<AddressError>()
        || cause.is::<PropertiesError>();
    let found = [
        cause.downcast_ref().map(of_admin),
        cause.downcast_ref().map(of_metadata),
        cause.downcast_ref().map(of_send),
        cause.downcast_ref().map(of_produce),
        cause.downcast_ref().map(of_consume),
        cause.downcast_ref().map(of_queue),
        cause.downcast_ref().map(of_commit),
        cause.downcast_ref().map(of_group),
        cause.downcast_ref().map(of_request),
        cause.downcast_ref().map(of_connect),
        usage.then_some(Failure::USAGE),
    ];
    found.into_iter().flatten().next()
}

fn of_code(code: ErrorCode) -> u8 {
    match code {
        // A timeout is no refusal: the outcome is unknown.
        ErrorCode::RequestTimedOut => Failure::UNREACHABLE,
        _ => Failure::REFUSED,
    }
}

fn of_connect(error: &ConnectError) -> u8 {
    error.security().map_or(Failure::UNREACHABLE, of_security)
}

fn of_security(error: &SecurityError) -> u8 {
    match error {
        SecurityError::LoginRefused { .. } | SecurityError::Mechanism { .. } => Failure::REFUSED,
        SecurityError::Tls(_) | SecurityError::Login { .. } => Failure::UNREACHABLE,
        // What stands in --command-config, or is missing there.
        _ => Failure::USAGE,
    }
}

fn of_request(error: &RequestError) -> u8 {
    match error {
        RequestError::Connect(cause) => of_connect(cause),
        RequestError::UnknownBroker { .. }
        | RequestError::NotSent { .. }
        | RequestError::Lost { .. }
        | RequestError::TimedOut { .. } => Failure::UNREACHABLE,
        RequestError::Unsupported { .. } => Failure::REFUSED,
        RequestError::Encode { .. } | RequestError::Decode { .. } => Failure::FAILED,
    }
}

fn of_metadata(error: &MetadataError) -> u8 {
    match error {
        MetadataError::NoBootstrap | MetadataError::BadBootstrap(_) => Failure::USAGE,
        MetadataError::NoBroker { .. } => error.security().map_or(Failure::UNREACHABLE, of_security),
        // The brokers answered, but the topic does not exist.
        MetadataError::UnknownTopic { .. } => Failure::REFUSED,
        MetadataError::Refused { code, .. } => of_code(*code),
        MetadataError::Closed => Failure::FAILED,
    }
}

fn of_admin(error: &AdminError) -> u8 {
    match error {
        AdminError::Request { cause, .. } => of_request(cause),
        AdminError::Metadata(cause) => of_metadata(cause),
        AdminError::Refused { code, .. } => of_code(*code),
        AdminError::Decode { .. } | AdminError::Missing { .. } => Failure::FAILED,
    }
}

fn of_send(error: &SendError) -> u8 {
    match error {
        SendError::Topic(cause) => of_metadata(cause),
        SendError::UnknownPartition { .. } => Failure::REFUSED,
        SendError::BufferFull { .. } => Failure::UNREACHABLE,
        SendError::TooLarge { .. } | SendError::Build(_) | SendError::Closed => Failure::FAILED,
    }
}

fn of_produce(error: &ProduceError) -> u8 {
    match error {
        ProduceError::Refused { code, .. } => of_code(*code),
        ProduceError::TimedOut { .. } | ProduceError::ConnectionLost | ProduceError::EarlierBatchFailed => {
            Failure::UNREACHABLE
        }
        ProduceError::Request(cause) => of_request(cause),
        ProduceError::Build(_) | ProduceError::Closed { .. } => Failure::FAILED,
    }
}

fn of_consume(error: &ConsumeError) -> u8 {
    match error {
        ConsumeError::Refused { code, .. } => of_code(*code),
        ConsumeError::OffsetOutOfRange { .. } | ConsumeError::NoCommittedOffset { .. } => Failure::REFUSED,
        ConsumeError::Group(cause) => of_group(cause),
        ConsumeError::Request { cause, .. } => of_request(cause),
        ConsumeError::Unavailable { cause, .. } => match cause {
            Obstacle::UnknownPartition => Failure::REFUSED,
            _ => Failure::UNREACHABLE,
        },
        ConsumeError::Topic(cause) => of_metadata(cause),
        ConsumeError::Truncated { .. }
        | ConsumeError::TopicReplaced { .. }
        | ConsumeError::Damaged { .. }
        | ConsumeError::NotAssigned { .. } => Failure::FAILED,
    }
}

fn of_queue(error: &QueueError) -> u8 {
    match error {
        QueueError::BadSetting { .. } => Failure::USAGE,
        QueueError::Refused { code, .. } => of_code(*code),
        QueueError::Request(cause) => of_request(cause),
        QueueError::Unavailable { .. } => Failure::UNREACHABLE,
        _ => Failure::FAILED,
    }
}

fn of_group(error: &GroupError) -> u8 {
    match error {
        GroupError::Refused { code, .. } => of_code(*code),
        GroupError::Request(cause) => of_request(cause),
        GroupError::FencedInstance { .. } | GroupError::InconsistentProtocol { .. } => Failure::REFUSED,
        GroupError::NoGroup | GroupError::BadSetting { .. } | GroupError::BadPattern { .. } => Failure::USAGE,
        GroupError::Malformed { .. } => Failure::FAILED,
    }
}

fn of_commit(error: &CommitError) -> u8 {
    match error {
        CommitError::Refused { code, .. } => of_code(*code),
        CommitError::Group(cause) => of_group(cause),
        CommitError::Unavailable { .. } => Failure::UNREACHABLE,
        CommitError::RebalanceInProgress | CommitError::NotMember | CommitError::Closed => Failure::FAILED,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use klamm_client::TopicPartition;

    use super::*;

    const WAITED: Duration = Duration::from_secs(1);

    fn unknown_topic() -> MetadataError {
        MetadataError::UnknownTopic {
            topic: "orders".to_owned(),
            waited: WAITED,
        }
    }

    fn code(error: impl std::error::Error + Send + Sync + 'static) -> u8 {
        // Commands add a context to the error.
        Failure::from(anyhow::Error::new(error).context("sending a line")).code
    }

    #[test]
    fn what_the_cluster_does_not_have_or_want_is_a_refusal() {
        let partition = TopicPartition::new("orders", 99);
        assert_eq!(code(unknown_topic()), 4);
        assert_eq!(code(SendError::Topic(unknown_topic())), 4);
        assert_eq!(code(ConsumeError::Topic(Arc::new(unknown_topic()))), 4);
        let refused = |code| AdminError::Refused {
            what: "creating".to_owned(),
            code,
            message: String::new(),
        };
        assert_eq!(code(refused(ErrorCode::TopicAlreadyExists)), 4);
        assert_eq!(code(refused(ErrorCode::RequestTimedOut)), 3);
        let unavailable = |cause| ConsumeError::Unavailable {
            partition: partition.clone(),
            waited: WAITED,
            cause,
        };
        assert_eq!(code(unavailable(Obstacle::UnknownPartition)), 4);
        assert_eq!(code(unavailable(Obstacle::NoLeader)), 3);
    }

    #[test]
    fn a_code_does_not_repeat_the_brokers_sentence() {
        let code = ErrorCode::GroupIdNotFound;
        let text = |context: &'static str| Failure::from(anyhow::Error::new(code).context(context)).to_string();
        assert_eq!(
            text("Group a is not a share group."),
            "Group a is not a share group (GROUP_ID_NOT_FOUND)"
        );
        assert_eq!(
            text("refused: the group id does not exist"),
            "refused: the group id does not exist (GROUP_ID_NOT_FOUND)"
        );
        assert_eq!(text("joining the group"), format!("joining the group: {code}"));
    }

    #[test]
    fn causes_are_joined_without_stuttering() {
        let text = |context: &'static str| Failure::from(anyhow::anyhow!("no space").context(context)).to_string();
        for context in ["The write failed.", "The write failed: no space"] {
            assert_eq!(text(context), "The write failed: no space");
        }
    }

    #[test]
    fn silence_is_no_refusal() {
        let nobody = || MetadataError::NoBroker {
            waited: WAITED,
            cause: None,
        };
        assert_eq!(code(nobody()), 3);
        assert_eq!(code(AdminError::Metadata(nobody())), 3);
        assert_eq!(code(SendError::BufferFull { waited: WAITED }), 3);
        let late = ProduceError::TimedOut {
            waited: WAITED,
            effect: klamm_client::Effect::Possible,
            last: None,
        };
        assert_eq!(code(late), 3);
    }

    #[test]
    fn wrong_words_and_everything_else() {
        assert_eq!(code(MetadataError::NoBootstrap), 2);
        assert_eq!(code(ProducerConfigError::InFlight), 2);
        assert_eq!(code(std::io::Error::other("the disk")), 1);
        assert_eq!(Failure::usage("nothing to change").code, 2);
        assert_eq!(Failure::check("a promise was broken").code, 5);
    }
}
