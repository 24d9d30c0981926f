//! Why a request was not answered as wished: a status, Kafka's name of the error, and a sentence.

use std::error::Error;

use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use klamm_client::admin::AdminError;
use klamm_client::{ConsumeError, ErrorCode, MetadataError, Obstacle, ProduceError, SendError, TransactionError};
use serde_json::json;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    pub status: StatusCode,
    pub error: &'static str,
    pub message: String,
}

impl Refusal {
    fn new(status: StatusCode, error: &'static str, message: &str) -> Refusal {
        Refusal {
            status,
            error,
            message: sentence(message),
        }
    }

    /// The request itself is wrong.
    pub fn bad(message: impl AsRef<str>) -> Refusal {
        Refusal::new(StatusCode::BAD_REQUEST, "INVALID_REQUEST", message.as_ref())
    }

    pub fn not_found(message: impl AsRef<str>) -> Refusal {
        Refusal::new(StatusCode::NOT_FOUND, "NOT_FOUND", message.as_ref())
    }

    /// It can't be done at the moment.
    pub fn conflict(error: ErrorCode, message: impl AsRef<str>) -> Refusal {
        Refusal::new(StatusCode::CONFLICT, error.name(), message.as_ref())
    }

    pub fn read_only() -> Refusal {
        let message = "This console is read-only (http_console=read-only)";
        Refusal::new(StatusCode::FORBIDDEN, "READ_ONLY", message)
    }

    pub fn busy(message: impl AsRef<str>) -> Refusal {
        Refusal::new(StatusCode::TOO_MANY_REQUESTS, "TOO_MANY_REQUESTS", message.as_ref())
    }

    pub fn too_late(message: impl AsRef<str>) -> Refusal {
        let code = ErrorCode::RequestTimedOut;
        Refusal::new(StatusCode::SERVICE_UNAVAILABLE, code.name(), message.as_ref())
    }

    /// What the cluster answered to a request for something.
    pub fn of_code(code: ErrorCode, message: impl AsRef<str>) -> Refusal {
        Refusal::new(status(code), code.name(), message.as_ref())
    }

    /// What may not be seen looks as if it did not exist.
    pub fn hidden(self) -> Refusal {
        let code = match self.error {
            "TOPIC_AUTHORIZATION_FAILED" => ErrorCode::UnknownTopicOrPartition,
            "GROUP_AUTHORIZATION_FAILED" => ErrorCode::GroupIdNotFound,
            _ => return self,
        };
        Refusal::of_code(code, code.sentence())
    }

