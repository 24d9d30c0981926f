//! The parts of a source cluster that a mirror does not copy, for the dry run and the status.

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Omission {
    pub kind: Kind,
    pub name: String,
    pub reason: String,
}

/// The most important kinds come first, because long lists are truncated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Cluster,
    Topic,
    Records,
    Group,
    Password,
    Acl,
    Setting,
}

impl Kind {
    pub fn omit(self, name: impl Into<String>, reason: impl Into<String>) -> Omission {
        Omission {
            kind: self,
            name: name.into(),
            reason: reason.into(),
        }
    }

    pub fn as_str(self) -> &'static str {
        match self {
            Kind::Cluster => "cluster",
            Kind::Topic => "topic",
            Kind::Records => "records",
            Kind::Group => "group",
            Kind::Password => "password",
            Kind::Acl => "acl",
            Kind::Setting => "setting",
        }
    }
}
