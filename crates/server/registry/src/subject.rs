//! Names of subjects. `:.CONTEXT:NAME` is a subject in a context, which has ids of its own; any other name is one in the
//! default context.

/// The context of subjects without another one.
pub const DEFAULT_CONTEXT: &str = ".";
/// Settings of this context apply to all others that have none.
const GLOBAL_CONTEXT: &str = ".__GLOBAL";
/// Names with a meaning of their own in Confluent's registry.
const RESERVED: [&str; 2] = ["__GLOBAL", "__EMPTY"];
/// Longer names are refused, since each record of the topic contains them.
const NAME_BYTES_MAX: usize = 1024;

/// The context of a subject, and its name there.
pub fn split(subject: &str) -> (&str, &str) {
    let Some(rest) = subject.strip_prefix(':').filter(|rest| rest.starts_with('.')) else {
        return (DEFAULT_CONTEXT, subject);
    };
    rest.split_once(':').unwrap_or((rest, ""))
}

/// The subject of this name in a context.
pub fn join(context: &str, name: &str) -> String {
    match context {
        DEFAULT_CONTEXT => name.to_owned(),
        _ => format!(":{context}:{name}"),
    }
}

/// The same subject, without a default context in its name.
pub fn normalize(subject: &str) -> String {
    let (context, name) = split(subject);
    join(context, name)
}

/// A subject that another one names: without a context it is in that of the other.
pub fn beside(subject: &str, named: &str) -> String {
    match split(named) {
        (DEFAULT_CONTEXT, name) => join(split(subject).0, name),
        (context, name) => join(context, name),
    }
}

/// The context that a path or a query names, written in any of the ways that Confluent's registry accepts: `NAME`,
/// `.NAME` or `:.NAME:`. `None` if it is none.
pub fn context(text: &str) -> Option<String> {
    let text = text.strip_prefix(':').unwrap_or(text);
    let text = text.strip_suffix(':').unwrap_or(text);
    let dot = if text.starts_with('.') { "" } else { "." };
    let valid = !text.contains(':') && text.len() <= NAME_BYTES_MAX && !text.chars().any(char::is_control);
    valid.then(|| format!("{dot}{text}"))
}

/// Whether schemas can be registered under this name.
pub fn is_valid(subject: &str) -> bool {
    let (context, name) = split(subject);
    is_valid_for_settings(subject) && context != GLOBAL_CONTEXT && !name.is_empty()
}

/// Whether a level or a mode can be set for this name: that of a subject or, without a name, that of a context.
pub fn is_valid_for_settings(subject: &str) -> bool {
    let (_, name) = split(subject);
    subject.len() <= NAME_BYTES_MAX && !subject.chars().any(char::is_control) && !RESERVED.contains(&name)
}

/// Where settings for a subject are looked for, one after the other. `None`: those of the default context.
pub fn scopes(subject: Option<&str>) -> Vec<Option<String>> {
    let own = subject.map(normalize).filter(|subject| !subject.is_empty());
    let context = match own.as_deref().map_or(DEFAULT_CONTEXT, |subject| split(subject).0) {
        DEFAULT_CONTEXT => None,
        context => Some(join(context, "")),
    };
    let mut scopes = vec![own];
    for scope in [context, Some(join(GLOBAL_CONTEXT, ""))] {
        if !scopes.contains(&scope) {
            scopes.push(scope);
        }
    }
    scopes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_with_and_without_a_context() {
        assert_eq!(split("orders-value"), (".", "orders-value"));
        assert_eq!(split(":.test:orders-value"), (".test", "orders-value"));
        assert_eq!(split(":.test:"), (".test", ""));
        assert_eq!(split(":odd"), (".", ":odd"));
        assert_eq!(normalize(":.:orders-value"), "orders-value");
        assert_eq!(beside(":.test:orders", "customer"), ":.test:customer");
        assert_eq!(beside(":.test:orders", ":.other:customer"), ":.other:customer");
        let written = ["test", ".test", ":.test:"].map(context);
        assert!(
            written.iter().all(|context| context.as_deref() == Some(".test")),
            "{written:?}"
        );
        assert_eq!(context("a:b"), None);
    }

    #[test]
    fn settings_are_looked_for_in_wider_and_wider_scopes() {
        let global = Some(":.__GLOBAL:".to_owned());
        assert_eq!(scopes(None), [None, global.clone()]);
        assert_eq!(
            scopes(Some("orders")),
            [Some("orders".to_owned()), None, global.clone()]
        );
        let in_context = [Some(":.a:orders".to_owned()), Some(":.a:".to_owned()), global];
        assert_eq!(scopes(Some(":.a:orders")), in_context);
    }
}
