//! The headers of dead letters: where a record comes from, and why it could not be processed. Reads those of Kafka
//! Connect, Spring and share groups, writes those of Connect, and takes them off again. Pure.

use std::sync::Arc;

use klamm_record::Header;
use klamm_types::{Offset, PartitionId};

use crate::consumer::{ConsumerRecord, TopicPartition};
use crate::producer::ProducerRecord;

/// Kafka Connect's names begin with this. All of its values are text, numbers too.
const CONNECT: &str = "__connect.errors.";
/// Connect has no name for this one.
const CONNECT_TRIES: &str = "tries";

/// The prefix of the headers that brokers write for share groups (KIP-1191). Their values are text, like Connect's.
const SHARE: &str = "__dlq.errors.";
/// How far a producer's clock may be ahead of the broker that wrote the dead letter.
const CLOCK_SKEW_MS: i64 = 60_000;

/// Spring's names begin with one of these: the first one if a listener's error handler wrote the dead letter, the
/// others if the record went through retry topics.
const SPRING: [&str; 5] = [
    "kafka_dlt-",
    "kafka_original-",
    "kafka_exception-",
    "kafka_key-exception-",
    "retry_topic-",
];
const SPRING_TRIES: &str = "retry_topic-attempts";

/// Longer messages are cut, so that a record that just fitted into its topic fits into the dead-letter topic as well.
const MESSAGE_BYTES_MAX: usize = 2000;

/// Whose headers a dead letter has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum DeadLetterKind {
    /// Those of Kafka Connect's sink connectors, which this library writes as well. Share groups use the same format
    /// with other names; see [`DeadLetter::from_share_group`].
    Connect,
    /// Those of Spring for Apache Kafka.
    Spring,
}

/// What the headers of a dead letter say: which record failed, and why. A field is `None` if its header is missing or
/// can't be read.
///
/// ```
/// # use klamm_client::{ConsumerRecord, LeaderEpoch, Offset, PartitionId, Timestamp, TimestampType};
/// use klamm_client::DeadLetter;
///
/// # let failed = ConsumerRecord {
/// #     topic: "orders".into(), partition: PartitionId(3), offset: Offset(42), timestamp: Timestamp(1000),
/// #     timestamp_type: TimestampType::CreateTime, key: None, value: Some("{".into()), headers: Vec::new(),
/// #     leader_epoch: LeaderEpoch(0),
/// # };
/// let letter = DeadLetter::new(&failed, "billing::BadOrder", "the order has no customer");
/// let record = letter.to_record(&failed, "orders-dlt");
/// assert_eq!(record.value, failed.value);
/// assert_eq!(record.headers[0].key_text(), "__connect.errors.topic");
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeadLetter {
    pub kind: DeadLetterKind,
    /// Where the failed record was read.
    pub topic: Option<String>,
    pub partition: Option<PartitionId>,
    pub offset: Option<Offset>,
    /// The type of the error; in Java, its class. Of an error that Spring has wrapped, that of the cause.
    pub error: Option<String>,
    pub message: Option<String>,
    /// How often somebody tried to process the record.
    pub tries: Option<u32>,
    /// Who failed: a consumer group, or a connector.
    pub reader: Option<String>,
    /// Whether a broker wrote this dead letter for the share group named in `reader`.
    pub from_share_group: bool,
}

impl DeadLetter {
    /// Describes a record that could not be processed.
    pub fn new(failed: &ConsumerRecord, error: impl Into<String>, message: impl Into<String>) -> DeadLetter {
        DeadLetter {
            kind: DeadLetterKind::Connect,
            topic: Some(failed.topic.to_string()),
            partition: Some(failed.partition),
            offset: Some(failed.offset),
            error: Some(error.into()),
            message: Some(message.into()),
            tries: None,
            reader: None,
            from_share_group: false,
        }
    }

    /// Reads the headers of a dead letter. `None` if the record has none of them. Where a name is repeated, the last
    /// header counts: the record failed more than once.
    pub fn of(record: &ConsumerRecord) -> Option<DeadLetter> {
        let headers = Headers(&record.headers);
        let last = record.headers.iter().rfind(|header| kind_of(header).is_some())?;
        let letter = match kind_of(last)? {
            DeadLetterKind::Connect if is_share_header(last) => headers.share(),
            DeadLetterKind::Connect => headers.connect(),
            DeadLetterKind::Spring => headers.spring(),
        };
        Some(letter)
    }

