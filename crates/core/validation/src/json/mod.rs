//! Validates JSON with the `jsonschema` crate, within limits. A `$ref` is never fetched.

mod graph;
mod metered;
mod patterns;
#[cfg(test)]
mod tests;

use jsonschema::error::ValidationErrorKind;
use jsonschema::json::JsonText;
use jsonschema::{Draft, PatternCache, ValidationError, Validator};
use klamm_serdes::constraints::Constraints;
use klamm_serdes::json_text::{depth, has_more_values, without_lone_surrogates};
use klamm_serdes::{Meter, PayloadError, Reference, Stop};

use crate::{Effort, shortened};
use metered::Metered;
use patterns::Patterns;

/// Parsing takes up to 100 bytes per value.
const VALUES_MAX: usize = 250_000;
const BRIEF_VALUES_MAX: usize = 20_000;
/// The limit for a payload's depth times the schema's longest chain of subschemas. This bounds the validator's recursion
/// in every build, which a measurement of the stack would not.
const RECURSION_MAX: usize = 8192;
/// The parser's limit, including the innermost value.
const LEVELS_MAX: usize = 128;
const OMISSIONS_MAX: usize = 20;

#[derive(Default)]
pub struct JsonValidator {
    /// A payload must pass one of these. Without any, all JSON passes.
    ///
    /// Libraries disagree about formats, so the first validator ignores them. Where alternatives may differ only in
    /// their formats, a second validator checks those.
    validators: Vec<Validator<Metered>>,
    chain_length: usize,
    pub pattern_bytes: usize,
    pub omissions: Vec<String>,
}

impl JsonValidator {
    pub fn new(text: &str, references: &[Reference]) -> JsonValidator {
        JsonValidator::compile(text, references).unwrap_or_else(|error| JsonValidator {
            omissions: vec![shortened(format!(
                "the whole schema is ignored, so any JSON passes: {error}"
            ))],
            ..JsonValidator::default()
        })
    }

    fn compile(text: &str, references: &[Reference]) -> Result<JsonValidator, Box<dyn std::error::Error>> {
        let mut constraints = Constraints::of(text, references)?;
        let chain_length = graph::chain_length(&constraints.subschemas);
        if chain_length > RECURSION_MAX {
            return Err(format!("it nests more than {RECURSION_MAX} subschemas").into());
        }
        let patterns = Patterns::prepare(&mut constraints);
        if graph::has_formats(&constraints.subschemas) {
            constraints
                .omissions
                .insert(r#""format" only tells alternatives apart"#.to_owned());
        }
        let needs_formats = graph::keep_discriminating_formats(&mut constraints.subschemas);
        let document = graph::document(&constraints.subschemas);
        let options = jsonschema::options_for::<Metered>()
            .offline()
            .with_draft(Draft::Draft202012)
            .with_pattern_options(patterns.options())
            .with_pattern_cache(PatternCache::new());
        let mut validators = vec![options.clone().should_validate_formats(false).build(&document)?];
        if needs_formats {
            validators.push(options.should_validate_formats(true).build(&document)?);
        }
        let unlisted = constraints.omissions.len().saturating_sub(OMISSIONS_MAX);
        let listed = constraints.omissions.into_iter().take(OMISSIONS_MAX);
        Ok(JsonValidator {
            validators,
            chain_length,
            pattern_bytes: patterns.total_bytes,
            omissions: listed
                .chain((unlisted > 0).then(|| format!("{unlisted} further parts")))
                .collect(),
        })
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
        let repaired;
        let mut parsed = JsonText::parse(payload);
        if parsed.is_err() {
            repaired = without_lone_surrogates(payload);
            parsed = JsonText::parse(&repaired);
        }
        let document = parsed.map_err(|error| PayloadError::new(format!("this is not JSON: {error}")))?;
        if self.chain_length * LEVELS_MAX > RECURSION_MAX && self.chain_length * (1 + depth(payload)) > RECURSION_MAX {
            return Err(meter.stop(Stop::Limit).into());
        }
        let limits = metered::Limits::new(meter, effort, self.pattern_bytes > 0 || self.validators.len() > 1);
        for validator in &self.validators {
            meter.begin(payload.len());
            if limits.run(document.root(), |root| validator.is_valid(root))? {
                return Ok(());
            }
        }
        let Some(validator) = self.validators.first() else {
            return Ok(());
        };
        // An explanation costs more than the verdict, which stands without it.
        meter.begin(payload.len());
        match limits.run(document.root(), |root| {
            validator.validate(root).err().map(|error| explain(&error))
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
