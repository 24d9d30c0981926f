//! Parsed schemas: brings the schemas that one refers to, and remembers the result for registered ones.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use klamm_serdes::{SCHEMA_BYTES_MAX, Schema, SchemaType};
use klamm_validation::Contract;
use parking_lot::{Mutex, MutexGuard};

use super::{Found, State};
use crate::content::{Content, Guid, Reference};
use crate::error::RegistryError;
use crate::subject;

/// How much text the remembered schemas may have. Parsed, they take several times as much.
const TEXT_BYTES_MAX: usize = 8 << 20;
/// The estimated memory of the remembered contracts.
const CONTRACT_BYTES_MAX: usize = 64 << 20;
/// How many schemas one may refer to, theirs included.
const REFERENCES_MAX: usize = 1000;
/// How long a chain of references may be.
const DEPTH_MAX: usize = 50;

/// A pure function with a memory.
#[derive(Default)]
pub struct Schemas {
    remembered: Mutex<Remembered>,
}

/// The same text can refer to other schemas in another context.
type Key = (String, SchemaType, Guid);

#[derive(Default)]
struct Remembered {
    schemas: HashMap<Key, Schema>,
    text_bytes: usize,
    /// Outlives `schemas`, so that searching a large subject does not parse all its versions again.
    hashes: HashMap<Key, u64>,
    contracts: HashMap<Key, Arc<Contract>>,
    contract_bytes: usize,
    /// What [`State::replaced`] was.
    replaced: u64,
}

impl Schemas {
    /// The schema of a registered version.
    pub fn of(&self, state: &State, found: &Found) -> Result<Schema, RegistryError> {
        if let Some(schema) = self.remembered(state, found) {
            return Ok(schema);
        }
        let (schema, collected) = parse_and_collect(state, &found.subject, &found.version.content)?;
        let mut remembered = self.remembered.lock();
        if remembered.replaced == state.replaced {
            remembered.add(key(found), &schema, collected.text_bytes);
        }
        Ok(schema)
    }

    /// The [`Schema::equivalence_hash`] of a registered version, or `None` if the version can't be parsed.
    pub fn hash(&self, state: &State, found: &Found) -> Option<u64> {
        let key = key(found);
        if let Some(hash) = self.cache(state).hashes.get(&key) {
            return Some(*hash);
        }
        let hash = self.of(state, found).ok()?.equivalence_hash();
        self.cache(state).hashes.insert(key, hash);
        Some(hash)
    }

    /// The schema of a registered version, if it is cached.
    pub fn remembered(&self, state: &State, found: &Found) -> Option<Schema> {
        self.cache(state).schemas.get(&key(found)).cloned()
    }

    /// The contract of a registered version. The thread needs [`klamm_validation::STACK_BYTES`].
    pub fn contract(&self, state: &State, found: &Found) -> Result<Arc<Contract>, RegistryError> {
        if let Some(contract) = self.remembered_contract(state, found) {
            return Ok(contract);
        }
        let (schema, mut collected) = parse_and_collect(state, &found.subject, &found.version.content)?;
        // A contract does not enforce a reference whose name it gets twice.
        let repeats = collected
            .ambiguous_names
            .into_iter()
            .map(|name| klamm_serdes::Reference {
                name,
                text: "{}".to_owned(),
            });
        collected.references.extend(repeats);
        let contract = Arc::new(Contract::new(schema, &collected.references));
        // Data threads take this lock, so the evicted contracts are dropped after it.
        let _evicted = self.cache(state).add_contract(key(found), &contract);
        Ok(contract)
    }

    pub fn remembered_contract(&self, state: &State, found: &Found) -> Option<Arc<Contract>> {
        self.cache(state).contracts.get(&key(found)).cloned()
    }

    fn cache(&self, state: &State) -> MutexGuard<'_, Remembered> {
        let mut remembered = self.remembered.lock();
        if remembered.replaced != state.replaced {
            *remembered = Remembered {
                replaced: state.replaced,
                ..Remembered::default()
            };
        }
        remembered
    }
}

