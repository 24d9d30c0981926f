//! Why the registry refused something. The codes are those of Confluent's registry, by which clients tell the cases apart.
//! Clients also match the messages of common errors, so those keep its wording and punctuation.

/// Why a request to the registry failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RegistryError {
    #[error("{reason}")]
    BadRequest { reason: String },
    #[error("not authorized to {what}")]
    Forbidden { what: String },
    #[error("Subject '{subject}' not found.")]
    SubjectNotFound { subject: String },
    #[error("Version {version} not found.")]
    VersionNotFound { version: i32 },
    #[error("Schema not found")]
    SchemaNotFound,
    #[error("Schema {id} not found")]
    IdNotFound { id: String },
    #[error("Subject '{subject}' was soft deleted.Set permanent=true to delete permanently")]
    SubjectDeleted { subject: String },
    #[error("Subject '{subject}' was not deleted first before being permanently deleted")]
    SubjectNotDeleted { subject: String },
    #[error("Subject '{subject}' Version {version} was soft deleted.Set permanent=true to delete permanently")]
    VersionDeleted { subject: String, version: i32 },
    #[error("Subject '{subject}' Version {version} was not deleted first before being permanently deleted")]
    VersionNotDeleted { subject: String, version: i32 },
    #[error("Subject '{subject}' does not have subject-level compatibility configured")]
    NoSettings { subject: String },
    #[error("Subject '{subject}' does not have subject-level mode configured")]
    NoMode { subject: String },
    #[error("Schema being registered is incompatible with an earlier schema for subject \"{subject}\", details: {}", .reasons.join(" "))]
    Incompatible { subject: String, reasons: Vec<String> },
    #[error("Invalid schema: {reason}")]
    InvalidSchema { reason: String },
    #[error(
        "The specified version '{text}' is not a valid version id. Allowed values are between [1, 2^31-1] and the string \"latest\""
    )]
    InvalidVersion { text: String },
    #[error(
        "Invalid compatibility level. Valid values are none, backward, forward, full, backward_transitive, forward_transitive, and full_transitive"
    )]
    InvalidLevel,
    #[error("Invalid mode. Valid values are READWRITE, READONLY, READONLY_OVERRIDE and IMPORT")]
    InvalidMode,
    #[error("{reason}")]
    NotPermitted { reason: String },
    #[error("One or more references exist to the schema: {by} refers to version {version} of the subject '{subject}'")]
    Referenced { subject: String, version: i32, by: String },
    #[error("the name '{subject}' can't be used for a subject")]
    InvalidSubject { subject: String },
    #[error("the schema is too large for a record of the topic _schemas")]
    TooLarge,
    #[error("the context '{context}' still has subjects")]
    ContextNotEmpty { context: String },
    /// The topic with the schemas can't be read or written now. A retry is sensible.
    #[error("the schemas can't be read or written now: {reason}")]
    Unavailable { reason: String },
    /// Somebody has to change something in the cluster.
    #[error("the topic _schemas can't be used: {reason}")]
    Unusable { reason: String },
}

impl RegistryError {
    /// Confluent's code.
    pub fn code(&self) -> u32 {
        match self {
            RegistryError::BadRequest { .. } => 400,
            RegistryError::Forbidden { .. } => 40301,
            RegistryError::SubjectNotFound { .. } => 40401,
            RegistryError::VersionNotFound { .. } => 40402,
            RegistryError::SchemaNotFound | RegistryError::IdNotFound { .. } => 40403,
            RegistryError::SubjectDeleted { .. } => 40404,
            RegistryError::SubjectNotDeleted { .. } => 40405,
            RegistryError::VersionDeleted { .. } => 40406,
            RegistryError::VersionNotDeleted { .. } => 40407,
            RegistryError::NoSettings { .. } => 40408,
            RegistryError::NoMode { .. } => 40409,
            // Registries since 8.0 answer 40901, which older clients don't know.
            RegistryError::Incompatible { .. } => 409,
            RegistryError::InvalidSchema { .. } => 42201,
            RegistryError::InvalidVersion { .. } => 42202,
            RegistryError::InvalidLevel => 42203,
            RegistryError::InvalidMode => 42204,
            RegistryError::NotPermitted { .. } => 42205,
            RegistryError::Referenced { .. } => 42206,
            RegistryError::InvalidSubject { .. } => 42208,
            RegistryError::TooLarge => 42209,
            RegistryError::ContextNotEmpty { .. } => 42211,
            RegistryError::Unusable { .. } => 50001,
            // Clients repeat requests that were answered with this status.
            RegistryError::Unavailable { .. } => 503,
        }
    }

    /// The HTTP status: the first three digits of the code.
    pub fn status(&self) -> u16 {
        let code = self.code();
        let status = if code > 999 { code / 100 } else { code };
        u16::try_from(status).unwrap_or(500)
    }

    /// Whether the same request may succeed later.
    pub fn is_retriable(&self) -> bool {
        matches!(self, RegistryError::Unavailable { .. })
    }
}
