//! Finds the schema of each key and value, and checks it against the topic's subject.

use std::sync::Arc;

use klamm_metadata::config::{RecordPart, SubjectStrategy, ValidationConfig};
use klamm_record::{RecordBlock, RecordView};
use klamm_serdes::prefix::{self, KEY_HEADER, SchemaId, VALUE_HEADER};
use klamm_serdes::{Meter, PayloadError, SchemaType, Stop};

use crate::{Cause, Contract, Effort, Verdict, Violation, shortened};

/// How many schemas are remembered within a batch, for keys and for values.
const RESOLVED_MAX: usize = 16;

/// An immutable view of the schema registry.
pub trait Snapshot: Send + Sync {
    fn has_subject(&self, subject: &str) -> bool;

    /// Like `has_subject`, but soft-deleted versions do not count, and a final `*` matches any record name.
    fn has_live_subject(&self, pattern: &str) -> bool;

    /// Whether any version of the subject has this schema. Soft-deleted versions count.
    fn membership(&self, subject: &str, id: SchemaId) -> Option<Membership>;

    /// The schema with this id in the subject's context, or without a subject in the default context.
    ///
    /// # Errors
    /// The id is unknown, or parsing needs more effort. The inner error tells why the schema cannot be parsed.
    fn contract(
        &self,
        subject: Option<&str>,
        id: SchemaId,
        effort: Effort,
    ) -> Result<Result<Arc<Contract>, String>, Undecided>;
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Membership {
    Direct,
    /// The subject is an alias of the subject that has the schema.
    Aliased,
}

/// Why a batch has no verdict yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Undecided {
    /// The schema may be newer than the snapshot.
    UnknownSchema,
    NeedsEffort,
}

/// One attempt to validate a batch.
pub struct Judge<'a> {
    pub topic: &'a str,
    pub config: ValidationConfig,
    pub snapshot: &'a dyn Snapshot,
    /// The snapshot has every schema that was registered before the batch arrived.
    pub is_current: bool,
    /// Without this right, messages name fields only for the topic's own subjects.
    pub reads_all_schemas: bool,
    pub effort: Effort,
    pub listed_max: usize,
    pub detailed_max: usize,
}

/// A schema that is registered under the expected subject.
struct Resolved<'b> {
    id: SchemaId,
    /// They select a Protobuf message, and with it the record name. Empty unless the schema was parsed.
    indexes: &'b [u8],
    /// `None` if neither the strategy nor the payload check needs the schema.
    contract: Option<Arc<Contract>>,
    is_readable: bool,
}

/// A key or value, split at the end of its schema id.
#[derive(Clone, Copy)]
struct Framed<'b> {
    id: SchemaId,
    /// The bytes after the id. With Protobuf, they start with the message indexes.
    after_id: &'b [u8],
    /// Set if the id is in a header.
    separate_payload: Option<&'b [u8]>,
}

enum Fault {
    Undecided(Undecided),
    MissingId,
    BadHeader,
    Unregistered(SchemaId),
    /// The error is absent if the producer may not read the schema.
    Payload(Cause, SchemaId, Option<PayloadError>),
}

