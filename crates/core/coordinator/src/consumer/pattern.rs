//! Subscriptions by pattern, in RE2's syntax. A pattern must match the whole topic name.
//!
//! Matching takes time linear in the length of the name, whatever the pattern. The length of a pattern and its compiled
//! size are limited. Topic names are ASCII, and so are classes like `\w`, as in RE2.
//!
//! While there are ACLs, a pattern finds only topics that every user with this pattern may see. Rules for
//! single hosts are applied to one host of each user.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_types::ErrorCode;
use regex::bytes::{Regex, RegexBuilder};

use super::apply::Transient;
use super::group::Timer;
use super::heartbeat::{Refusal, arm, consumer, put};
use super::member::Member;
use crate::call::Reader;
use crate::draft::Draft;
use crate::record::{ConsumerRegex, Record, RecordsOf};
use crate::topics::Topics;

/// Patterns are resolved again after this time even if no topic has changed, as in Kafka.
pub const REFRESH_INTERVAL: Duration = Duration::from_secs(600);

/// Longer patterns are refused, in bytes.
const LENGTH_MAX: usize = 8192;
/// The largest compiled size of a pattern.
const COMPILED_BYTES_MAX: usize = 512 * 1024;
const NESTING_MAX: u32 = 100;

/// A compiled pattern.
#[derive(Clone, Debug)]
pub struct Pattern(Regex);

impl Pattern {
    /// `None` if the syntax is wrong or the pattern too large.
    pub fn new(text: &str) -> Option<Pattern> {
        if text.len() > LENGTH_MAX {
            return None;
        }
        let text = unquote(text);
        // Compile it without the brackets first: an invalid pattern could become valid inside them.
        compile(&text)?;
        Some(Pattern(compile(&format!("\\A(?:{text})\\z"))?))
    }

    pub fn matches(&self, topic: &str) -> bool {
        self.0.is_match(topic.as_bytes())
    }

    /// The topics that match, sorted by name.
    pub fn resolve(&self, topics: &Topics) -> Vec<String> {
        topics
            .iter()
            .map(|(name, _)| name)
            .filter(|name| self.matches(name))
            .map(str::to_owned)
            .collect()
    }
}

fn compile(text: &str) -> Option<Regex> {
    let build = |unicode| {
        RegexBuilder::new(text)
            .unicode(unicode)
            .octal(true)
            .size_limit(COMPILED_BYTES_MAX)
            .dfa_size_limit(COMPILED_BYTES_MAX)
            .nest_limit(NESTING_MAX)
            .build()
    };
    // Classes like `\p{Greek}` need Unicode mode.
    build(false).or_else(|_| build(true)).ok()
}

/// Replaces `\Q…\E`, which RE2 reads as a literal but our engine does not know.
fn unquote(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(escape) = rest.find('\\') {
        let (before, escaped) = rest.split_at(escape);
        plain.push_str(before);
        if let Some(quoted) = escaped.strip_prefix("\\Q") {
            let (literal, after) = quoted.split_once("\\E").unwrap_or((quoted, ""));
            plain.push_str(&regex::escape(literal));
            rest = after;
        } else {
            let length = escaped.chars().take(2).map(char::len_utf8).sum();
            let (pair, after) = escaped.split_at(length);
            plain.push_str(pair);
            rest = after;
        }
    }
    plain.push_str(rest);
    plain
}

/// The tombstone of the member's old pattern, if no other member uses it.
pub(super) fn tombstone_of_pattern(draft: &mut Draft<'_>, member: &Member) -> Option<Record> {
    let pattern = member.pattern()?;
    let records = RecordsOf(draft.name());
    let group = consumer(draft)?;
    let last = group.index.patterns.get(pattern).is_none_or(|members| *members <= 1);
    (last && group.patterns.contains_key(pattern)).then(|| records.regex(pattern, None))
}

