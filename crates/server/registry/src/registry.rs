//! The registry of one node.

use std::sync::Arc;

use klamm_client::Client;
use klamm_serdes::{Schema, SchemaType};
use klamm_validation::Contract;

use crate::aside::aside;
use crate::content::Guid;
use crate::error::RegistryError;
use crate::log::Log;
use crate::state::decide::Decision;
use crate::state::{Found, Schemas, State};

/// The schemas of the cluster, as this node knows them. Shared by the routes and by the console.
pub struct Registry {
    pub(crate) log: Log,
    pub(crate) schemas: Arc<Schemas>,
}

impl Registry {
    /// `own` returns a client with the rights of the node, as soon as there is one. It must not create topics when it looks
    /// for them (`auto_create_topics`). The topic with the schemas is read from the first request on, not before: a cluster
    /// that uses no schemas has no such topic.
    pub fn new(own: impl Fn() -> Option<Client> + Send + Sync + 'static) -> Arc<Registry> {
        Registry::with_write_guard(own, || None)
    }

    /// Like [`Registry::new`], but changes are refused while `guard` returns a reason. Registering a schema that exists
    /// is no change.
    pub fn with_write_guard(
        own: impl Fn() -> Option<Client> + Send + Sync + 'static,
        guard: impl Fn() -> Option<String> + Send + Sync + 'static,
    ) -> Arc<Registry> {
        Arc::new(Registry {
            log: Log::new(own, Box::new(guard)),
            schemas: Arc::default(),
        })
    }

    /// The schema with this id.
    ///
    /// # Errors
    /// There is none, or the topic can't be read now.
    pub async fn schema(&self, id: u32) -> Result<Schema, RegistryError> {
        self.schema_of(move |state| {
            let contexts = state.contexts();
            let mut users = contexts.flat_map(|context| state.users(context, id));
            users.next()
        })
        .await
    }

    /// The schema with this GUID, which some serialisers write into a header of the record.
    ///
    /// # Errors
    /// There is none, or the topic can't be read now.
    pub async fn schema_by_guid(&self, guid: [u8; 16]) -> Result<Schema, RegistryError> {
        self.schema_of(move |state| {
            let (context, id) = state.ids_of(Guid(guid)).next()?;
            state.users(context, id).next()
        })
        .await
    }

    /// The latest version of a subject and the id of its schema.
    ///
    /// # Errors
    /// The topic can't be read now, or the schema refers to one that is missing.
    pub async fn latest(&self, subject: &str) -> Result<Option<(u32, Schema)>, RegistryError> {
        let state = self.log.read().await?;
        match state.latest(&state.aliased(subject)) {
            Some(found) => Ok(Some((found.version.id, self.parsed(state, found).await?))),
            None => Ok(None),
        }
    }

    /// Ids and GUIDs never change their meaning, so the topic is read only for unknown ones.
    async fn schema_of(&self, find: impl Fn(&State) -> Option<Found>) -> Result<Schema, RegistryError> {
        let known = self.log.known();
        if let Some(found) = find(&known) {
            return self.parsed(known, found).await;
        }
        let state = self.log.read().await?;
        let found = find(&state).ok_or(RegistryError::SchemaNotFound)?;
        self.parsed(state, found).await
    }

    pub(crate) async fn parsed(&self, state: Arc<State>, found: Found) -> Result<Schema, RegistryError> {
        match self.schemas.remembered(&state, &found) {
            Some(schema) => Ok(schema),
            None => self.compute(move |schemas| schemas.of(&state, &found)).await,
        }
    }

    pub(crate) async fn contract(&self, state: Arc<State>, found: Found) -> Result<Arc<Contract>, RegistryError> {
        match self.schemas.remembered_contract(&state, &found) {
            Some(contract) => Ok(contract),
            None => self.compute(move |schemas| schemas.contract(&state, &found)).await,
        }
    }

    /// Lists the constraints that payload validation cannot enforce. Serialisers show no warnings, so the list is also
    /// logged if the version is missing from `before`.
    pub(crate) async fn warnings(&self, before: &State, found: &Found) -> Vec<String> {
        if found.version.content.schema_type != SchemaType::Json {
            return Vec::new();
        }
        let warnings: Vec<String> = match self.contract(self.log.known(), found.clone()).await {
            Ok(contract) => contract
                .omissions()
                .iter()
                .map(|part| format!("not enforced by payload validation: {part}"))
                .collect(),
            Err(error) => vec![format!("payload validation cannot use this schema: {error}")],
        };
        if !warnings.is_empty() && before.version(&found.subject, found.number).is_none() {
            tracing::info!(subject = ?found.subject, version = found.number, ?warnings, "registered a schema with warnings");
        }
        warnings
    }

    /// For what may take a while, so that other requests go on.
    pub(crate) async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Schemas) -> Result<T, RegistryError> + Send + 'static,
    ) -> Result<T, RegistryError> {
        let schemas = Arc::clone(&self.schemas);
        let done = aside(move || work(&schemas)).await;
        done.unwrap_or_else(|failed| {
            Err(RegistryError::Unavailable {
                reason: failed.to_string(),
            })
        })
    }

    /// Writes what `decide` returns for the present state.
    pub(crate) async fn change<T: Send + 'static>(
        &self,
        decide: impl Fn(&State, &Schemas) -> Result<Decision<T>, RegistryError> + Send + Sync + 'static,
    ) -> Result<T, RegistryError> {
        let schemas = Arc::clone(&self.schemas);
        self.log.write(Arc::new(move |state| decide(state, &schemas))).await
    }
}
