//! Whether a schema can read what was written with an older one, by the rules of Avro's Java library: names count without
//! their namespace, and logical types don't count.

use super::{Enum, Kind, Named, Record, TypeId, Types};
use crate::comparison::{self, Difference, Pairs};
use crate::json::quoted;

/// A type of the schema that reads, and one of the schema that wrote.
type Pair = (TypeId, TypeId);

pub fn compare(new: &Types, old: &Types) -> Vec<String> {
    comparison::compare((new.root, old.root), |pair, pairs| judge(new, old, pair, pairs))
}

fn judge(new: &Types, old: &Types, pair: Pair, pairs: &mut Pairs<Pair>) -> Vec<Difference<Pair>> {
    let (new_kind, old_kind) = (&new[pair.0].kind, &old[pair.1].kind);
    match (new_kind, old_kind) {
        // Each branch may have been written.
        (_, Kind::Union(union)) => {
            let inner = union.branches.iter().map(|branch| (pair.0, *branch));
            inner
                .filter(|inner| !pairs.compatible(*inner))
                .map(|inner| Difference::inside("", inner))
                .collect()
        }
        (Kind::Union(union), _) => {
            if union.branches.iter().any(|branch| pairs.compatible((*branch, pair.1))) {
                return Vec::new();
            }
            match union
                .branches
                .iter()
                .find(|branch| are_alike(&new[**branch].kind, old_kind))
            {
                Some(branch) => vec![Difference::inside("", (*branch, pair.1))],
                None => vec![here(format!("the union has no branch for {}", old_kind.branch_name()))],
            }
        }
        (Kind::Array(new), Kind::Array(old)) | (Kind::Map(new), Kind::Map(old)) => {
            if pairs.compatible((*new, *old)) {
                Vec::new()
            } else {
                vec![Difference::inside("[]", (*new, *old))]
            }
        }
        (Kind::Record(new), Kind::Record(old)) => {
            let mut differences = compare_names(&new.named, &old.named);
            differences.extend(compare_fields(new, old, pairs));
            differences
        }
        (Kind::Enum(new), Kind::Enum(old)) => {
            let mut differences = compare_names(&new.named, &old.named);
            differences.extend(compare_symbols(new, old));
            differences
        }
        (Kind::Fixed(new), Kind::Fixed(old)) => {
            let mut differences = compare_names(&new.named, &old.named);
            if new.size != old.size {
                differences.push(here(format!("the size changed from {} to {}", old.size, new.size)));
            }
            differences
        }
        _ if can_read(new_kind, old_kind) => Vec::new(),
        _ => vec![here(format!(
            "the type changed from {} to {}",
            old_kind.branch_name(),
            new_kind.branch_name()
        ))],
    }
}

fn here(text: String) -> Difference<Pair> {
    Difference::here("", text)
}

/// Simple types, and those that Avro converts.
fn can_read(new: &Kind, old: &Kind) -> bool {
    match new {
        Kind::Long => matches!(old, Kind::Int | Kind::Long),
        Kind::Float => matches!(old, Kind::Int | Kind::Long | Kind::Float),
        Kind::Double => matches!(old, Kind::Int | Kind::Long | Kind::Float | Kind::Double),
        Kind::Bytes | Kind::String => matches!(old, Kind::Bytes | Kind::String),
        Kind::Null | Kind::Boolean | Kind::Int => new.word() == old.word(),
        _ => false,
    }
}

/// Whether people would take them for the same branch, so that the reason lies inside.
fn are_alike(new: &Kind, old: &Kind) -> bool {
    match (new.named(), old.named()) {
        (Some(new), Some(old)) => have_same_name(new, old),
        (None, None) => new.word() == old.word(),
        _ => false,
    }
}

fn have_same_name(new: &Named, old: &Named) -> bool {
    new.name.simple == old.name.simple || new.aliases.contains(&old.name)
}

fn compare_names(new: &Named, old: &Named) -> Vec<Difference<Pair>> {
    if have_same_name(new, old) {
        return Vec::new();
    }
    let (new, old) = (quoted(&new.name.full()), quoted(&old.name.full()));
    vec![here(format!(
        "the name changed from {old} to {new}, which lacks the alias {old}"
    ))]
}

fn compare_fields(new: &Record, old: &Record, pairs: &mut Pairs<Pair>) -> Vec<Difference<Pair>> {
    pairs.spend(new.fields.len());
    let mut differences = Vec::new();
    for (name, field) in &new.fields {
        let aliases = field.aliases.iter().filter(|alias| *alias != name);
        let mut sources = std::iter::once(name)
            .chain(aliases)
            .filter_map(|name| old.fields.get(name));
        let place = || format!(".{}", quoted(name).trim_matches('"'));
        match (sources.next(), sources.next()) {
            (Some(source), None) => {
                let pair = (field.type_id, source.type_id);
                if !pairs.compatible(pair) {
                    differences.push(Difference::inside(place(), pair));
                }
            }
            (Some(_), Some(_)) => {
                differences.push(Difference::here(
                    place(),
                    "several older fields have its name or one of its aliases",
                ));
            }
            (None, _) if field.default.is_none() => {
                differences.push(Difference::here(place(), "the field is new and has no default"));
            }
            (None, _) => {}
        }
    }
    differences
}

fn compare_symbols(new: &Enum, old: &Enum) -> Option<Difference<Pair>> {
    let missing: Vec<&str> = old.symbols.difference(&new.symbols).map(String::as_str).collect();
    if missing.is_empty() || new.default.is_some() {
        return None;
    }
    Some(here(format!(
        "the enum lacks the symbols {} and has no default",
        quoted(&missing.join(", "))
    )))
}
