//! The intended differences, each with its reason. Any other difference is a bug.

use std::sync::LazyLock;

use crate::value::Difference;

/// One entry of `accepted.txt`: an explanation, and the differences that it covers.
pub struct Explained {
    pub title: &'static str,
    /// The lines that describe both systems and give the reason.
    pub description: Vec<&'static str>,
    differences: Vec<Accepted>,
}

/// An accepted difference: the beginning of the case's name, the field, Kafka's value and Klamm's value.
#[derive(Clone, Copy, Debug)]
pub struct Accepted {
    pub case: &'static str,
    field: &'static str,
    kafka: &'static str,
    klamm: &'static str,
}

/// The index of an entry, and of a difference within that entry.
pub type Place = (usize, usize);

/// Every accepted difference, as listed in `accepted.txt`, where the format is described.
pub static ACCEPTED: LazyLock<Vec<Explained>> = LazyLock::new(|| read(include_str!("accepted.txt")));

fn read(text: &'static str) -> Vec<Explained> {
    let (mut all, mut case) = (Vec::<Explained>::new(), "");
    for line in text.lines() {
        let entry = line.trim_start();
        match line.len() - entry.len() {
            _ if entry.is_empty() || entry.starts_with('#') => {}
            0 => all.push(Explained {
                title: line,
                description: Vec::new(),
                differences: Vec::new(),
            }),
            2 if entry.starts_with("> ") => {
                let explained = all.last_mut().expect("accepted.txt is read in a test");
                explained.description.push(&entry[2..]);
            }
            2 => case = if entry == "(any)" { "" } else { entry },
            _ => {
                let parts = entry
                    .split_once(": ")
                    .and_then(|(field, values)| Some((field, values.split_once(" => ")?)));
                let (field, (kafka, klamm)) = parts.expect("accepted.txt is read in a test");
                let field = if field == "(answer)" { "" } else { field };
                let explained = all.last_mut().expect("accepted.txt is read in a test");
                explained.differences.push(Accepted {
                    case,
                    field,
                    kafka,
                    klamm,
                });
            }
        }
    }
    all
}

/// Every accepted difference with its place.
pub fn places() -> impl Iterator<Item = (Place, Accepted)> {
    ACCEPTED.iter().enumerate().flat_map(|(entry, explained)| {
        let differences = explained.differences.iter().enumerate();
        differences.map(move |(number, difference)| ((entry, number), *difference))
    })
}

/// The entry that explains a difference, if there is one.
pub fn explanation(case: &str, found: &Difference) -> Option<Place> {
    places().find_map(|(place, accepted)| covers(accepted, case, found).then_some(place))
}

fn covers(accepted: Accepted, case: &str, found: &Difference) -> bool {
    let field = without_indexes(&found.field);
    let is_field = |wanted: &str| match (wanted.strip_prefix('*'), wanted.strip_suffix('*')) {
        (Some(end), _) => field.ends_with(end),
        (None, Some(begin)) => field.starts_with(begin),
        (None, None) => field == wanted,
    };
    let is_value = |wanted: &str, value: &str| match wanted.strip_suffix('*') {
        Some(begin) => value.starts_with(begin),
        None => wanted == value,
    };
    case.starts_with(accepted.case)
        && accepted.field.split('|').any(is_field)
        && is_value(accepted.kafka, &found.kafka)
        && is_value(accepted.klamm, &found.klamm)
}

fn without_indexes(field: &str) -> String {
    let mut inside = false;
    let keep = |letter: &char| {
        inside = (inside || *letter == '[') && *letter != ']';
        !inside && *letter != ']'
    };
    field.chars().filter(keep).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_entry_describes_klamm_and_gives_a_reason() {
        assert!(places().next().is_some(), "no entry lists a field");
        for explained in ACCEPTED.iter() {
            for label in ["Klamm: ", "Why: "] {
                let has_label = explained.description.iter().any(|line| line.starts_with(label));
                assert!(has_label, "{:?} has no line {label:?}", explained.title);
            }
        }
    }

    #[test]
    fn a_difference_is_covered_by_case_field_and_values() {
        let accepted = Accepted {
            case: "Produce: null",
            field: "responses.*|code",
            kafka: "no answer",
            klamm: "*",
        };
        let found = |field: &str, kafka: &str| Difference {
            field: field.into(),
            kafka: kafka.into(),
            klamm: "87".into(),
        };
        let covered = |case, field, kafka| covers(accepted, case, &found(field, kafka));
        assert!(covered(
            "Produce: null records",
            "responses[0].partitions[1].error_code",
            "no answer"
        ));
        assert!(covered("Produce: null records", "code", "no answer"));
        assert!(!covered("Produce: null records", "throttle_time_ms", "no answer"));
        assert!(!covered("Produce: null records", "responses[0].index", "3"));
        assert!(!covered("Produce: acks", "responses[0].index", "no answer"));
    }
}
