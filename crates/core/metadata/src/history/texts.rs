//! Texts that many entries share: evidence about one broker applies to all partitions that it led.
//!
//! A text has a number as long as entries refer to it. The number depends only on the texts that exist, so every node
//! assigns the same one.

use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Texts {
    by_number: BTreeMap<u32, Used>,
    numbers: BTreeMap<Arc<str>, u32>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Used {
    text: Arc<str>,
    /// How many entries refer to it.
    uses: u32,
}

impl Texts {
    /// The number of the text, with one more use; 0 for an empty text.
    pub fn hold(&mut self, text: &str) -> u32 {
        if text.is_empty() {
            return 0;
        }
        if let Some(&number) = self.numbers.get(text) {
            self.hold_again(number);
            return number;
        }
        let last = self.by_number.last_key_value().map_or(0, |(&number, _)| number);
        let number = if last < u32::MAX { last + 1 } else { self.first_gap() };
        self.insert(number, text);
        self.hold_again(number);
        number
    }

    fn first_gap(&self) -> u32 {
        let mut next = 1;
        for &number in self.by_number.keys() {
            if number != next {
                break;
            }
            next += 1;
        }
        next
    }

    /// Adds a text without uses. The entries that refer to it must follow.
    pub fn insert(&mut self, number: u32, text: &str) {
        let text: Arc<str> = Arc::from(text);
        self.numbers.insert(Arc::clone(&text), number);
        self.by_number.insert(number, Used { text, uses: 0 });
    }

    /// Adds a use and returns whether the text exists. 0 stands for no text and is always valid.
    pub fn hold_again(&mut self, number: u32) -> bool {
        match self.by_number.get_mut(&number) {
            Some(used) => {
                used.uses += 1;
                true
            }
            None => number == 0,
        }
    }

    /// Removes a use, because an entry that referred to the text was dropped.
    pub fn release(&mut self, number: u32) {
        let Some(used) = self.by_number.get_mut(&number) else {
            return;
        };
        used.uses -= 1;
        if used.uses == 0 {
            self.numbers.remove(&used.text);
            self.by_number.remove(&number);
        }
    }

    pub fn get(&self, number: u32) -> &str {
        self.by_number.get(&number).map_or("", |used| &used.text)
    }

    pub fn iter(&self) -> impl Iterator<Item = (u32, &str)> {
        self.by_number.iter().map(|(&number, used)| (number, &*used.text))
    }

    /// Whether the texts have exactly these numbers and use counts.
    pub fn are_used(&self, uses: &BTreeMap<u32, u32>) -> bool {
        let mine = self.by_number.iter().map(|(&number, used)| (number, used.uses));
        mine.eq(uses.iter().map(|(&number, &uses)| (number, uses)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_lives_as_long_as_it_is_used() {
        let mut texts = Texts::default();
        assert_eq!((texts.hold("a"), texts.hold(""), texts.hold("b")), (1, 0, 2));
        assert_eq!(texts.hold("a"), 1);
        texts.release(1);
        assert_eq!(texts.get(1), "a");
        texts.release(1);
        assert_eq!(texts.get(1), "");
        texts.release(0);
        // The highest existing number counts, not the highest one ever used.
        assert_eq!(texts.hold("c"), 3);
        texts.release(3);
        texts.release(2);
        assert_eq!(texts.hold("d"), 1);
        assert!(texts.are_used(&BTreeMap::from([(1, 1)])));
    }

    #[test]
    fn numbers_do_not_run_out() {
        let mut texts = Texts::default();
        texts.insert(u32::MAX, "last");
        texts.insert(1, "first");
        assert_eq!(texts.hold("another"), 2);
    }
}
