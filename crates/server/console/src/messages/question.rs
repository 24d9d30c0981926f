//! What somebody wants to see of a topic, and which offsets that means. Pure.

use std::str::FromStr;

use super::cursor::Cursor;
use super::filter::{Filter, FilterError};
use super::merge::{Order, Span};
use super::value::Format;
use crate::input::Asked;
use crate::refusal::Refusal;

const LIMIT: usize = 50;
const LIMIT_MAX: usize = 500;
/// More partitions need no choice.
const PARTITIONS_MAX: usize = 1000;

/// Where to begin.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum From {
    /// At the end, and from there back.
    #[default]
    Newest,
    Oldest,
    /// With the first records of this time or later.
    Time(i64),
    /// With this offset of a partition.
    Offset(i64),
    /// With the last records before this time, and from there back.
    BeforeTime(i64),
    /// With the last record before this offset of a partition, and from there back.
    BeforeOffset(i64),
}

impl FromStr for From {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<From, &'static str> {
        let number = |text: &str| text.parse::<i64>().ok().filter(|number| *number >= 0);
        let found = match text.split_once(':') {
            None if text == "newest" => Some(From::Newest),
            None if text == "oldest" => Some(From::Oldest),
            Some(("time", time)) => number(time).map(From::Time),
            Some(("offset", offset)) => number(offset).map(From::Offset),
            Some(("before-time", time)) => number(time).map(From::BeforeTime),
            Some(("before-offset", offset)) => number(offset).map(From::BeforeOffset),
            _ => None,
        };
        found.ok_or("expected newest, oldest, time:MILLISECONDS, offset:NUMBER, before-time:… or before-offset:…")
    }
}

pub struct Question {
    pub from: From,
    /// Goes on where an earlier answer ended. Replaces `from` and `partitions`.
    pub cursor: Option<Cursor>,
    /// Empty: all.
    pub partitions: Vec<i32>,
    pub limit: usize,
    /// Live, until the reader leaves.
    pub follow: bool,
    pub key: Format,
    pub value: Format,
    pub filter: Result<Option<Filter>, FilterError>,
}

/// What a partition's log holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Log {
    pub partition: i32,
    pub start: i64,
    pub end: i64,
    /// The first offset at the wanted time, if one is wanted and there is one.
    pub at_time: Option<i64>,
}

impl Question {
    pub fn read(asked: &Asked) -> Result<Question, Refusal> {
        let question = Question {
            from: asked.read("from")?.unwrap_or_default(),
            cursor: asked.read("cursor")?,
            partitions: asked.read_all("partition")?,
            limit: asked.read("limit")?.unwrap_or(LIMIT),
            follow: asked.read("follow")?.unwrap_or(false),
            key: asked.read("key")?.unwrap_or_default(),
            value: asked.read("value")?.unwrap_or_default(),
            filter: Filter::parse(asked.one("filter").unwrap_or_default()),
        };
        if question.partitions.len() > PARTITIONS_MAX {
            return Err(Refusal::bad(format!(
                "At most {PARTITIONS_MAX} partitions can be selected"
            )));
        }
        if !(1..=LIMIT_MAX).contains(&question.limit) {
            return Err(Refusal::bad(format!("The limit must be between 1 and {LIMIT_MAX}")));
        }
        let has_offset = matches!(question.from, From::Offset(_) | From::BeforeOffset(_));
        if has_offset && question.partitions.len() != 1 && question.cursor.is_none() {
            return Err(Refusal::bad("To seek to an offset, select exactly one partition"));
        }
        Ok(question)
    }

    pub fn order(&self) -> Order {
        match (&self.cursor, self.from) {
            (Some(cursor), _) => cursor.order,
            (None, From::Newest | From::BeforeTime(_) | From::BeforeOffset(_)) => Order::Newest,
            (None, _) => Order::Oldest,
        }
    }

    pub fn includes(&self, partition: i32) -> bool {
        match &self.cursor {
            Some(cursor) => cursor.positions.contains_key(&partition),
            None => self.partitions.is_empty() || self.partitions.contains(&partition),
        }
    }