    /// An error with its causes. `code`: the cluster's, if it answered.
    fn of(error: &(dyn Error + 'static), code: Option<ErrorCode>) -> Refusal {
        let message = klamm_types::chain(error);
        match code {
            Some(code) => Refusal::of_code(code, message),
            None => Refusal::new(StatusCode::SERVICE_UNAVAILABLE, "NO_BROKER", &message),
        }
    }
}

/// For `map_err`: names the operation that an ACL must allow, if the cluster did not permit it.
pub fn needs<E: Into<Refusal>>(operation: &'static str) -> impl FnOnce(E) -> Refusal {
    move |error| {
        let refusal = error.into();
        if refusal.error.ends_with("AUTHORIZATION_FAILED") {
            Refusal {
                message: format!("{} This requires the {operation} permission.", refusal.message),
                ..refusal
            }
        } else {
            refusal
        }
    }
}

/// With a capital letter and a full stop.
fn sentence(text: &str) -> String {
    let text = text.trim();
    let mut characters = text.chars();
    let first = characters.next().map(|first| first.to_uppercase().to_string());
    let end = if text.ends_with(['.', '!', '?']) { "" } else { "." };
    format!("{}{}{end}", first.unwrap_or_default(), characters.as_str())
}

fn status(code: ErrorCode) -> StatusCode {
    use ErrorCode::*;
    match code {
        TopicAuthorizationFailed
        | GroupAuthorizationFailed
        | ClusterAuthorizationFailed
        | TransactionalIdAuthorizationFailed
        | DelegationTokenAuthorizationFailed => StatusCode::FORBIDDEN,
        UnknownTopicId | UnknownTopicOrPartition | GroupIdNotFound | ResourceNotFound | TransactionalIdNotFound => {
            StatusCode::NOT_FOUND
        }
        TopicAlreadyExists
        | NonEmptyGroup
        | UnknownMemberId
        | GroupSubscribedToTopic
        | DuplicateResource
        | ConcurrentTransactions
        | SecurityDisabled
        | ReassignmentInProgress => StatusCode::CONFLICT,
        UnsupportedVersion => StatusCode::NOT_IMPLEMENTED,
        UnknownServerError => StatusCode::INTERNAL_SERVER_ERROR,
        code if code.is_retriable() => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::BAD_REQUEST,
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let body = json!({"error": self.error, "message": self.message});
        (self.status, Json(body)).into_response()
    }
}

impl From<AdminError> for Refusal {
    fn from(error: AdminError) -> Refusal {
        match &error {
            AdminError::Refused { what, code, message } => Refusal::of_code(*code, format!("{what}: {message}")),
            _ => Refusal::of(&error, None),
        }
    }
}

impl From<MetadataError> for Refusal {
    fn from(error: MetadataError) -> Refusal {
        let code = match &error {
            MetadataError::Refused { code, .. } => Some(*code),
            MetadataError::UnknownTopic { .. } => Some(ErrorCode::UnknownTopicOrPartition),
            _ => None,
        };
        Refusal::of(&error, code)
    }
}

impl From<ConsumeError> for Refusal {
    fn from(error: ConsumeError) -> Refusal {
        let code = match &error {
            ConsumeError::Refused { code, .. } => Some(*code),
            ConsumeError::Unavailable { cause, .. } => match cause {
                Obstacle::Refused(code) => Some(*code),
                Obstacle::NoLeader => Some(ErrorCode::LeaderNotAvailable),
                Obstacle::UnknownPartition => Some(ErrorCode::UnknownTopicOrPartition),
                Obstacle::Request(_) | Obstacle::NoWholeBatch => None,
            },
            ConsumeError::OffsetOutOfRange { .. } => Some(ErrorCode::OffsetOutOfRange),
            ConsumeError::Damaged { .. } => Some(ErrorCode::CorruptMessage),
            _ => None,
        };
        Refusal::of(&error, code)
    }
}

impl From<SendError> for Refusal {
    fn from(error: SendError) -> Refusal {
        match error {
            SendError::Topic(cause) => cause.into(),
            SendError::UnknownPartition { .. } => Refusal::of(&error, Some(ErrorCode::UnknownTopicOrPartition)),
            SendError::TooLarge { .. } => Refusal::of(&error, Some(ErrorCode::MessageTooLarge)),
            SendError::Build(_) => Refusal::of(&error, Some(ErrorCode::InvalidRecord)),
            _ => Refusal::of(&error, None),
        }
    }
}

impl From<ProduceError> for Refusal {
    fn from(error: ProduceError) -> Refusal {
        let code = match &error {
            ProduceError::Refused { code, .. } => Some(*code),
            ProduceError::Build(_) => Some(ErrorCode::InvalidRecord),
            _ => None,
        };
        Refusal::of(&error, code)
    }
}

impl From<TransactionError> for Refusal {
    fn from(error: TransactionError) -> Refusal {
        let code = match &error {
            TransactionError::Refused { code, .. } => Some(*code),
            _ => None,
        };
        Refusal::of(&error, code)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_have_a_status_a_name_and_a_sentence() {
        let refused = |code| AdminError::Refused {
            what: "deleting topic orders".to_owned(),
            code,
            message: code.sentence().to_owned(),
        };
        let cases = [
            (ErrorCode::TopicAuthorizationFailed, 403),
            (ErrorCode::UnknownTopicOrPartition, 404),
            (ErrorCode::NonEmptyGroup, 409),
            (ErrorCode::InvalidConfig, 400),
            (ErrorCode::CoordinatorNotAvailable, 503),
        ];
        for (code, status) in cases {
            let refusal = Refusal::from(refused(code));
            assert_eq!((refusal.status.as_u16(), refusal.error), (status, code.name()));
            assert_eq!(refusal.message, format!("Deleting topic orders: {}.", code.sentence()));
        }
        let refusal = needs("Delete")(refused(ErrorCode::TopicAuthorizationFailed));
        assert!(
            refusal.message.ends_with(". This requires the Delete permission."),
            "{}",
            refusal.message
        );
        let other = needs("Delete")(refused(ErrorCode::InvalidConfig));
        assert!(!other.message.contains("permission"));
        let hidden = Refusal::from(refused(ErrorCode::TopicAuthorizationFailed)).hidden();
        assert_eq!(
            (hidden.status.as_u16(), hidden.error),
            (404, "UNKNOWN_TOPIC_OR_PARTITION")
        );
        let silent = Refusal::from(MetadataError::NoBroker {
            waited: std::time::Duration::from_secs(1),
            cause: None,
        });
        assert_eq!(silent.status.as_u16(), 503);
        assert_eq!(silent.message, "No broker answered within 1s.");
    }
}
