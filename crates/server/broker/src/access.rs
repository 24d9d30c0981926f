//! The authorization settings that all front ends of a node share. The ACLs themselves are in the metadata.

use klamm_security::Principal;

/// Who may do what.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccessSettings {
    pub mode: AccessMode,
    /// Who may do everything, whatever the ACLs say.
    pub super_users: Vec<Principal>,
    /// Whether a resource without any ACL is open to everyone.
    pub everyone_if_no_rule: bool,
}

/// Whether ACLs are enforced.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AccessMode {
    /// Everybody may do everything, and there are no rules.
    #[default]
    Off,
    /// Everybody may do everything; what the rules would refuse is logged and counted.
    Report,
    On,
}
