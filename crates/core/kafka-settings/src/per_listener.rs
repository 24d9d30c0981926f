//! Reduces Kafka's per-listener settings to the single value that a Klamm node has. Picking one of several values would
//! weaken some listener, so the values must agree.

use crate::properties::{MECHANISM_PREFIXES, Property};
use crate::{Context, Error};

/// The value of `name` on all `listeners`. `default` applies to the listeners that have no prefixed value. Returns `None`
/// if the value is unset, or if Klamm's own setting decides.
pub(crate) fn agreed(
    context: &Context<'_>,
    listeners: &[&str],
    name: &'static str,
    default: Option<&Property>,
) -> Result<Option<Property>, Error> {
    let key = name.replace('.', "_");
    if context.is_native(&key) {
        return Ok(None);
    }
    let mut values = Vec::new();
    for &listener in listeners {
        let prefixed = prefixed(context, listener, name);
        if prefixed.is_empty() {
            values.push((listener, default));
        }
        values.extend(prefixed.into_iter().map(|property| (listener, Some(property))));
    }
    let Some(&(first, value)) = values.first() else {
        return Ok(None);
    };
    match values
        .iter()
        .find(|(_, other)| comparable(name, *other) != comparable(name, value))
    {
        Some(&(second, _)) => Err(Error::ListenersDiffer {
            name,
            key,
            first: first.to_owned(),
            second: second.to_owned(),
        }),
        None => Ok(value.cloned()),
    }
}

/// The values that are set for a listener, with or without a mechanism prefix.
pub(crate) fn prefixed<'a>(context: &Context<'a>, listener: &str, name: &str) -> Vec<&'a Property> {
    let prefixes = MECHANISM_PREFIXES.into_iter().chain([""]);
    prefixes
        .filter_map(|prefix| context.properties.of_listener(listener, &format!("{prefix}{name}")))
        .collect()
}

fn comparable(name: &str, property: Option<&Property>) -> Vec<String> {
    let mut items: Vec<_> = match (name, property) {
        ("ssl.client.auth", None) => vec!["none".to_owned()],
        ("ssl.client.auth" | "sasl.enabled.mechanisms", Some(property)) => {
            property.items().map(str::to_ascii_lowercase).collect()
        }
        _ => property.iter().map(|property| property.value.clone()).collect(),
    };
    items.sort();
    items
}
