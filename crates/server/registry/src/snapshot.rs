//! The registry as schema validation sees it.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use klamm_serdes::prefix::SchemaId;
use klamm_validation::{Contract, Effort, Membership, Snapshot, Undecided};

use crate::content::Guid;
use crate::state::{Filter, Found, Schemas, State};
use crate::subject::{self, DEFAULT_CONTEXT};
use crate::{Registry, RegistryError};

/// Longer schemas are parsed only with [`Effort::Full`].
const SIMPLE_BYTES_MAX: usize = 64 << 10;

struct View {
    state: Arc<State>,
    schemas: Arc<Schemas>,
}

impl Registry {
    /// A snapshot with every schema that was registered before this call, through any node.
    ///
    /// # Errors
    /// The topic can't be read now.
    pub fn snapshot(&self) -> BoxFuture<'_, Result<Arc<dyn Snapshot>, RegistryError>> {
        Box::pin(async move {
            let mut state = self.log.read().await?;
            if state.is_empty() {
                self.log.confirm_empty().await?;
                // Another request may have found the topic in the meantime.
                state = self.log.read().await?;
            }
            let schemas = Arc::clone(&self.schemas);
            Ok(Arc::new(View { state, schemas }) as Arc<dyn Snapshot>)
        })
    }
}

impl State {
    /// A version with this schema, in the subject or else anywhere in the default context. Aliases are not followed.
    pub(crate) fn with_schema(&self, subject: Option<&str>, id: SchemaId) -> Option<Found> {
        match (subject, id) {
            (Some(subject), SchemaId::Id(id)) => self.version_with_id(subject, id),
            (Some(subject), SchemaId::Guid(guid)) => self
                .versions(subject, Filter::WithDeleted)
                .rfind(|found| found.version.guid == Guid(guid)),
            (None, SchemaId::Id(id)) => self.users(DEFAULT_CONTEXT, id).next(),
            (None, SchemaId::Guid(guid)) => self
                .users(DEFAULT_CONTEXT, self.id_of(DEFAULT_CONTEXT, Guid(guid))?)
                .next(),
        }
    }
}

impl Snapshot for View {
    fn has_subject(&self, subject: &str) -> bool {
        self.state
            .has_subject(&self.state.aliased(subject), Filter::WithDeleted)
    }

    fn has_live_subject(&self, pattern: &str) -> bool {
        match pattern.strip_suffix('*') {
            Some(prefix) => self
                .state
                .subjects(prefix, Filter::Present)
                .any(|subject| !subject.ends_with("-key") && !subject.ends_with("-value")),
            None => self.state.has_subject(&self.state.aliased(pattern), Filter::Present),
        }
    }

    fn membership(&self, subject: &str, id: SchemaId) -> Option<Membership> {
        // A JSON Schema's title must not select another context, where the id means another schema.
        if subject::split(subject).0 != DEFAULT_CONTEXT {
            return None;
        }
        let found = self.state.with_schema(Some(&self.state.aliased(subject)), id)?;
        Some(if *found.subject == *subject {
            Membership::Direct
        } else {
            Membership::Aliased
        })
    }

    fn contract(
        &self,
        subject: Option<&str>,
        id: SchemaId,
        effort: Effort,
    ) -> Result<Result<Arc<Contract>, String>, Undecided> {
        let subject = subject.map(|subject| self.state.aliased(subject));
        let found = self
            .state
            .with_schema(subject.as_deref(), id)
            .ok_or(Undecided::UnknownSchema)?;
        // Compiling patterns cannot be interrupted, and references can make any schema large.
        let content = &found.version.content;
        let is_simple = || {
            content.schema.len() <= SIMPLE_BYTES_MAX
                && content.references.is_empty()
                && !content.schema.contains("\"pattern")
        };
        match self.schemas.remembered_contract(&self.state, &found) {
            Some(contract) => Ok(Ok(contract)),
            None if effort == Effort::Full || (effort == Effort::Brief && is_simple()) => Ok(self
                .schemas
                .contract(&self.state, &found)
                .map_err(|error| error.to_string())),
            None => Err(Undecided::NeedsEffort),
        }
    }
}
