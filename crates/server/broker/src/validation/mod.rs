//! The broker's state for schema validation. `klamm-validation` judges the records.

mod schemas;
mod violations;

pub use schemas::Schemas;
pub(crate) use violations::Finding;
pub use violations::{CLIENTS_MAX, DEFINITIONS, Violations};

#[derive(Default)]
pub struct Validation {
    pub schemas: Schemas,
    pub violations: Violations,
}
