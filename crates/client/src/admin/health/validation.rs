//! Explains the read-only settings in which brokers report gaps in schema validation.

use super::{Problem, ProblemArea, Severity};

/// `None` for any other setting.
pub(super) fn problem(setting: &str, names: &str) -> Option<Problem> {
    let (text, advice) = match setting.strip_prefix("klamm.validation.")? {
        "missing.subjects" => (
            format!("schema validation requires subjects that are missing or deleted: {names}"),
            "register the schemas with `klamm schema register`; to restore their old ids, use the registry's mode IMPORT",
        ),
        "idle.topics" => (
            format!("the schema validation settings of {names} have no effect"),
            "set confluent.value.schema.validation=true, or the same for keys; or delete those settings",
        ),
        "unprotected.topics" => (
            format!("any producer of {names} can relax or delete the enforced schemas"),
            "run `klamm config alter --cluster klamm.schemas.strict.acls.enable=true`",
        ),
        "topics.without.acls" => (
            format!("anyone can relax or delete the enforced schemas of {names}"),
            "klamm.schemas.strict.acls.enable has no effect unless every node has authorization = on",
        ),
        _ => return None,
    };
    Some(Problem {
        area: ProblemArea::Topic,
        name: None,
        severity: Severity::Warning,
        text,
        advice: advice.to_owned(),
    })
}