    /// Where to read the failed record, if this dead letter has no copy of it. Share groups copy records only with
    /// `errors.deadletterqueue.copy.record.enable`. Complete such a dead letter before you replay it:
    ///
    /// ```
    /// # use klamm_client::{ConsumerRecord, DeadLetter, Offset, ProducerRecord, TopicPartition};
    /// # fn replay(mut letter: ConsumerRecord, read: fn(TopicPartition, Offset) -> ConsumerRecord) -> Option<ProducerRecord> {
    /// if let Some((partition, offset)) = DeadLetter::uncopied_origin(&letter) {
    ///     letter = DeadLetter::with_original(&letter, read(partition, offset))?;
    /// }
    /// Some(DeadLetter::replayed(&letter, "jobs"))
    /// # }
    /// ```
    pub fn uncopied_origin(record: &ConsumerRecord) -> Option<(TopicPartition, Offset)> {
        if record.key.is_some() || record.value.is_some() || !record.headers.iter().all(is_share_header) {
            return None;
        }
        let letter = DeadLetter::of(record)?;
        Some((TopicPartition::new(letter.topic?, letter.partition?.0), letter.offset?))
    }

    /// Adds the key, value and headers of the record at [`DeadLetter::uncopied_origin`] to a dead letter. `None` if
    /// `original` has another offset, or is more than a minute newer than the dead letter, as in a recreated topic.
    pub fn with_original(record: &ConsumerRecord, original: ConsumerRecord) -> Option<ConsumerRecord> {
        let (_, offset) = DeadLetter::uncopied_origin(record)?;
        let is_older = original.timestamp.0 <= record.timestamp.0.saturating_add(CLOCK_SKEW_MS);
        (original.offset == offset && is_older).then(|| ConsumerRecord {
            key: original.key,
            value: original.value,
            headers: [original.headers, record.headers.clone()].concat(),
            ..record.clone()
        })
    }

    /// The record to send to a dead-letter topic: key, value and headers of the failed one, followed by the headers of
    /// this dead letter. Their names are Connect's, whatever the kind. Its timestamp is the time at which it is sent, so
    /// that retention does not delete it at once.
    pub fn to_record(&self, failed: &ConsumerRecord, topic: impl Into<Arc<str>>) -> ProducerRecord {
        let own = [
            ("topic", self.topic.clone()),
            ("partition", self.partition.map(|partition| partition.0.to_string())),
            ("offset", self.offset.map(|offset| offset.0.to_string())),
            ("connector.name", self.reader.clone()),
            ("exception.class.name", self.error.clone()),
            ("exception.message", self.message.as_deref().map(shortened)),
            (CONNECT_TRIES, self.tries.map(|tries| tries.to_string())),
        ];
        let own = own
            .into_iter()
            .filter_map(|(name, value)| Some(Header::new(format!("{CONNECT}{name}"), value?)));
        ProducerRecord {
            topic: topic.into(),
            partition: None,
            timestamp: None,
            key: failed.key.clone(),
            value: failed.value.clone(),
            headers: failed.headers.iter().cloned().chain(own).collect(),
        }
    }

    /// The record to send to a topic again: key, value and headers of a dead letter, without the headers that make it
    /// one. In its original topic it goes to its original partition. Its timestamp is the time at which it is sent, so
    /// that retention does not delete it at once.
    pub fn replayed(record: &ConsumerRecord, topic: impl Into<Arc<str>>) -> ProducerRecord {
        let topic = topic.into();
        let origin = DeadLetter::of(record).filter(|letter| letter.topic.as_deref() == Some(&*topic));
        let kept = record.headers.iter().filter(|header| kind_of(header).is_none());
        ProducerRecord {
            topic,
            partition: origin.and_then(|letter| letter.partition),
            timestamp: None,
            key: record.key.clone(),
            value: record.value.clone(),
            headers: kept.cloned().collect(),
        }
    }
}

/// Whose header this is; `None` if it does not belong to a dead letter.
fn kind_of(header: &Header) -> Option<DeadLetterKind> {
    let begins = |prefix: &&str| header.key.starts_with(prefix.as_bytes());
    if begins(&CONNECT) || is_share_header(header) {
        Some(DeadLetterKind::Connect)
    } else if SPRING.iter().any(begins) {
        Some(DeadLetterKind::Spring)
    } else {
        None
    }
}

fn is_share_header(header: &Header) -> bool {
    header.key.starts_with(SHARE.as_bytes())
}

fn shortened(message: &str) -> String {
    if message.len() <= MESSAGE_BYTES_MAX {
        return message.to_owned();
    }
    let end = (0..=MESSAGE_BYTES_MAX).rev().find(|&end| message.is_char_boundary(end));
    format!("{}…", &message[..end.unwrap_or(0)])
}

struct Headers<'r>(&'r [Header]);