/// Resolves a pattern that is new to the group.
pub(super) fn add_pattern(draft: &mut Draft<'_>, text: &str) -> Result<(), Refusal> {
    let is_known = consumer(draft).is_some_and(|group| group.patterns.contains_key(text));
    if is_known {
        return Ok(());
    }
    let Some(pattern) = Pattern::new(text) else {
        return Err(Refusal::new(
            ErrorCode::InvalidRegularExpression,
            "the pattern is not valid, or too large",
        ));
    };
    let value = resolved(draft, text, &pattern);
    draft.record(RecordsOf(draft.name()).regex(text, Some(value)));
    if !consumer(draft).is_some_and(|group| group.timers.armed("", Timer::Patterns)) {
        arm(draft, "", Timer::Patterns, REFRESH_INTERVAL);
    }
    Ok(())
}

/// Patterns that no member uses any more once these members have left.
pub(super) fn orphaned_patterns(draft: &mut Draft<'_>, leaving: &BTreeSet<&str>) -> Vec<String> {
    let Some(group) = consumer(draft) else {
        return Vec::new();
    };
    let stay = group.members.iter().filter(|(id, _)| !leaving.contains(id.as_str()));
    let used: BTreeSet<&str> = stay.filter_map(|(_, member)| member.pattern()).collect();
    let unused = group.patterns.keys().filter(|pattern| !used.contains(pattern.as_str()));
    unused.cloned().collect()
}

/// Takes note of who a member is, if ACLs decide what its pattern finds. Returns whether the patterns must be
/// resolved again: because of a new user, or because the coordinator has changed since they were.
pub(super) fn hear(draft: &mut Draft<'_>, id: &str, reader: Option<&Reader>) -> bool {
    let topics = draft.topics;
    let Some(group) = consumer(draft).filter(|group| group.is_stranger(id, reader, topics)) else {
        return false;
    };
    let Some(pattern) = group.members.get(id).and_then(|member| member.pattern()) else {
        return false;
    };
    let pattern = pattern.to_owned();
    let (known, were_all) = group.readers_of(&pattern);
    let is_new = reader.is_some_and(|reader| !known.contains_key(reader.principal.as_str()));
    put(
        draft,
        Transient::Heard {
            member: id.to_owned(),
            reader: reader.cloned(),
        },
    );
    let are_all = consumer(draft).is_some_and(|group| group.readers_of(&pattern).1);
    is_new || (are_all && !were_all)
}

/// What the pattern finds now. Until all members with it have been heard, it finds nothing that it did not find before.
fn resolved(draft: &mut Draft<'_>, text: &str, pattern: &Pattern) -> ConsumerRegex {
    let (topics, timestamp) = (draft.topics, draft.at.wall.0);
    let mut found = pattern.resolve(topics);
    if topics.has_access_rules()
        && let Some(group) = consumer(draft)
    {
        let (readers, are_all) = group.readers_of(text);
        let before = group.patterns.get(text).into_iter().flat_map(|known| &known.topics);
        let before: BTreeSet<&String> = before.collect();
        found.retain(|topic| {
            (are_all || before.contains(topic)) && readers.values().all(|reader| topics.is_visible(topic, reader))
        });
    }
    ConsumerRegex {
        topics: found,
        version: topics.version(),
        timestamp,
    }
}

/// Resolves all patterns again, and records those that match other topics than before.
pub(super) fn resolve_patterns(draft: &mut Draft<'_>) {
    let Some(group) = consumer(draft) else {
        return;
    };
    let known: Vec<(String, Vec<String>)> = group
        .patterns
        .iter()
        .map(|(regex, value)| (regex.clone(), value.topics.clone()))
        .collect();
    for (regex, topics) in known {
        // A pattern that does not compile was written by another version. It keeps its topics.
        let Some(pattern) = Pattern::new(&regex) else {
            continue;
        };
        let value = resolved(draft, &regex, &pattern);
        if value.topics != topics {
            draft.record(RecordsOf(draft.name()).regex(&regex, Some(value)));
        }
    }
}
