//! Client quotas as the image holds them, and the rules that choose a client's quota. Brokers enforce the quotas.

mod entity;

use std::collections::BTreeMap;
use std::net::IpAddr;

use klamm_metadata_records::metadata::ClientQuota;

pub use entity::{Entity, EntityType, InvalidEntity, Name};

/// The maximum number of entities with quotas, in the cluster and in one request.
pub const ENTITIES_MAX: usize = 10_000;

/// The resource that a quota limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    ProducerByteRate,
    ConsumerByteRate,
    RequestPercentage,
    ControllerMutationRate,
    ConnectionCreationRate,
}

impl Kind {
    pub const ALL: [Kind; 5] = [
        Kind::ProducerByteRate,
        Kind::ConsumerByteRate,
        Kind::RequestPercentage,
        Kind::ControllerMutationRate,
        Kind::ConnectionCreationRate,
    ];

    /// Kafka's name for the quota.
    pub fn key(self) -> &'static str {
        match self {
            Kind::ProducerByteRate => "producer_byte_rate",
            Kind::ConsumerByteRate => "consumer_byte_rate",
            Kind::RequestPercentage => "request_percentage",
            Kind::ControllerMutationRate => "controller_mutation_rate",
            Kind::ConnectionCreationRate => "connection_creation_rate",
        }
    }

    pub fn from_key(key: &str) -> Option<Kind> {
        Kind::ALL.into_iter().find(|kind| kind.key() == key)
    }
}

/// The quotas of one entity. All values are positive and finite.
pub type Values = BTreeMap<Kind, f64>;

/// The quotas of all entities.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Quotas {
    entities: BTreeMap<Entity, Values>,
}

/// The quota that applies to a client.
#[derive(Clone, Debug, PartialEq)]
pub struct Applied {
    pub value: f64,
    /// The clients that share the quota: the matching entity, with the client's own names in place of defaults.
    pub shared_by: Entity,
}

impl Quotas {
    pub fn entities(&self) -> &BTreeMap<Entity, Values> {
        &self.entities
    }

    /// The value that is set for exactly this entity.
    pub fn get(&self, entity: &Entity, kind: Kind) -> Option<f64> {
        self.entities.get(entity)?.get(&kind).copied()
    }

    /// Searches Kafka's eight levels. The user takes precedence over the client id, and a name over the default.
    pub fn of_client(&self, user: &str, client_id: &str, kind: Kind) -> Option<Applied> {
        let exact = |name: &str| Some(Name::Exact(name.to_owned()));
        let mut entity = Entity::default();
        for user_level in [exact(user), Some(Name::Default), None] {
            entity.user = user_level;
            for client_level in [exact(client_id), Some(Name::Default), None] {
                entity.client_id = client_level;
                if let Some(value) = self.get(&entity, kind) {
                    let shared_by = Entity {
                        user: entity.user.and(exact(user)),
                        client_id: entity.client_id.and(exact(client_id)),
                        ip: None,
                    };
                    return Some(Applied { value, shared_by });
                }
            }
        }
        None
    }

    /// The connection quota of an address, or else the default for all addresses.
    pub fn of_address(&self, address: IpAddr) -> Option<Applied> {
        let entity = |name| Entity {
            ip: Some(name),
            ..Entity::default()
        };
        let get = |entity: &Entity| self.get(entity, Kind::ConnectionCreationRate);
        let shared_by = entity(Name::of_address(address));
        let value = get(&shared_by).or_else(|| get(&entity(Name::Default)))?;
        Some(Applied { value, shared_by })
    }

    /// Returns `None` if the record is malformed.
    pub(crate) fn apply(&mut self, record: &ClientQuota) -> Option<()> {
        let entity = Entity::from_message(&record.entity).ok()?;
        let kind = Kind::from_key(&record.key)?;
        let mut values = self.entities.remove(&entity).unwrap_or_default();
        match record.value {
            Some(value) if value > 0.0 && value.is_finite() => values.insert(kind, value),
            Some(_) => return None,
            None => values.remove(&kind),
        };
        if !values.is_empty() {
            self.entities.insert(entity, values);
        }
        Some(())
    }

    pub(crate) fn to_records(&self) -> impl Iterator<Item = ClientQuota> {
        let entities = self.entities.iter();
        entities.flat_map(|(entity, values)| values.iter().map(|(&kind, &value)| entity.record(kind, Some(value))))
    }
}