impl Headers<'_> {
    /// The value of the last header with one of these names.
    fn last(&self, names: &[&str]) -> Option<&[u8]> {
        let named = |header: &&Header| names.iter().any(|name| header.key == name.as_bytes());
        self.0.iter().rev().find(named)?.value.as_deref()
    }

    fn text(&self, names: &[&str]) -> Option<String> {
        let text = String::from_utf8_lossy(self.last(names)?).into_owned();
        Some(text).filter(|text| !text.is_empty())
    }

    fn connect(&self) -> DeadLetter {
        let text = |name: &str| self.text(&[&format!("{CONNECT}{name}")]);
        DeadLetter {
            kind: DeadLetterKind::Connect,
            topic: text("topic"),
            partition: text("partition").and_then(|text| partition(text.parse().ok()?)),
            offset: text("offset").and_then(|text| offset(text.parse().ok()?)),
            error: text("exception.class.name"),
            message: text("exception.message"),
            tries: text(CONNECT_TRIES).and_then(|text| text.parse().ok()),
            reader: text("connector.name"),
            from_share_group: false,
        }
    }

    fn share(&self) -> DeadLetter {
        let text = |name: &str| self.text(&[&format!("{SHARE}{name}")]);
        DeadLetter {
            kind: DeadLetterKind::Connect,
            topic: text("topic"),
            partition: text("partition").and_then(|text| partition(text.parse().ok()?)),
            offset: text("offset").and_then(|text| offset(text.parse().ok()?)),
            error: None,
            message: text("message"),
            tries: text("delivery.count").and_then(|text| text.parse().ok()),
            reader: text("group"),
            from_share_group: true,
        }
    }

    fn spring(&self) -> DeadLetter {
        // Without "dlt-", the names are those of retry topics.
        let either = |name: &str| [format!("kafka_dlt-{name}"), format!("kafka_{name}")];
        let text = |name: &str| self.text(&either(name).each_ref().map(String::as_str));
        let number = |name: &str| number(self.last(&either(name).each_ref().map(String::as_str))?);
        DeadLetter {
            kind: DeadLetterKind::Spring,
            topic: text("original-topic"),
            partition: number("original-partition").and_then(|found| partition(i32::try_from(found).ok()?)),
            offset: number("original-offset").and_then(offset),
            // The error itself is always the same one: a listener has failed.
            error: text("exception-cause-fqcn").or_else(|| text("exception-fqcn")),
            message: text("exception-message").or_else(|| text("key-exception-message")),
            tries: self.last(&[SPRING_TRIES]).and_then(spring_tries),
            reader: text("original-consumer-group"),
            from_share_group: false,
        }
    }
}

fn partition(number: i32) -> Option<PartitionId> {
    (number >= 0).then_some(PartitionId(number))
}

fn offset(number: i64) -> Option<Offset> {
    (number >= 0).then_some(Offset(number))
}

/// A big-endian number of 4 or 8 bytes. Programs in other languages that use Spring's names may write text instead.
fn number(value: &[u8]) -> Option<i64> {
    if let Ok(bytes) = <[u8; 4]>::try_from(value) {
        Some(i64::from(i32::from_be_bytes(bytes)))
    } else if let Ok(bytes) = <[u8; 8]>::try_from(value) {
        Some(i64::from_be_bytes(bytes))
    } else {
        std::str::from_utf8(value).ok()?.parse().ok()
    }
}

