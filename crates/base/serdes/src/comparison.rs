//! Compares schemas whose parts may refer to each other in circles.
//!
//! Whether one part can read another depends on the parts inside. Each pair counts as compatible until it is shown not to
//! be; then the pairs that relied on it are judged again. So nothing recurses, however deep a schema is, and the result
//! doesn't depend on the order.

use std::collections::{HashMap, HashSet, VecDeque};
use std::hash::Hash;

/// Schemas of strangers may be made to need more.
const STEPS_MAX: usize = 5_000_000;
const PAIRS_MAX: usize = if cfg!(test) { 20_000 } else { 500_000 };
/// What is remembered of a pair, and of a pair after many others.
const DIFFERENCES_MAX: usize = 50;
const DIFFERENCES_TOTAL_MAX: usize = 100_000;
const MESSAGES_MAX: usize = 100;
const PLACE_BYTES_MAX: usize = 500;

/// Why one part can't read another.
#[derive(Debug)]
pub struct Difference<P> {
    /// Where inside the pair, beginning with a separator.
    place: String,
    cause: Cause<P>,
}

#[derive(Debug)]
enum Cause<P> {
    /// The end of a sentence that begins with the place.
    Here(String),
    Inside(P),
}

impl<P> Difference<P> {
    pub fn here(place: impl Into<String>, text: impl Into<String>) -> Difference<P> {
        Difference {
            place: place.into(),
            cause: Cause::Here(text.into()),
        }
    }

    pub fn inside(place: impl Into<String>, pair: P) -> Difference<P> {
        Difference {
            place: place.into(),
            cause: Cause::Inside(pair),
        }
    }
}

/// What is known of the pairs so far.
pub struct Pairs<P> {
    known: HashMap<P, Pair<P>>,
    waiting: VecDeque<P>,
    /// The pair that is being judged.
    judged: P,
    steps: usize,
    differences: usize,
}

struct Pair<P> {
    /// None as long as the pair counts as compatible.
    differences: Vec<Difference<P>>,
    /// Those that relied on this pair.
    relying: Vec<P>,
    waits: bool,
}

/// Why the pair `root` is incompatible, a sentence for each reason; none if it is compatible. `judge` looks at one pair
/// and asks [`Pairs::compatible`] for those inside. It MUST NOT find a pair compatible because another one is not.
pub fn compare<P: Copy + Eq + Hash>(root: P, judge: impl Fn(P, &mut Pairs<P>) -> Vec<Difference<P>>) -> Vec<String> {
    let mut pairs = Pairs {
        known: HashMap::new(),
        waiting: VecDeque::new(),
        judged: root,
        steps: 0,
        differences: 0,
    };
    pairs.compatible(root);
    while let Some(pair) = pairs.waiting.pop_front() {
        pairs.judged = pair;
        let differences = judge(pair, &mut pairs);
        if pairs.is_exhausted() {
            return vec!["The schemas are too large to be compared.".to_owned()];
        }
        pairs.settle(pair, differences);
    }
    pairs.explain(root)
}

impl<P: Copy + Eq + Hash> Pairs<P> {
    /// Whether a pair is compatible, as far as is known. If that changes, the pair that is being judged is judged again.
    pub fn compatible(&mut self, pair: P) -> bool {
        self.steps += 1;
        let known = self.known.entry(pair).or_insert_with(|| {
            self.waiting.push_back(pair);
            Pair {
                differences: Vec::new(),
                relying: Vec::new(),
                waits: true,
            }
        });
        if !known.differences.is_empty() {
            return false;
        }
        if known.relying.last() != Some(&self.judged) {
            known.relying.push(self.judged);
        }
        true
    }

    /// Counts other work, so that it is limited, too.
    pub fn spend(&mut self, steps: usize) {
        self.steps += steps;
    }

    /// Whoever judges stops then: the result is no longer used.
    pub fn is_exhausted(&self) -> bool {
        self.steps > STEPS_MAX || self.known.len() > PAIRS_MAX
    }

    fn settle(&mut self, pair: P, mut differences: Vec<Difference<P>>) {
        let Some(known) = self.known.get_mut(&pair) else { return };
        known.waits = false;
        if differences.is_empty() {
            return;
        }
        differences.truncate(if self.differences < DIFFERENCES_TOTAL_MAX {
            DIFFERENCES_MAX
        } else {
            1
        });
        differences.shrink_to_fit();
        self.differences += differences.len();
        known.differences = differences;
        for other in std::mem::take(&mut known.relying) {
            if let Some(other_known) = self.known.get_mut(&other)
                && other_known.differences.is_empty()
                && !other_known.waits
            {
                other_known.waits = true;
                self.waiting.push_back(other);
            }
        }
    }

    fn explain(&self, root: P) -> Vec<String> {
        let mut messages = Vec::new();
        let mut seen = HashSet::from([root]);
        let mut open = VecDeque::from([(String::new(), root)]);
        while let Some((outer, pair)) = open.pop_front() {
            for difference in self
                .known
                .get(&pair)
                .map(|known| known.differences.as_slice())
                .unwrap_or_default()
            {
                if messages.len() == MESSAGES_MAX {
                    return messages;
                }
                let outer = if outer.len() < PLACE_BYTES_MAX {
                    outer.as_str()
                } else {
                    "…"
                };
                let place = format!("{outer}{}", difference.place);
                match &difference.cause {
                    Cause::Here(text) => messages.push(sentence(&place, text)),
                    Cause::Inside(inner) if seen.insert(*inner) => open.push_back((place, *inner)),
                    Cause::Inside(_) => {}
                }
            }
        }
        messages
    }
}

fn sentence(place: &str, text: &str) -> String {
    let place = place.trim_start_matches('.');
    if !place.is_empty() {
        return format!("{place}: {text}.");
    }
    let mut rest = text.chars();
    let first = rest
        .next()
        .map(|letter| letter.to_uppercase().to_string())
        .unwrap_or_default();
    format!("{first}{}.", rest.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Judges numbers: `broken` ones are incompatible, the others need all those that `inside` names.
    fn judge(root: usize, inside: impl Fn(usize) -> Vec<usize>, broken: &[usize]) -> Vec<String> {
        compare(root, |pair, pairs| {
            if broken.contains(&pair) {
                return vec![Difference::here("", "it is broken")];
            }
            let inner = inside(pair).into_iter().filter(|inner| !pairs.compatible(*inner));
            inner
                .map(|inner| Difference::inside(format!(".{inner}"), inner))
                .collect()
        })
    }

    #[test]
    fn a_circle_is_compatible_until_something_in_it_is_not() {
        let circle = |pair: usize| vec![(pair + 1) % 3];
        assert_eq!(judge(0, circle, &[]), Vec::<String>::new());
        assert_eq!(judge(0, circle, &[2]), ["1.2: it is broken."]);
        assert_eq!(judge(0, circle, &[0]), ["It is broken."]);
        // 1 is judged before 3, which breaks it.
        let branches = |pair: usize| [vec![1, 2], vec![2], vec![1, 3], vec![]][pair].clone();
        assert_eq!(judge(0, branches, &[3]), ["2.3: it is broken."]);
    }

    #[test]
    fn the_work_is_limited() {
        assert_eq!(judge(0, |pair| vec![pair + 1], &[10_000]).len(), 1);
        assert_eq!(
            judge(0, |pair| vec![pair + 1], &[]),
            ["The schemas are too large to be compared."]
        );
    }
}