impl Remembered {
    /// Returns the arbitrary contracts that made room.
    fn add_contract(&mut self, key: Key, contract: &Arc<Contract>) -> Vec<(Key, Arc<Contract>)> {
        self.contract_bytes += contract.size();
        let evicted = Vec::from_iter(self.contracts.extract_if(|other_key, other| {
            let evicts = self.contract_bytes > CONTRACT_BYTES_MAX || *other_key == key;
            self.contract_bytes -= if evicts { other.size() } else { 0 };
            evicts
        }));
        self.contracts.insert(key, Arc::clone(contract));
        evicted
    }

    fn add(&mut self, key: Key, schema: &Schema, text_bytes: usize) {
        if self.text_bytes + text_bytes > TEXT_BYTES_MAX {
            self.schemas.clear();
            self.text_bytes = 0;
        }
        if self.schemas.insert(key, schema.clone()).is_none() {
            self.text_bytes += text_bytes;
        }
    }
}

fn key(found: &Found) -> Key {
    let context = subject::split(&found.subject).0;
    (
        context.to_owned(),
        found.version.content.schema_type,
        found.version.guid,
    )
}

/// Reads a schema that is, or may be, registered under this subject.
pub fn parse(state: &State, subject: &str, content: &Content) -> Result<Schema, RegistryError> {
    parse_and_collect(state, subject, content).map(|(schema, _)| schema)
}

/// How much referenced text [`parse`] reads for this schema, whether or not it succeeds.
pub fn referenced_bytes(state: &State, subject: &str, content: &Content) -> usize {
    let mut collected = ResolvedReferences::default();
    let _ = collected.add(state, subject, &content.references, 0);
    collected.text_bytes
}

/// Also returns the references and the length of all text: each parsed schema has its own copy of them.
fn parse_and_collect(
    state: &State,
    subject: &str,
    content: &Content,
) -> Result<(Schema, ResolvedReferences), RegistryError> {
    let mut collected = ResolvedReferences {
        text_bytes: content.schema.len(),
        ..ResolvedReferences::default()
    };
    collected.add(state, subject, &content.references, 0)?;
    let parsed = Schema::parse_stored(content.schema_type, &content.schema, &collected.references);
    let schema = parsed.map_err(|error| RegistryError::InvalidSchema {
        reason: error.to_string(),
    })?;
    Ok((schema, collected))
}

/// The schemas that one refers to, each after those that it refers to itself.
#[derive(Default)]
struct ResolvedReferences {
    /// The id of the first schema with each name. As in Confluent's registry, a later one with that name is skipped.
    names: HashMap<String, Option<u32>>,
    ambiguous_names: BTreeSet<String>,
    text_bytes: usize,
    references: Vec<klamm_serdes::Reference>,
}

impl ResolvedReferences {
    fn add(
        &mut self,
        state: &State,
        subject: &str,
        references: &[Reference],
        depth: usize,
    ) -> Result<(), RegistryError> {
        let invalid = |reason| Err(RegistryError::InvalidSchema { reason });
        for reference in references {
            let target = subject::beside(subject, &reference.subject);
            let found = state.version(&target, reference.version);
            let id = found.as_ref().map(|found| found.version.id);
            if let Some(&first) = self.names.get(&reference.name) {
                self.ambiguous_names
                    .extend((first != id).then(|| reference.name.clone()));
                continue;
            }
            self.names.insert(reference.name.clone(), id);
            if self.names.len() > REFERENCES_MAX || depth > DEPTH_MAX {
                return invalid(format!(
                    "it refers to more than {REFERENCES_MAX} other schemas, or in a chain of more than {DEPTH_MAX}"
                ));
            }
            let Some(found) = found else {
                return invalid(format!(
                    "the reference {:?} is to version {} of the subject {target:?}, which does not exist",
                    reference.name, reference.version
                ));
            };
            let content = &found.version.content;
            self.text_bytes += content.schema.len();
            if self.text_bytes > SCHEMA_BYTES_MAX {
                return invalid(format!(
                    "the reference {:?} takes the schema over the limit of {} MiB",
                    reference.name,
                    SCHEMA_BYTES_MAX >> 20
                ));
            }
            self.add(state, &found.subject, &content.references, depth + 1)?;
            self.references.push(klamm_serdes::Reference {
                name: reference.name.clone(),
                text: content.schema.clone(),
            });
        }
        Ok(())
    }
}
