//! Compatibility levels: which older versions a new schema is compared with, and in which direction.

use klamm_serdes::{CompatibilityPolicy, Schema};

/// Kafka's names: BACKWARD means that the new schema reads old data, FORWARD that old schemas read new data. The transitive
/// ones compare with all versions, not only with the newest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Level {
    None,
    #[default]
    Backward,
    BackwardTransitive,
    Forward,
    ForwardTransitive,
    Full,
    FullTransitive,
}

const NAMES: [(&str, Level); 7] = [
    ("NONE", Level::None),
    ("BACKWARD", Level::Backward),
    ("BACKWARD_TRANSITIVE", Level::BackwardTransitive),
    ("FORWARD", Level::Forward),
    ("FORWARD_TRANSITIVE", Level::ForwardTransitive),
    ("FULL", Level::Full),
    ("FULL_TRANSITIVE", Level::FullTransitive),
];

impl Level {
    /// Capital letters don't matter.
    pub fn from_name(name: &str) -> Option<Level> {
        let known = NAMES.iter().find(|(known, _)| known.eq_ignore_ascii_case(name));
        known.map(|(_, level)| *level)
    }

    pub fn name(self) -> &'static str {
        let known = NAMES.iter().find(|(_, level)| *level == self);
        known.map_or("", |(name, _)| name)
    }

    fn is_transitive(self) -> bool {
        matches!(
            self,
            Level::BackwardTransitive | Level::ForwardTransitive | Level::FullTransitive
        )
    }

    fn reads_old_data(self) -> bool {
        !matches!(self, Level::None | Level::Forward | Level::ForwardTransitive)
    }

    fn old_schemas_read(self) -> bool {
        !matches!(self, Level::None | Level::Backward | Level::BackwardTransitive)
    }

    /// How many of the newest versions a schema is compared with.
    pub fn compared(self) -> usize {
        match self {
            Level::None => 0,
            _ if self.is_transitive() => usize::MAX,
            _ => 1,
        }
    }

    /// Why the schema is not compatible with an older version, a sentence for each reason.
    pub fn incompatibilities(
        self,
        schema: &Schema,
        number: i32,
        older: &Schema,
        policy: CompatibilityPolicy,
    ) -> Vec<String> {
        let mut reasons = Vec::new();
        if self.reads_old_data() {
            let found = schema.incompatibilities_with(older, policy).into_iter();
            reasons.extend(found.map(|reason| format!("The new schema can't read data of version {number}: {reason}")));
        }
        if self.old_schemas_read() {
            let found = older.incompatibilities_with(schema, policy).into_iter();
            reasons.extend(found.map(|reason| format!("Version {number} can't read data of the new schema: {reason}")));
        }
        reasons
    }
}

/// The policy that a value of `compatibilityPolicy` names, in any case.
pub fn policy(value: &serde_json::Value) -> Option<CompatibilityPolicy> {
    match value.as_str()?.to_ascii_uppercase().as_str() {
        "STRICT" => Some(CompatibilityPolicy::Strict),
        "LENIENT" => Some(CompatibilityPolicy::Lenient),
        _ => None,
    }
}
