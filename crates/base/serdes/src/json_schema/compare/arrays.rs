//! Arrays: schemas for all items, for the first ones, and for the rest.

use super::limits::compare_limits;
use super::{Differences, Judgement, NodeId};
use crate::comparison::Difference;
use crate::json_schema::{Arrays, Rest};

impl Judgement<'_> {
    pub fn compare_arrays(&mut self, old: &Arrays, new: &Arrays) -> Differences {
        let mut differences = compare_limits(["/minItems", "/maxItems"], old.count, new.count);
        differences.extend(compare_limits(
            ["/minContains", "/maxContains"],
            old.contains,
            new.contains,
        ));
        if new.unique && !old.unique {
            differences.push(Difference::here(
                "/uniqueItems",
                "older arrays may contain an item twice",
            ));
        }
        self.compare_optional("/items", old.items, new.items, &mut differences);
        for index in 0..old.first.len().max(new.first.len()) {
            let place = format!("/items/{index}");
            match (old.first.get(index), new.first.get(index)) {
                (Some(old), Some(new)) => self.compare_inner(&place, *old, *new, &mut differences),
                (Some(item), None) => self.compare_removed_item(&place, *item, new.rest, &mut differences),
                (None, Some(item)) => self.compare_added_item(&place, old.rest, *item, &mut differences),
                (None, None) => {}
            }
        }
        self.compare_rest(
            ["/additionalItems", "/unevaluatedItems"],
            old.rest,
            new.rest,
            &mut differences,
        );
        differences
    }

    fn compare_removed_item(&mut self, place: &str, old: NodeId, rest: Rest, differences: &mut Differences) {
        let new = self.pair.1;
        if self.is_open(rest, new) {
            return;
        }
        match self.schema_of_rest(rest, new) {
            Some(schema) => self.compare_inner(place, old, schema, differences),
            None if self.is_nothing(self.inner_old(old)) => {}
            None => differences.push(Difference::here(place, "the item is no longer allowed")),
        }
    }

    fn compare_added_item(&mut self, place: &str, rest: Rest, new: NodeId, differences: &mut Differences) {
        let old = self.pair.0;
        if self.is_open(rest, old) {
            if !self.is_anything(self.inner_new(new)) {
                let text = "the schema for this item is new, and older arrays may contain anything there";
                differences.push(Difference::here(place, text));
            }
        } else if let Some(schema) = self.schema_of_rest(rest, old) {
            self.compare_inner(place, schema, new, differences);
        }
    }
}
