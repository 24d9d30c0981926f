//! Validates JSON with the `jsonschema` crate, within limits. A `$ref` is never fetched.

mod metered;

use std::collections::BTreeSet;

use jsonschema::error::ValidationErrorKind;
use jsonschema::json::JsonText;
use jsonschema::{Draft, PatternOptions, Registry, ValidationError, Validator, uri};
use klamm_serdes::json_text::has_more_values;
use klamm_serdes::{Meter, PayloadError, Reference, Stop};
use serde_json::Value;

use crate::{Effort, shortened};
use metered::Metered;

/// The values in a schema and its references. This also bounds a chain of `$ref`, and so the stack.
const SCHEMA_VALUES_MAX: usize = 50_000;
/// Parsing takes up to 100 bytes per value.
const VALUES_MAX: usize = 250_000;
const BRIEF_VALUES_MAX: usize = 20_000;
/// The limits for a compiled pattern. The first that suffices tells how much memory the schema may take.
const PATTERN_BYTES: [usize; 3] = [16 << 10, 128 << 10, 1 << 20];
const ALL_PATTERNS_BYTES_MAX: usize = 32 << 20;
/// Only patterns with look-around or backreferences backtrack.
const BACKTRACKS_MAX: usize = 100_000;
/// The address of a schema without `$id`.
const BASE: &str = "https://registry.invalid/";

pub struct JsonValidator {
    validator: Validator<Metered>,
    pub pattern_bytes: usize,
}

impl JsonValidator {
    pub fn new(text: &str, references: &[Reference]) -> Result<JsonValidator, String> {
        let all: String = references
            .iter()
            .map(|reference| &*reference.text)
            .chain([text])
            .collect();
        if has_more_values(all.as_bytes(), SCHEMA_VALUES_MAX) {
            return Err(format!("it has more than {SCHEMA_VALUES_MAX} values"));
        }
        compile(text, references).map_err(|error| shortened(error.to_string()))
    }

    pub fn validate(&self, payload: &[u8], meter: &Meter<'_>, effort: Effort) -> Result<(), PayloadError> {
        let (values_max, stop) = match effort {
            Effort::Full => (VALUES_MAX, Stop::Limit),
            Effort::Inline | Effort::Brief => (BRIEF_VALUES_MAX, Stop::Interrupted),
        };
        if has_more_values(payload, values_max) {
            return Err(meter.stop(stop).into());
        }
        meter.spend(1 + payload.len() / 8)?;
        let document =
            JsonText::parse(payload).map_err(|error| PayloadError::new(format!("this is not JSON: {error}")))?;
        let limits = metered::Limits::new(meter, effort, self.pattern_bytes > 0);
        if limits.run(document.root(), |root| self.validator.is_valid(root))? {
            return Ok(());
        }
        // An explanation costs more than the verdict, which stands without it.
        meter.begin(payload.len());
        match limits.run(document.root(), |root| {
            self.validator.validate(root).err().map(|error| explain(&error))
        }) {
            Ok(Some(explanation)) => Err(PayloadError::new(explanation)),
            Err(Stop::Interrupted) => Err(Stop::Interrupted.into()),
            Ok(None) | Err(Stop::Limit) => {
                meter.begin(0);
                Err(PayloadError::new("no alternative of the schema matches"))
            }
        }
    }
}

fn compile(text: &str, references: &[Reference]) -> Result<JsonValidator, Box<dyn std::error::Error>> {
    let (mut root, mut patterns) = (serde_json::from_str::<Value>(text)?, BTreeSet::new());
    collect_patterns(&root, &mut patterns);
    let draft = settle_draft(&mut root, Draft::Draft7);
    let id = root
        .get(draft.id_keyword())
        .and_then(Value::as_str)
        .and_then(|id| id.split('#').next());
    let base = uri::resolve_against(&uri::from_str(BASE)?.borrow(), id.unwrap_or_default())?;
    let mut registry = Registry::new().draft(draft);
    for reference in references {
        let mut document = serde_json::from_str(&reference.text)?;
        collect_patterns(&document, &mut patterns);
        settle_draft(&mut document, draft);
        let name = reference.name.split('#').next().unwrap_or_default();
        registry = registry.add(uri::resolve_against(&base.borrow(), name)?.as_str(), document)?;
    }
    let registry = registry.prepare()?;
    // Libraries disagree about formats and content, and some serialisers ignore both, so they are only annotations here.
    let options = jsonschema::options_for::<Metered>()
        .offline()
        .with_draft(draft)
        .with_base_uri(BASE)
        .with_registry(&registry)
        .should_validate_formats(false)
        .without_content_encoding_support("base64")
        .without_content_media_type_support("application/json");
    let mut failure = "it has too many patterns".into();
    for limit in PATTERN_BYTES {
        let pattern_bytes = limit * patterns.len();
        if pattern_bytes > ALL_PATTERNS_BYTES_MAX {
            break;
        }
        let limits = PatternOptions::fancy_regex()
            .backtrack_limit(BACKTRACKS_MAX)
            .size_limit(limit)
            .dfa_size_limit(limit);
        match options.clone().with_pattern_options(limits).build(&root) {
            Ok(validator) => {
                return Ok(JsonValidator {
                    validator,
                    pattern_bytes,
                });
            }
            Err(error) => failure = error.into(),
        }
    }
    Err(failure)
}

/// Returns the document's draft. Like the registry, this ignores an unknown `$schema`.
fn settle_draft(document: &mut Value, default: Draft) -> Draft {
    match (default.detect(document), document) {
        (Draft::Unknown, Value::Object(members)) => {
            members.remove("$schema");
            default
        }
        (draft, _) => draft,
    }
}

fn collect_patterns(value: &Value, found: &mut BTreeSet<String>) {
    match value {
        Value::Array(items) => items.iter().for_each(|item| collect_patterns(item, found)),
        Value::Object(members) => {
            found.extend(value["pattern"].as_str().map(str::to_owned));
            found.extend(
                value["patternProperties"]
                    .as_object()
                    .into_iter()
                    .flat_map(|by| by.keys().cloned()),
            );
            members.values().for_each(|member| collect_patterns(member, found));
        }
        _ => {}
    }
}

/// Names the field and the broken rule, without quoting the payload's values.
fn explain(error: &ValidationError<'_>) -> String {
    let cause = match error.kind() {
        kind @ (ValidationErrorKind::AdditionalItems { .. }
        | ValidationErrorKind::Not { .. }
        | ValidationErrorKind::PropertyNames { .. }) => {
            format!("the value violates \"{}\"", kind.keyword())
        }
        _ => error.masked_with("the value").to_string(),
    };
    match error.instance_path().as_str() {
        "" => cause,
        path => format!("{path}: {cause}"),
    }
}