impl Judge<'_> {
    /// # Errors
    /// The caller must try again, with a current snapshot or with more effort.
    pub fn judge(&self, block: &RecordBlock, is_interrupted: &dyn Fn() -> bool) -> Result<Verdict, Undecided> {
        let (meter, mut verdict) = (Meter::new(is_interrupted), Verdict::default());
        let mut parts = Vec::from_iter(self.config.parts().map(|rule| (rule, Vec::new())));
        for (index, record) in (0..).zip(block.records()) {
            for (rule, resolved) in &mut parts {
                match self.check(&record, *rule, resolved, &meter) {
                    Ok(()) => continue,
                    // No further work can make the batch valid.
                    Err(Fault::Undecided(Undecided::NeedsEffort))
                        if self.effort == Effort::Full && !verdict.violations.is_empty() =>
                    {
                        return Ok(verdict);
                    }
                    Err(fault) => self.add(&mut verdict, index, *rule, fault)?,
                }
                break;
            }
        }
        Ok(verdict)
    }

    fn check<'b>(
        &self,
        record: &RecordView<'b>,
        rule: Rule,
        resolved: &mut Vec<Resolved<'b>>,
        meter: &Meter<'_>,
    ) -> Result<(), Fault> {
        let Some(framed) = frame(record, rule.0)? else {
            return Ok(());
        };
        let position = match resolved.iter().position(|known| known.matches(framed)) {
            Some(position) => position,
            None => {
                meter.poll().map_err(|_| Fault::Undecided(Undecided::NeedsEffort))?;
                resolved.truncate(RESOLVED_MAX - 1);
                resolved.push(self.resolve(framed, rule)?);
                resolved.len() - 1
            }
        };
        let known = &resolved[position];
        let Some(contract) = known.contract.as_ref().filter(|_| self.config.checks_payload) else {
            return Ok(());
        };
        let payload = framed
            .separate_payload
            .unwrap_or_else(|| &framed.after_id[known.indexes.len()..]);
        contract
            .validate(known.indexes, payload, meter, self.effort)
            .map_err(|error| match meter.stopped() {
                Some(Stop::Interrupted) => Fault::Undecided(Undecided::NeedsEffort),
                Some(Stop::Limit) => Fault::Payload(Cause::Limit, known.id, known.is_readable.then_some(error)),
                None => Fault::Payload(Cause::Payload, known.id, known.is_readable.then_some(error)),
            })
    }

    fn resolve<'b>(&self, framed: Framed<'b>, (part, strategy): Rule) -> Result<Resolved<'b>, Fault> {
        let id = framed.id;
        let mut resolved = Resolved {
            id,
            indexes: &[],
            contract: None,
            is_readable: self.reads_all_schemas,
        };
        let subject_of = |record_name: Option<&str>| strategy.subject(self.topic, part, record_name);
        let mut subjects = Vec::from_iter(subject_of(None));
        if subjects.is_empty() {
            self.parse(&mut resolved, None, framed)?;
            let names = resolved
                .contract
                .iter()
                .flat_map(|contract| contract.schema().record_names(resolved.indexes));
            subjects.extend(names.filter_map(|name| subject_of(Some(&name))));
        }
        let registered = subjects
            .iter()
            .find_map(|subject| Some((subject, self.snapshot.membership(subject, id)?)));
        let (subject, membership) = registered.ok_or(Fault::Unregistered(id))?;
        if strategy == SubjectStrategy::TopicName && self.config.checks_payload {
            resolved.is_readable |= membership == Membership::Direct;
            self.parse(&mut resolved, Some(subject), framed)?;
        }
        Ok(resolved)
    }

    /// Adds the contract and the message indexes.
    fn parse<'b>(&self, resolved: &mut Resolved<'b>, subject: Option<&str>, framed: Framed<'b>) -> Result<(), Fault> {
        let fault = |cause, error| Fault::Payload(cause, framed.id, resolved.is_readable.then_some(error));
        let contract = match self.snapshot.contract(subject, framed.id, self.effort) {
            Ok(parsed) => parsed.map_err(|reason| fault(Cause::Limit, PayloadError::new(reason)))?,
            Err(Undecided::UnknownSchema) => return Err(Fault::Unregistered(framed.id)),
            Err(undecided) => return Err(Fault::Undecided(undecided)),
        };
        if !framed.is_bare_header() {
            let split = contract.schema().split_indexes(framed.after_id);
            resolved.indexes = split.map_err(|error| fault(Cause::Payload, error))?.0;
        }
        resolved.contract = Some(contract);
        Ok(())
    }

    #[cold]
    fn add(&self, verdict: &mut Verdict, index: i32, rule: Rule, fault: Fault) -> Result<(), Undecided> {
        let part = rule.0.name();
        let mut add = |cause, detail: &dyn Fn() -> String| {
            *verdict.counts.entry(cause).or_default() += 1;
            let listed = verdict.violations.len();
            if listed < self.listed_max {
                let detail = (listed < self.detailed_max).then(|| shortened(detail()));
                verdict.violations.push(Violation { index, cause, detail });
            }
        };
        match fault {
            Fault::Undecided(undecided) => return Err(undecided),
            Fault::Unregistered(_) if !self.is_current => return Err(Undecided::UnknownSchema),
            Fault::MissingId => add(Cause::MissingId, &|| {
                format!("the {part} has no schema id; use a schema registry serialiser")
            }),
            Fault::BadHeader => add(Cause::BadHeader, &|| {
                format!("the header {} does not contain a schema id", header_of(rule.0))
            }),
            Fault::Unregistered(id) => add(Cause::UnregisteredId, &|| {
                let subject = rule.1.subject(self.topic, rule.0, None);
                let subject = subject.unwrap_or_else(|| format!("that {} requires", rule.1.name()));
                format!(
                    "the {part}'s schema {} is not registered under the subject {subject}",
                    text(id)
                )
            }),
            Fault::Payload(cause, id, error) => add(cause, &|| {
                let verb = if cause == Cause::Limit {
                    "cannot be validated with"
                } else {
                    "does not match"
                };
                let reason = error.as_ref().map(|error| format!(": {error}")).unwrap_or_default();
                format!("the {part} {verb} schema {}{reason}", text(id))
            }),
        }
        Ok(())
    }
}

type Rule = (RecordPart, SubjectStrategy);

impl Resolved<'_> {
    fn matches(&self, framed: Framed<'_>) -> bool {
        let has_indexes = || {
            self.contract
                .as_ref()
                .is_some_and(|contract| contract.schema().kind() == SchemaType::Protobuf)
        };
        self.id == framed.id
            && match self.indexes {
                [] => !has_indexes() || framed.is_bare_header(),
                indexes => framed.after_id.starts_with(indexes),
            }
    }
}

impl Framed<'_> {
    /// A header without message indexes means the first message.
    fn is_bare_header(&self) -> bool {
        self.separate_payload.is_some() && self.after_id.is_empty()
    }
}

/// Finds the schema id. The last header takes precedence over a prefix, and a null needs neither.
fn frame<'b>(record: &RecordView<'b>, part: RecordPart) -> Result<Option<Framed<'b>>, Fault> {
    let Some(bytes) = (match part {
        RecordPart::Key => record.key,
        RecordPart::Value => record.value,
    }) else {
        return Ok(None);
    };
    // Stream processors pass their input's header on, and the serialiser appends another.
    let headers = record.headers().filter(|(name, _)| *name == header_of(part).as_bytes());
    let ((id, after_id), separate_payload) = match headers.last() {
        None => (prefix::split(bytes).ok_or(Fault::MissingId)?, None),
        Some((_, value)) => (value.and_then(prefix::split).ok_or(Fault::BadHeader)?, Some(bytes)),
    };
    Ok(Some(Framed {
        id,
        after_id,
        separate_payload,
    }))
}

/// The header that can name a part's schema.
pub fn header_of(part: RecordPart) -> &'static str {
    match part {
        RecordPart::Key => KEY_HEADER,
        RecordPart::Value => VALUE_HEADER,
    }
}

fn text(id: SchemaId) -> String {
    match id {
        SchemaId::Id(id) => id.to_string(),
        SchemaId::Guid(guid) => prefix::uuid_text(&guid),
    }
}
