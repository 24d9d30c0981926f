//! The subject of a quota: a user, a client id, both, or an IP address.

use std::net::IpAddr;

use klamm_metadata_records::metadata::{ClientQuota, QuotaEntityPart};

use super::Kind;

const NAME_BYTES_MAX: usize = 1000;

/// A valid entity has at least one part, and `ip` excludes the other parts.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Entity {
    pub user: Option<Name>,
    pub client_id: Option<Name>,
    pub ip: Option<Name>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Name {
    /// Matches every name that has no quota of its own.
    Default,
    Exact(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum EntityType {
    User,
    ClientId,
    Ip,
}

/// Most of these texts are Kafka's, because scripts search for them.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidEntity {
    #[error("Invalid empty client quota entity")]
    Empty,
    #[error("Unhandled client quota entity type: {0:.100}")]
    UnknownType(String),
    #[error("Invalid client quota entity, duplicate entity entry {0}")]
    RepeatedType(&'static str),
    #[error("Empty {0} not supported")]
    EmptyName(&'static str),
    #[error("the {0} is longer than {NAME_BYTES_MAX} bytes")]
    LongName(&'static str),
    #[error("{0:.100} is not a valid IP address")]
    Address(String),
    #[error("Invalid quota entity combination, IP entity should not be combined with User or ClientId")]
    Combination,
}

impl Entity {
    pub fn from_message(parts: &[QuotaEntityPart]) -> Result<Entity, InvalidEntity> {
        let mut entity = Entity::default();
        for part in parts {
            let unknown = || InvalidEntity::UnknownType(part.entity_type.clone());
            let entity_type = EntityType::from_key(&part.entity_type).ok_or_else(unknown)?;
            let field = match entity_type {
                EntityType::User => &mut entity.user,
                EntityType::ClientId => &mut entity.client_id,
                EntityType::Ip => &mut entity.ip,
            };
            if field.replace(Name::parse(entity_type, part.name.as_deref())?).is_some() {
                return Err(InvalidEntity::RepeatedType(entity_type.key()));
            }
        }
        match parts.len() {
            0 => Err(InvalidEntity::Empty),
            2.. if entity.ip.is_some() => Err(InvalidEntity::Combination),
            _ => Ok(entity),
        }
    }

    pub fn name(&self, entity_type: EntityType) -> Option<&Name> {
        match entity_type {
            EntityType::User => self.user.as_ref(),
            EntityType::ClientId => self.client_id.as_ref(),
            EntityType::Ip => self.ip.as_ref(),
        }
    }

    pub fn parts(&self) -> impl Iterator<Item = (EntityType, &Name)> {
        EntityType::ALL
            .into_iter()
            .filter_map(|entity_type| Some((entity_type, self.name(entity_type)?)))
    }

    /// The record that sets a quota of this entity, or removes the quota if `value` is `None`.
    pub fn record(&self, kind: Kind, value: Option<f64>) -> ClientQuota {
        let parts = self.parts().map(|(entity_type, name)| QuotaEntityPart {
            entity_type: entity_type.key().to_owned(),
            name: name.exact().map(str::to_owned),
        });
        ClientQuota {
            entity: parts.collect(),
            key: kind.key().to_owned(),
            value,
        }
    }
}

impl Name {
    /// `None` stands for the default, as in Kafka's protocol.
    pub fn parse(entity_type: EntityType, name: Option<&str>) -> Result<Name, InvalidEntity> {
        match name {
            None => Ok(Name::Default),
            Some("") => Err(InvalidEntity::EmptyName(entity_type.key())),
            Some(name) if name.len() > NAME_BYTES_MAX => Err(InvalidEntity::LongName(entity_type.key())),
            Some(name) if entity_type == EntityType::Ip => name
                .parse()
                .map(Name::of_address)
                .map_err(|_| InvalidEntity::Address(name.to_owned())),
            Some(name) => Ok(Name::Exact(name.to_owned())),
        }
    }

    /// All spellings of an address have the same name.
    pub(super) fn of_address(address: IpAddr) -> Name {
        Name::Exact(address.to_canonical().to_string())
    }

    pub fn exact(&self) -> Option<&str> {
        match self {
            Name::Default => None,
            Name::Exact(name) => Some(name),
        }
    }
}

impl EntityType {
    pub const ALL: [EntityType; 3] = [EntityType::User, EntityType::ClientId, EntityType::Ip];

    /// Kafka's name for the type.
    pub fn key(self) -> &'static str {
        match self {
            EntityType::User => "user",
            EntityType::ClientId => "client-id",
            EntityType::Ip => "ip",
        }
    }

    pub fn from_key(key: &str) -> Option<EntityType> {
        EntityType::ALL.into_iter().find(|entity_type| entity_type.key() == key)
    }
}
