//! Producer settings.

use std::time::Duration;

use klamm_record::{Compression, CompressionLevel};

/// Which replicas must have a batch before it counts as delivered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Acks {
    /// All in-sync replicas, and at least `min.insync.replicas` of them. The default, and the only setting that
    /// survives the loss of a broker.
    #[default]
    All,
    /// Only the leader. Acknowledged records are lost if it fails before its followers have copied them.
    Leader,
    /// None. A batch counts as delivered, with offset -1, once it is written to the connection.
    NoneUnsafe,
}

impl Acks {
    pub(super) fn code(self) -> i16 {
        match self {
            Acks::All => -1,
            Acks::Leader => 1,
            Acks::NoneUnsafe => 0,
        }
    }
}

/// What to do with a batch that may or may not have been written, because the connection was lost or the broker timed
/// out while waiting for its replicas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Guarantee {
    /// The batch is sent again with the same sequence number, by which brokers recognise duplicates. No duplicates, and
    /// no changes of order. The default; needs [`Acks::All`].
    #[default]
    Idempotent,
    /// The batch fails with an error that says that it may have been written. No duplicates.
    AtMostOnce,
    /// The batch is sent again, and may be written twice.
    AtLeastOnce,
}

/// Settings of a [`Producer`](crate::Producer). With the defaults no acknowledged record is lost or duplicated.
/// Set them with a [`ProducerBuilder`](crate::ProducerBuilder).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProducerConfig {
    /// Default [`Acks::All`].
    pub acks: Acks,
    /// Default [`Guarantee::Idempotent`].
    pub guarantee: Guarantee,
    /// Default: none. A topic's `compression.type` may override it.
    pub compression: Compression,
    /// Default: the codec's own level.
    pub compression_level: CompressionLevel,
    /// A batch is full at this many bytes, estimated after compression. Default 64 KiB. A larger record gets a batch of
    /// its own.
    pub batch_size: usize,
    /// How long a batch that is not full waits for more records. Default 0: it is sent as soon as the broker can take
    /// another request, so batches grow under load. Higher values make larger batches and add latency.
    pub linger: Duration,
    /// Largest size of a request, and of a record, in bytes. Default 1 MiB. The producer splits a batch that the
    /// broker refuses because of `max.message.bytes`.
    pub request_size_max: usize,
    /// Bytes of undelivered records. Default 32 MiB. When the buffer is full, [`Producer::send`](crate::Producer::send)
    /// waits.
    pub buffer_memory: usize,
    /// How long [`Producer::send`](crate::Producer::send) may wait for buffer space or for the topic's metadata.
    /// Default 60 s.
    pub max_block: Duration,
    /// Time limit from `send` to success or failure, including retries. Default 120 s.
    pub delivery_timeout: Duration,
    /// Unanswered requests per broker. Default 5.
    pub in_flight_max: usize,
}

impl Default for ProducerConfig {
    fn default() -> ProducerConfig {
        ProducerConfig {
            acks: Acks::All,
            guarantee: Guarantee::Idempotent,
            compression: Compression::None,
            compression_level: CompressionLevel::Default,
            batch_size: 64 * 1024,
            linger: Duration::ZERO,
            request_size_max: 1024 * 1024,
            buffer_memory: 32 * 1024 * 1024,
            max_block: Duration::from_secs(60),
            delivery_timeout: Duration::from_secs(120),
            in_flight_max: 5,
        }
    }
}

/// Settings that are out of range or contradict each other. No producer was started.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProducerConfigError {
    #[error("an idempotent producer needs acks=all; choose another guarantee to use fewer acks")]
    IdempotenceNeedsAllAcks,
    #[error("the batch size must be at least 1 byte and not above the request size of {request_size_max} bytes")]
    BatchSize { request_size_max: usize },
    #[error("the buffer of {buffer_memory} bytes must hold at least one request of {request_size_max} bytes")]
    BufferMemory {
        buffer_memory: usize,
        request_size_max: usize,
    },
    #[error("a request may not be larger than 64 MiB")]
    RequestSize,
    #[error("between 1 and 5 requests may be in flight: brokers recognise duplicates only among the last 5 batches")]
    InFlight,
}

const REQUEST_SIZE_MAX: usize = 64 * 1024 * 1024;

impl ProducerConfig {
    pub(super) fn validate(&self) -> Result<(), ProducerConfigError> {
        let request_size_max = self.request_size_max;
        if self.guarantee == Guarantee::Idempotent && self.acks != Acks::All {
            return Err(ProducerConfigError::IdempotenceNeedsAllAcks);
        }
        if request_size_max > REQUEST_SIZE_MAX {
            return Err(ProducerConfigError::RequestSize);
        }
        if self.batch_size == 0 || self.batch_size > request_size_max {
            return Err(ProducerConfigError::BatchSize { request_size_max });
        }
        if self.buffer_memory < request_size_max || u32::try_from(self.buffer_memory).is_err() {
            return Err(ProducerConfigError::BufferMemory {
                buffer_memory: self.buffer_memory,
                request_size_max,
            });
        }
        if !(1..=5).contains(&self.in_flight_max) {
            return Err(ProducerConfigError::InFlight);
        }
        Ok(())
    }
}
