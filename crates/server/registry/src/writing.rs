//! Finds or registers the schema with which an HTTP caller's records are encoded.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use klamm_serdes::SchemaType;
use klamm_serdes::prefix::SchemaId;
use klamm_validation::Contract;

use crate::state::decide::{self, Wanted};
use crate::state::{Filter, Found, Schemas, State};
use crate::{Permits, Registry, RegistryError};

/// Selects a version of a subject.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Selector {
    Latest,
    Version(i32),
    Id(u32),
    /// The schema is registered unless the subject has it.
    Text(SchemaType, String),
}

/// A registered schema that is ready to encode and validate.
#[derive(Clone)]
pub struct WriterSchema {
    pub id: u32,
    pub subject: Arc<str>,
    pub version: i32,
    pub contract: Arc<Contract>,
}

impl Registry {
    /// The blocking threads of the caller's runtime need [`klamm_validation::STACK_BYTES`].
    ///
    /// # Errors
    /// There is no such version, the caller lacks a permission, or the registration fails.
    pub fn writer_schema<'a>(
        &'a self,
        subject: &'a str,
        selector: &'a Selector,
        permits: &'a dyn Permits,
    ) -> BoxFuture<'a, Result<WriterSchema, RegistryError>> {
        Box::pin(async move {
            let (state, found) = self.select_or_register(subject, selector, permits).await?;
            let (id, subject, version) = (found.version.id, found.subject.clone(), found.number);
            let contract = self.contract(state, found).await?;
            Ok(WriterSchema {
                id,
                subject,
                version,
                contract,
            })
        })
    }

    async fn select_or_register(
        &self,
        subject: &str,
        selector: &Selector,
        permits: &dyn Permits,
    ) -> Result<(Arc<State>, Found), RegistryError> {
        let known = self.log.known();
        // An id never changes its meaning, so it needs no read.
        if let Selector::Id(_) = selector
            && let Ok(found) = self.select(&known, subject, selector, permits).await
        {
            return Ok((known, found));
        }
        let state = self.log.read().await?;
        match (self.select(&state, subject, selector, permits).await, selector) {
            (
                Err(RegistryError::SubjectNotFound { .. } | RegistryError::SchemaNotFound),
                Selector::Text(kind, text),
            ) => {
                let found = self
                    .register(state.aliased(subject), wanted(*kind, text), permits)
                    .await?;
                self.warnings(&state, &found).await;
                Ok((self.log.known(), found))
            }
            (selected, _) => Ok((state, selected?)),
        }
    }

    async fn select(
        &self,
        state: &Arc<State>,
        named: &str,
        selector: &Selector,
        permits: &dyn Permits,
    ) -> Result<Found, RegistryError> {
        let subject = state.aliased(named);
        if !permits.may_read(&subject) {
            return Err(RegistryError::Forbidden {
                what: "read the schema's subject".to_owned(),
            });
        }
        match selector {
            Selector::Latest => state.latest(&subject).ok_or(RegistryError::SubjectNotFound { subject }),
            &Selector::Version(version) => {
                let found = state.version(&subject, version).filter(|found| !found.version.deleted);
                found.ok_or(RegistryError::VersionNotFound { version })
            }
            &Selector::Id(id) => {
                state
                    .with_schema(Some(&subject), SchemaId::Id(id))
                    .ok_or_else(|| RegistryError::IdNotFound {
                        id: format!("{id} of the subject '{subject}'"),
                    })
            }
            Selector::Text(kind, text) => {
                let (state, wanted) = (Arc::clone(state), wanted(*kind, text));
                self.compute(move |schemas| {
                    // A lookup also searches other contexts, whose ids consumers would not find.
                    let found = decide::lookup(&state, schemas, &subject, &wanted, Filter::Present)?;
                    Some(found)
                        .filter(|found| *found.subject == subject)
                        .ok_or(RegistryError::SchemaNotFound)
                })
                .await
            }
        }
    }

    async fn register(&self, subject: String, wanted: Wanted, permits: &dyn Permits) -> Result<Found, RegistryError> {
        if !permits.may_write(&subject) {
            return Err(RegistryError::Forbidden {
                what: format!("register schemas under the subject '{subject}' through this node"),
            });
        }
        self.change(move |state: &State, schemas: &Schemas| decide::register(state, schemas, &subject, &wanted))
            .await
    }
}

fn wanted(kind: SchemaType, text: &str) -> Wanted {
    Wanted {
        schema: Some(text.to_owned()),
        schema_type: Some(kind.to_string()),
        ..Wanted::default()
    }
}
