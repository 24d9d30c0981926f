//! Whether everything that fits an older schema fits a newer one, by the rules of Confluent's registry.
//!
//! Its rules are cautious where an object is *open*, which means that it allows properties that the schema doesn't name:
//! older data may hold anything under a name that the new schema introduces.

mod arrays;
mod combined;
mod limits;
mod objects;

use super::{Node, NodeId, Nodes, Shape};
use crate::CompatibilityPolicy;
use crate::comparison::{self, Difference, Pairs};

/// A node of one of the two schemas.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Part {
    schema: Which,
    id: NodeId,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Which {
    Old,
    New,
}

/// Everything that fits the first part must fit the second. Inside `not` they belong to the other schema each.
type Pair = (Part, Part);
type Differences = Vec<Difference<Pair>>;

pub fn compare(old: &Nodes, new: &Nodes, policy: CompatibilityPolicy) -> Vec<String> {
    let root = (
        Part {
            schema: Which::Old,
            id: old.root,
        },
        Part {
            schema: Which::New,
            id: new.root,
        },
    );
    let comparison = Comparison { old, new, policy };
    comparison::compare(root, |pair, pairs| {
        Judgement {
            comparison: &comparison,
            pair,
            pairs,
        }
        .judge()
    })
}

struct Comparison<'a> {
    old: &'a Nodes,
    new: &'a Nodes,
    policy: CompatibilityPolicy,
}

impl<'a> Comparison<'a> {
    fn node(&self, part: Part) -> &'a Node {
        match part.schema {
            Which::Old => &self.old[part.id],
            Which::New => &self.new[part.id],
        }
    }
}

/// One pair, and what is known of the others.
struct Judgement<'a> {
    comparison: &'a Comparison<'a>,
    pair: Pair,
    pairs: &'a mut Pairs<Pair>,
}

impl Judgement<'_> {
    fn judge(mut self) -> Differences {
        let (old, new) = (self.comparison.node(self.pair.0), self.comparison.node(self.pair.1));
        match (&old.shape, &new.shape) {
            (Shape::Anything, Shape::Anything)
            | (Shape::Nothing, Shape::Nothing)
            | (Shape::Null, Shape::Null)
            | (Shape::Boolean, Shape::Boolean)
            | (Shape::Conditional, Shape::Conditional) => Vec::new(),
            (Shape::String(old), Shape::String(new)) => limits::compare_strings(old, new),
            (Shape::Number(old), Shape::Number(new)) => limits::compare_numbers(old, new),
            (Shape::Object(old), Shape::Object(new)) => self.compare_objects(old, new),
            (Shape::Array(old), Shape::Array(new)) => self.compare_arrays(old, new),
            (Shape::Const(old), Shape::Const(new)) if old == new => Vec::new(),
            (Shape::Const(_), Shape::Const(_)) => vec![Difference::here("", "the constant changed")],
            (Shape::Enum(old), Shape::Enum(new)) if old.is_subset(new) => Vec::new(),
            (Shape::Enum(_), Shape::Enum(_)) => vec![Difference::here("", "the enum lacks some of the older values")],
            (Shape::Not(old), Shape::Not(new)) => {
                let pair = (self.inner_new(*new), self.inner_old(*old));
                let differs = !self.pairs.compatible(pair);
                let text = "\"not\" excludes more values than before";
                if differs {
                    vec![Difference::here("/not", text)]
                } else {
                    Vec::new()
                }
            }
            (Shape::Combined(old_criterion, old), Shape::Combined(new_criterion, new)) => {
                self.compare_combined((*old_criterion, old), (*new_criterion, new))
            }
            _ => self.compare_different(old, new),
        }
    }

    fn inner_old(&self, id: NodeId) -> Part {
        Part {
            schema: self.pair.0.schema,
            id,
        }
    }

    fn inner_new(&self, id: NodeId) -> Part {
        Part {
            schema: self.pair.1.schema,
            id,
        }
    }

    fn inner(&self, old: NodeId, new: NodeId) -> Pair {
        (self.inner_old(old), self.inner_new(new))
    }

    /// Adds a difference at the place if the schemas there are incompatible.
    fn compare_inner(&mut self, place: &str, old: NodeId, new: NodeId, differences: &mut Differences) {
        let pair = self.inner(old, new);
        if !self.pairs.compatible(pair) {
            differences.push(Difference::inside(place, pair));
        }
    }

    /// Taking a schema away is fine, adding one is not.
    fn compare_optional(
        &mut self,
        place: &str,
        old: Option<NodeId>,
        new: Option<NodeId>,
        differences: &mut Differences,
    ) {
        match (old, new) {
            (Some(old), Some(new)) => self.compare_inner(place, old, new, differences),
            (None, Some(_)) => differences.push(Difference::here(place, "the schema is new here")),
            (_, None) => {}
        }
    }

    fn is_lenient(&self) -> bool {
        self.comparison.policy == CompatibilityPolicy::Lenient
    }

    fn is_anything(&self, part: Part) -> bool {
        matches!(self.comparison.node(part).shape, Shape::Anything)
    }

    fn is_nothing(&self, part: Part) -> bool {
        matches!(self.comparison.node(part).shape, Shape::Nothing)
    }
}
