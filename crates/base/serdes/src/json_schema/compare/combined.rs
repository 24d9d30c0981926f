//! `allOf`, `anyOf` and `oneOf`, and schemas of different types.

use std::collections::VecDeque;

use super::{Differences, Judgement, NodeId};
use crate::comparison::Difference;
use crate::json_schema::{Criterion, Node, Shape};

/// Steps in the search for partners; many members could need far more.
const STEPS_MAX: usize = 10_000_000;

impl Judgement<'_> {
    /// At most one of them is a combination.
    pub fn compare_different(&mut self, old: &Node, new: &Node) -> Differences {
        let candidates: Vec<_> = match (&old.shape, &new.shape) {
            // What fits one member of `anyOf` fits it.
            (_, Shape::Combined(criterion, members)) if *criterion != Criterion::All || members.len() == 1 => {
                members.iter().map(|new| (self.pair.0, self.inner_new(*new))).collect()
            }
            // What fits `allOf` fits each member.
            (Shape::Combined(criterion, members), _) if *criterion == Criterion::All || members.len() == 1 => {
                members.iter().map(|old| (self.inner_old(*old), self.pair.1)).collect()
            }
            _ => Vec::new(),
        };
        let bytes = old.connect_bytes && new.connect_bytes;
        if bytes || matches!(old.shape, Shape::Nothing) || matches!(new.shape, Shape::Anything) {
            return Vec::new();
        }
        if candidates.iter().any(|pair| self.pairs.compatible(*pair)) {
            return Vec::new();
        }
        match candidates.as_slice() {
            [only] => vec![Difference::inside("", *only)],
            _ => vec![Difference::here(
                "",
                format!("the type changed from {} to {}", word(&old.shape), word(&new.shape)),
            )],
        }
    }

    pub fn compare_combined(
        &mut self,
        (old_criterion, old): (Criterion, &[NodeId]),
        (new_criterion, new): (Criterion, &[NodeId]),
    ) -> Differences {
        let same = old_criterion == new_criterion
            || new_criterion == Criterion::Any
            || old.len() == 1 && (new.len() == 1 || new_criterion == Criterion::One)
            || new.len() == 1 && old_criterion == Criterion::All;
        if !same {
            let text = format!("{} became {}", old_criterion.word(), new_criterion.word());
            return vec![Difference::here("", text)];
        }
        let mut differences = Vec::new();
        if new.len() > old.len() && new_criterion == Criterion::All {
            differences.push(Difference::here("/allOf", "values must match more schemas than before"));
        }
        if new.len() < old.len() && old_criterion != Criterion::All {
            let place = format!("/{}", old_criterion.word());
            differences.push(Difference::here(
                place,
                "there are fewer schemas to choose from than before",
            ));
        }
        let mut partners = Vec::with_capacity(old.len());
        for old in old {
            let pairs: Vec<_> = new.iter().map(|new| self.inner(*old, *new)).collect();
            let fits = (0..new.len()).filter(|index| self.pairs.compatible(pairs[*index]));
            partners.push(fits.collect::<Vec<usize>>());
            if self.pairs.is_exhausted() {
                return differences;
            }
        }
        let (matched, steps) = largest_matching(&partners, new.len());
        self.pairs.spend(steps);
        if matched < old.len().min(new.len()) {
            // Most often one member changed in its place.
            let changed = partners.iter().zip(new).position(|(partners, _)| partners.is_empty());
            differences.push(match changed {
                Some(index) => {
                    let place = format!("/{}/{index}", old_criterion.word());
                    Difference::inside(place, self.inner(old[index], new[index]))
                }
                None => {
                    let word = old_criterion.word();
                    Difference::here(
                        "",
                        format!("not every older schema of {word} has a new counterpart that is as permissive"),
                    )
                }
            });
        }
        differences
    }
}

impl Criterion {
    fn word(self) -> &'static str {
        match self {
            Criterion::All => "allOf",
            Criterion::Any => "anyOf",
            Criterion::One => "oneOf",
        }
    }
}

fn word(shape: &Shape) -> &'static str {
    match shape {
        Shape::Anything => "anything",
        Shape::Nothing => "nothing",
        Shape::Null => "null",
        Shape::Boolean => "boolean",
        Shape::String(_) => "string",
        Shape::Number(number) if number.integer => "integer",
        Shape::Number(_) => "number",
        Shape::Object(_) => "object",
        Shape::Array(_) => "array",
        Shape::Const(_) => "const",
        Shape::Enum(_) => "enum",
        Shape::Not(_) => "not",
        Shape::Conditional => "if",
        Shape::Combined(criterion, _) => criterion.word(),
    }
}

/// How many of one side can have a partner of their own on the other side, and the steps that this took. `partners`
/// holds the possible ones for each.
fn largest_matching(partners: &[Vec<usize>], others: usize) -> (usize, usize) {
    let mut steps = 0;
    let mut matched = 0;
    let mut partner_of_one: Vec<Option<usize>> = vec![None; partners.len()];
    let mut partner_of_other: Vec<Option<usize>> = vec![None; others];
    for start in 0..partners.len() {
        // From whom each of the others was asked for. Those that have a partner already ask theirs to look for another.
        let mut asked_by: Vec<Option<usize>> = vec![None; others];
        let mut open = VecDeque::from([start]);
        let mut free = None;
        while let Some(one) = open.pop_front().filter(|_| free.is_none()) {
            for other in &partners[one] {
                steps += 1;
                if asked_by[*other].is_none() {
                    asked_by[*other] = Some(one);
                    match partner_of_other[*other] {
                        Some(partner) => open.push_back(partner),
                        None => free = free.or(Some(*other)),
                    }
                }
            }
        }
        steps += others;
        matched += usize::from(free.is_some());
        // Everybody on the way back changes partners.
        while let Some(other) = free {
            let Some(one) = asked_by[other] else { break };
            partner_of_other[other] = Some(one);
            free = partner_of_one[one].replace(other);
        }
        if steps > STEPS_MAX {
            break;
        }
    }
    (matched, steps)
}

#[cfg(test)]
mod tests {
    use super::largest_matching;

    #[test]
    fn partners_change_so_that_more_have_one() {
        assert_eq!(largest_matching(&[vec![0, 1], vec![0]], 2).0, 2);
        assert_eq!(largest_matching(&[vec![0, 1], vec![0, 2], vec![0], vec![1]], 3).0, 3);
        assert_eq!(largest_matching(&[vec![0], vec![0]], 2).0, 1);
        assert_eq!(largest_matching(&[vec![], vec![]], 1).0, 0);
    }
}
