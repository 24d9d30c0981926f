//! The image with the records decided so far, together with those records.

use std::collections::{BTreeMap, BTreeSet};

use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_metadata_records::metadata::{Cause, Decision, MetadataBatch, MetadataRecord};
use klamm_metadata_records::{BadField, Message};
use klamm_types::{BrokerEpoch, DirectoryId, ErrorCode, NodeId, Timestamp};

use crate::image::{ApplyError, Image};
use crate::record;

/// The longest evidence that a record may hold, in bytes.
const EVIDENCE_BYTES_MAX: usize = 120;
/// librdkafka retries a killed broker for about three seconds, and then backs off for up to ten.
pub(crate) const CLIENT_BACKOFF_MS: i64 = 15_000;

/// An image with pending records. Cheap to create and drop, because the image is shared until it changes.
#[derive(Clone, Debug)]
pub struct Overlay {
    image: Image,
    records: Vec<MetadataRecord>,
    bytes: usize,
    now: Timestamp,
    random: u64,
    broken: Option<ApplyError>,
    /// The replicas in each directory. They are counted once, when a placement first needs them.
    directory_loads: Option<BTreeMap<DirectoryId, usize>>,
    /// See [`crate::core::Settings::client_backoff_ms`].
    pub(crate) client_backoff_ms: i64,
}

impl Overlay {
    /// An overlay without records. `random` must be new for each overlay.
    pub fn new(image: &Image, now: Timestamp, random: u128) -> Overlay {
        Overlay {
            image: image.clone(),
            records: Vec::new(),
            bytes: 0,
            now,
            random: (random >> 64) as u64 ^ random as u64,
            broken: None,
            directory_loads: None,
            client_backoff_ms: CLIENT_BACKOFF_MS,
        }
    }

    /// The image with all records so far applied.
    pub fn image(&self) -> &Image {
        &self.image
    }

    /// The records so far.
    pub fn records(&self) -> &[MetadataRecord] {
        &self.records
    }

    /// Encoded size of the records so far.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The entry to propose. An error means that a decision produced a record that cannot be applied; the node must
    /// stop.
    pub fn into_batch(self) -> Result<MetadataBatch, ApplyError> {
        match self.broken {
            Some(error) => Err(error),
            None => Ok(MetadataBatch {
                records: self.records,
                decided_at_ms: self.now.0,
            }),
        }
    }

    /// Adds a record and applies it to the image, so that the next decision sees it.
    pub(crate) fn write(&mut self, message: Record) {
        let record = record(message);
        if let Err(error) = self.image.apply(&record) {
            self.broken.get_or_insert(error);
        }
        self.bytes += record.encoded_len();
        self.records.push(record);
    }

    pub(crate) fn now(&self) -> Timestamp {
        self.now
    }

    /// Whether `at` is less than `delay_ms` ago. It may lie in the future, if another controller's clock was ahead.
    pub(crate) fn is_within(&self, at: Timestamp, delay_ms: i64) -> bool {
        self.now.0.saturating_sub(at.0).saturating_abs() < delay_ms
    }

    pub(crate) fn decision(&self, why: Why<'_>) -> Decision {
        Decision {
            cause: why.cause.into(),
            evidence: truncated(why.evidence, EVIDENCE_BYTES_MAX),
            decided_at_ms: self.now.0,
            broker: why.broker.map(|broker| broker.0),
            last_contact_at_ms: why.last_contact.map(|at| at.0),
        }
    }

    /// The next random number (splitmix64, seeded when the overlay was created).
    pub(crate) fn random(&mut self) -> u64 {
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        mix(self.random)
    }

    pub(crate) fn random_u128(&mut self) -> u128 {
        (u128::from(self.random()) << 64) | u128::from(self.random())
    }

    /// Counts a new replica in the candidate that has the fewest, and returns that directory.
    pub(super) fn fill_emptiest(&mut self, candidates: &[DirectoryId]) -> Option<DirectoryId> {
        let loads = self.directory_loads.get_or_insert_with(|| {
            let mut loads = BTreeMap::new();
            for &id in self.image.partitions().flat_map(|(_, _, state)| &state.directories) {
                *loads.entry(id).or_default() += 1;
            }
            loads
        });
        let emptiest = *candidates.iter().min_by_key(|id| loads.get(id))?;
        *loads.entry(emptiest).or_default() += 1;
        Some(emptiest)
    }

    /// Checks that a request belongs to the broker's current registration.
    pub(crate) fn check_broker_epoch(&self, broker: NodeId, epoch: BrokerEpoch) -> Result<(), Refusal> {
        match self.image.broker(broker) {
            None => Err(Refusal::new(ErrorCode::BrokerIdNotRegistered, "")),
            Some(state) if state.epoch != epoch => Err(Refusal::new(
                ErrorCode::StaleBrokerEpoch,
                format!("the broker's epoch is {}, not {epoch}", state.epoch),
            )),
            Some(_) => Ok(()),
        }
    }
}

/// The output function of splitmix64.
pub(crate) fn mix(mut mixed: u64) -> u64 {
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// The longest prefix with at most `bytes_max` bytes.
pub(super) fn truncated(text: &str, bytes_max: usize) -> String {
    let mut end = text.len().min(bytes_max);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    text[..end].to_owned()
}

/// The reason for a decision.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Why<'a> {
    pub cause: Cause,
    /// What was observed, in a few words for display.
    pub evidence: &'a str,
    /// The broker that caused the decision.
    pub broker: Option<NodeId>,
    /// When that broker last worked, if it has stopped working.
    pub last_contact: Option<Timestamp>,
}

impl<'a> Why<'a> {
    pub fn new(cause: Cause, evidence: &'a str) -> Why<'a> {
        Why {
            cause,
            evidence,
            broker: None,
            last_contact: None,
        }
    }

    pub fn about(self, broker: NodeId) -> Why<'a> {
        Why {
            broker: Some(broker),
            ..self
        }
    }
}

/// A Kafka error code with a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Refusal {
    pub code: ErrorCode,
    pub text: String,
}

impl Refusal {
    /// An empty text is replaced by the default message of the code.
    pub fn new(code: ErrorCode, text: impl Into<String>) -> Refusal {
        let text: String = text.into();
        let text = if text.is_empty() {
            code.sentence().to_string()
        } else {
            text
        };
        Refusal { code, text }
    }

    pub fn number(&self) -> i32 {
        i32::from(self.code.code())
    }
}

/// The fields of a reply: error code and message; 0 and empty if the outcome is a success.
pub(crate) fn error_fields<T>(outcome: &Result<T, Refusal>) -> (i32, String) {
    match outcome {
        Ok(_) => (0, String::new()),
        Err(refusal) => (refusal.number(), refusal.text.clone()),
    }
}

impl From<BadField> for Refusal {
    fn from(error: BadField) -> Refusal {
        Refusal::new(ErrorCode::InvalidRequest, error.to_string())
    }
}

/// The keys that a request names more than once.
pub(super) fn repeated<K: Ord + Clone>(keys: impl IntoIterator<Item = K>) -> BTreeSet<K> {
    let mut seen = BTreeSet::new();
    keys.into_iter().filter(|key| !seen.insert(key.clone())).collect()
}
