//! Why a request is not answered: the status, and a text that says what to do.

use axum::Json;
use axum::http::StatusCode;
use axum::http::header::WWW_AUTHENTICATE;
use axum::response::{IntoResponse, Response};
use klamm_kafka::Resource;
use klamm_metadata::access::Operation;
use klamm_security::Principal;
use klamm_types::ErrorCode;
use serde_json::json;

use crate::why;

const BASIC: &str = r#"Basic realm="klamm", charset="UTF-8""#;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("cross-origin requests from {0:?} are not allowed")]
    OtherSite(String),
    #[error("{0:?} is not a known name of this node. Use its IP address, or add the name to http_names")]
    OtherName(String),
    #[error("this node has not loaded the cluster's users yet")]
    UsersNotKnown,
    #[error(
        "this cluster requires authentication, so this port serves records and schemas only with http_login = true"
    )]
    NeedsLogins,
    #[error("{0} from a browser: the setting http_console is read-only")]
    ReadOnly(&'static str),
    #[error("producing over HTTP is switched off on this node; see the setting http_produce")]
    ProduceOff,
    #[error("this node does not know of any broker yet")]
    NoBroker,
    #[error("the request is longer than {bytes_max} bytes")]
    TooLarge { bytes_max: usize },
    #[error(transparent)]
    Body(#[from] klamm_body::Error),
    #[error("timed out waiting for the rest of the request")]
    Slow,
    #[error("too many requests or connections from this address")]
    TooMany,
    #[error("too many large responses are waiting to be read; try again")]
    Busy,
    #[error("internal error; see the node's log for details")]
    Failed,
    #[error("a user name and password are required")]
    NoLogin,
    #[error("the user name or password is wrong")]
    WrongLogin,
    #[error("{principal} is not authorized: this requires {operation} on {resource}; see klamm acl create")]
    NotPermitted {
        principal: Principal,
        operation: String,
        resource: String,
        code: ErrorCode,
    },
}

impl Refusal {
    pub fn not_permitted(
        principal: &Principal,
        operation: Operation,
        resource: Resource<'_>,
        code: ErrorCode,
    ) -> Refusal {
        Refusal::NotPermitted {
            principal: principal.clone(),
            operation: format!("{operation:?}").to_uppercase(),
            resource: match resource {
                Resource::Cluster => "the cluster".to_owned(),
                Resource::Topic(name) => format!("the topic {name:?}"),
                Resource::Group(name) => format!("the group {name:?}"),
                Resource::TransactionalId(name) => format!("the transactional id {name:?}"),
            },
            code,
        }
    }

    fn status(&self) -> StatusCode {
        match self {
            Refusal::OtherSite(_)
            | Refusal::OtherName(_)
            | Refusal::NeedsLogins
            | Refusal::ReadOnly(_)
            | Refusal::ProduceOff
            | Refusal::NotPermitted { .. } => StatusCode::FORBIDDEN,
            Refusal::UsersNotKnown | Refusal::NoBroker | Refusal::TooMany | Refusal::Busy => {
                StatusCode::SERVICE_UNAVAILABLE
            }
            Refusal::TooLarge { .. } => StatusCode::PAYLOAD_TOO_LARGE,
            Refusal::Body(klamm_body::Error::UnsupportedEncoding(_)) => StatusCode::UNSUPPORTED_MEDIA_TYPE,
            Refusal::Body(_) => StatusCode::BAD_REQUEST,
            Refusal::Slow => StatusCode::REQUEST_TIMEOUT,
            Refusal::Failed => StatusCode::INTERNAL_SERVER_ERROR,
            Refusal::NoLogin | Refusal::WrongLogin => StatusCode::UNAUTHORIZED,
        }
    }

    fn code(&self) -> ErrorCode {
        match self {
            Refusal::OtherSite(_)
            | Refusal::OtherName(_)
            | Refusal::ReadOnly(_)
            | Refusal::ProduceOff
            | Refusal::Body(_)
            | Refusal::TooLarge { .. } => ErrorCode::InvalidRequest,
            Refusal::UsersNotKnown | Refusal::NoBroker | Refusal::TooMany | Refusal::Busy => {
                ErrorCode::BrokerNotAvailable
            }
            Refusal::Slow => ErrorCode::RequestTimedOut,
            Refusal::Failed => ErrorCode::UnknownServerError,
            Refusal::NoLogin | Refusal::WrongLogin | Refusal::NeedsLogins => ErrorCode::SaslAuthenticationFailed,
            Refusal::NotPermitted { code, .. } => *code,
        }
    }

    pub fn answer(&self, form: Form) -> Response {
        let (status, text) = (self.status(), self.to_string());
        let response = match form {
            Form::Text => (status, format!("{text}\n")).into_response(),
            Form::Json => why::error(status, self.code(), &text),
            Form::Registry => (status, Json(json!({"error_code": status.as_u16(), "message": text}))).into_response(),
            Form::RestProxy => {
                let code = match status {
                    StatusCode::UNAUTHORIZED => 40101,
                    StatusCode::FORBIDDEN => 40301,
                    other => other.as_u16(),
                };
                (status, Json(json!({"error_code": code, "message": text}))).into_response()
            }
        };
        match status {
            StatusCode::UNAUTHORIZED => ([(WWW_AUTHENTICATE, BASIC)], response).into_response(),
            _ => response,
        }
    }
}

/// How an error is written, so that those who ask can read it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    Text,
    Json,
    /// As a schema registry does.
    Registry,
    RestProxy,
}

impl Form {
    /// For a path of the node or of the console.
    pub fn of(path: &str) -> Form {
        if path.starts_with("/why/") || path.starts_with("/api/") {
            Form::Json
        } else {
            Form::Text
        }
    }
}
