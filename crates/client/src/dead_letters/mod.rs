//! Records that could not be processed: dead letters, and a consumer that retries before it writes one.

mod consumer;
mod core;
mod error;
mod headers;
mod replays;
mod retry;
mod work;

pub use self::consumer::RetryingConsumer;
pub use self::error::{ProcessError, RetrySetupError};
pub use self::headers::{DeadLetter, DeadLetterKind};
pub use self::replays::Replays;
pub use self::retry::{Failure, RetryConfig};