    /// The offsets to look through.
    pub fn span(&self, log: Log) -> Span {
        let position = self
            .cursor
            .as_ref()
            .and_then(|cursor| cursor.positions.get(&log.partition));
        let (from, to) = match (self.order(), position) {
            (Order::Newest, position) => (
                log.start,
                position.map_or(self.beginning(log), |position| position.next),
            ),
            (Order::Oldest, Some(position)) => (position.next, log.end),
            (Order::Oldest, None) => (self.beginning(log), log.end),
        };
        let within = |offset: i64| offset.clamp(log.start, log.end.max(log.start));
        Span {
            partition: log.partition,
            from: within(from),
            to: within(to),
        }
    }

    /// The offset from which to follow: with the cursor of a page with the newest records, what came after that page.
    pub fn live(&self, log: Log) -> i64 {
        let position = self
            .cursor
            .as_ref()
            .and_then(|cursor| cursor.positions.get(&log.partition));
        let offset = position.map_or_else(|| self.beginning(log), |position| position.end);
        offset.clamp(log.start, log.end.max(log.start))
    }

    fn beginning(&self, log: Log) -> i64 {
        match self.from {
            From::Newest => log.end,
            From::Oldest => log.start,
            // A time after the last record means the end.
            From::Time(_) | From::BeforeTime(_) => log.at_time.unwrap_or(log.end),
            From::Offset(offset) | From::BeforeOffset(offset) => offset,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::cursor::PagePosition;
    use super::*;

    fn question(query: &[(&str, &str)]) -> Result<Question, Refusal> {
        let pairs = query
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        Question::read(&Asked(pairs.collect()))
    }

    #[test]
    fn where_to_read() {
        let log = |at_time| Log {
            partition: 3,
            start: 10,
            end: 20,
            at_time,
        };
        let cursor = |order, next, end| {
            let positions = [(3, PagePosition { next, end })].into();
            Cursor { order, positions }.to_string()
        };
        let (newest, oldest) = (cursor(Order::Newest, 15, 18), cursor(Order::Oldest, 17, 17));
        let deleted = cursor(Order::Oldest, 5, 5);
        let cases = [
            ("from", "newest", None, (10, 20), 20),
            ("from", "oldest", None, (10, 20), 10),
            ("from", "time:1000", Some(14), (14, 20), 14),
            ("from", "time:9999", None, (20, 20), 20),
            ("from", "offset:12", None, (12, 20), 12),
            ("from", "offset:99", None, (20, 20), 20),
            ("cursor", newest.as_str(), None, (10, 15), 18),
            ("cursor", oldest.as_str(), None, (17, 20), 17),
            ("cursor", deleted.as_str(), None, (10, 20), 10),
        ];
        for (name, value, at_time, (from, to), live) in cases {
            let question = question(&[(name, value), ("partition", "3")]).unwrap();
            let span = Span { partition: 3, from, to };
            assert_eq!(question.span(log(at_time)), span, "{value}");
            assert_eq!(question.live(log(at_time)), live, "{value}");
            assert!(question.includes(3) && !question.includes(4));
        }
    }

    #[test]
    fn what_is_wrong_is_named() {
        let cases = [
            ("from", "yesterday", "The parameter from: expected newest"),
            ("from", "offset:5", "To seek to an offset"),
            ("limit", "0", "The limit must be between 1 and 500"),
            ("limit", "501", "The limit must be"),
            ("key", "xml", "The parameter key: \"xml\" is not a valid format"),
            ("cursor", "?", "The parameter cursor: The cursor is not"),
            ("partition", "x", "The parameter partition"),
        ];
        for (name, value, expected) in cases {
            let refusal = question(&[(name, value)]).err().unwrap();
            assert!(refusal.message.starts_with(expected), "{}", refusal.message);
        }
        assert!(question(&[("filter", "header.x")]).unwrap().filter.is_err());
    }
}