/// Spring counts the try that would come next. Old versions wrote a single byte.
fn spring_tries(value: &[u8]) -> Option<u32> {
    let next = match value {
        [byte] => i64::from(*byte),
        value => number(value)?,
    };
    u32::try_from(next - 1).ok().filter(|&tries| tries > 0)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use klamm_record::TimestampType;
    use klamm_types::{LeaderEpoch, Timestamp};

    use super::*;

    fn record(headers: Vec<Header>) -> ConsumerRecord {
        ConsumerRecord {
            topic: "orders".into(),
            partition: PartitionId(3),
            offset: Offset(42),
            timestamp: Timestamp(1000),
            timestamp_type: TimestampType::CreateTime,
            key: Some("customer 7".into()),
            value: None,
            headers,
            leader_epoch: LeaderEpoch(5),
        }
    }

    #[test]
    fn what_is_written_is_read_and_taken_off_again() {
        let failed = record(vec![Header::new("trace", "abc"), Header::null("trace")]);
        let letter = DeadLetter {
            tries: Some(5),
            reader: Some("billing".to_owned()),
            ..DeadLetter::new(&failed, "billing::BadOrder", "no customer")
        };
        let sent = letter.to_record(&failed, "orders-dlt");
        assert_eq!(sent.timestamp, None);
        assert_eq!((&sent.key, &sent.value), (&failed.key, &failed.value));
        let text = |header: &Header| (header.key_text().into_owned(), header.value.clone());
        let expected = [
            ("topic", "orders"),
            ("partition", "3"),
            ("offset", "42"),
            ("connector.name", "billing"),
            ("exception.class.name", "billing::BadOrder"),
            ("exception.message", "no customer"),
            ("tries", "5"),
        ];
        let expected = expected.map(|(name, value)| (format!("__connect.errors.{name}"), Some(Bytes::from(value))));
        assert_eq!(sent.headers[2..].iter().map(text).collect::<Vec<_>>(), expected);

        let read = ConsumerRecord {
            topic: "orders-dlt".into(),
            partition: PartitionId(0),
            offset: Offset(7),
            ..record(sent.headers)
        };
        assert_eq!(DeadLetter::of(&read), Some(letter));
        let expected = ProducerRecord {
            key: failed.key.clone(),
            headers: failed.headers.clone(),
            ..ProducerRecord::to("elsewhere")
        };
        assert_eq!(DeadLetter::replayed(&read, "elsewhere"), expected);
        let again = DeadLetter::replayed(&read, "orders");
        assert_eq!((&*again.topic, again.partition), ("orders", Some(PartitionId(3))));
        assert_eq!(DeadLetter::of(&failed), None);
    }

    /// As `DeadLetterPublishingRecoverer` writes them, first alone and then behind retry topics.
    #[test]
    fn headers_of_spring() {
        let number = |value: i64| value.to_be_bytes().to_vec();
        let headers = |prefix: &str| {
            vec![
                Header::new(format!("{prefix}original-topic"), "payments"),
                Header::new(format!("{prefix}original-partition"), vec![0, 0, 0, 9]),
                Header::new(format!("{prefix}original-offset"), number(1 << 40)),
                Header::new(format!("{prefix}original-timestamp"), number(1000)),
                Header::new("kafka_dlt-original-consumer-group", "billing"),
                Header::new(format!("{prefix}exception-fqcn"), "ListenerExecutionFailedException"),
                Header::new(format!("{prefix}exception-cause-fqcn"), "java.io.IOException"),
                Header::new(format!("{prefix}exception-message"), "Listener failed"),
            ]
        };
        let expected = DeadLetter {
            kind: DeadLetterKind::Spring,
            topic: Some("payments".to_owned()),
            partition: Some(PartitionId(9)),
            offset: Some(Offset(1 << 40)),
            error: Some("java.io.IOException".to_owned()),
            message: Some("Listener failed".to_owned()),
            tries: None,
            reader: Some("billing".to_owned()),
            from_share_group: false,
        };
        assert_eq!(DeadLetter::of(&record(headers("kafka_dlt-"))), Some(expected.clone()));
        let mut retried = headers("kafka_");
        retried.extend([2, 3, 4].map(|next| Header::new("retry_topic-attempts", vec![0, 0, 0, next])));
        let read = record(retried);
        let expected = DeadLetter {
            tries: Some(3),
            ..expected
        };
        assert_eq!(DeadLetter::of(&read), Some(expected));
        assert_eq!(DeadLetter::replayed(&read, "payments").headers, []);
    }

    #[test]
    fn the_last_failure_counts() {
        let header = |name: &str, value: &str| Header::new(format!("__connect.errors.{name}"), value.to_owned());
        let twice = record(vec![
            Header::new("kafka_dlt-original-topic", "first"),
            header("topic", "second"),
            header("offset", "1"),
            header("topic", "third"),
            header("offset", "2"),
            header("partition", "-1"),
            header("tries", "many"),
        ]);
        let letter = DeadLetter::of(&twice).unwrap();
        assert_eq!(letter.kind, DeadLetterKind::Connect);
        assert_eq!(
            (letter.topic.as_deref(), letter.offset),
            (Some("third"), Some(Offset(2)))
        );
        assert_eq!((letter.partition, letter.tries), (None, None));
    }

    #[test]
    fn long_messages_are_cut_between_characters() {
        let failed = record(Vec::new());
        let letter = DeadLetter::new(&failed, "Error", format!("a{}", "é".repeat(MESSAGE_BYTES_MAX)));
        let sent = letter.to_record(&failed, "orders-dlt");
        let message = sent.headers.last().and_then(|header| header.value.clone()).unwrap();
        let text = String::from_utf8(message.to_vec()).unwrap();
        assert!(
            text.ends_with("é…") && text.len() < MESSAGE_BYTES_MAX + 5,
            "{}",
            text.len()
        );
    }
}
