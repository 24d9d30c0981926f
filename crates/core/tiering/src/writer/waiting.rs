//! Remembers roughly when each offset was committed. Record timestamps cannot tell, because producers choose them.

use klamm_types::{Offset, Timestamp};

const MARKS_MAX: usize = 64;

/// Each mark says that no offset below it, and at or above the previous mark, is much older than its time.
#[derive(Debug, Default)]
pub(super) struct Waiting {
    marks: Vec<(Offset, Timestamp)>,
}

impl Waiting {
    pub fn note(&mut self, high_watermark: Offset, time: Timestamp) {
        if self.marks.last().is_some_and(|&(end, _)| end >= high_watermark) {
            return;
        }
        self.marks.push((high_watermark, time));
        if self.marks.len() > MARKS_MAX {
            // Joins the two marks whose records are closest in time. The later records then seem a little older.
            let length = |first: &usize| self.marks[first + 2].1.0.saturating_sub(self.marks[*first].1.0);
            let first = (0..self.marks.len() - 2).min_by_key(length).unwrap_or(0);
            self.marks[first].0 = self.marks.remove(first + 1).0;
        }
    }

    pub fn forget_below(&mut self, offset: Offset) {
        self.marks.retain(|&(end, _)| end > offset);
    }

    /// Since when the record at this offset has been committed; `None` if it is not.
    pub fn since(&self, offset: Offset) -> Option<Timestamp> {
        self.marks.iter().find(|&&(end, _)| end > offset).map(|&(_, time)| time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_wait_takes_little_memory_and_never_seems_shorter() {
        let mut waiting = Waiting::default();
        for second in 0..10_000 {
            waiting.note(Offset(second + 1), Timestamp(second));
        }
        assert_eq!(waiting.marks.len(), MARKS_MAX);
        for offset in 0..10_000 {
            let since = waiting.since(Offset(offset)).unwrap().0;
            assert!((offset - 500..=offset).contains(&since), "{offset} since {since}");
        }
        assert_eq!(waiting.since(Offset(10_000)), None);
    }
}
