//! The properties that each builder reads. Java's name comes first in a row, and librdkafka's names follow.

use std::time::Duration;

use super::{Row, Value};
use crate::{
    Acks, AcquireMode, Assignor, ClientBuilder, Compression, CompressionLevel, ConsumerBuilder, GroupProtocol,
    Guarantee, IsolationLevel, KeyHash, OffsetReset, ProducerBuilder, ProducerRecord, PropertiesError,
    QueueConsumerBuilder, Topic,
};

type Outcome<T> = Result<T, PropertiesError>;

#[rustfmt::skip]
pub(super) const CLIENT: &[Row<ClientBuilder>] = &[
    (&["bootstrap.servers", "metadata.broker.list"], |b, v| Ok(bootstrap(b, v))),
    (&["client.id"], |b, v| Ok(b.client_id(v.text))),
    (&["request.timeout.ms", "socket.timeout.ms"], |b, v| Ok(b.request_timeout(v.millis()?))),
    (&["socket.connection.setup.timeout.ms"], |b, v| Ok(b.connect_timeout(v.millis()?))),
    (&["retry.backoff.ms"], |b, v| Ok(b.retry_backoff(v.millis()?))),
    (&["default.api.timeout.ms"], |b, v| Ok(b.api_timeout(v.millis()?))),
    (&["metadata.max.age.ms"], |b, v| Ok(b.metadata_max_age(v.millis()?))),
    (&["allow.auto.create.topics"], |b, v| Ok(b.auto_create_topics(v.flag()?))),
];

#[rustfmt::skip]
pub(super) const PRODUCER: &[Row<ProducerBuilder>] = &[
    (&["acks", "request.required.acks"], acks),
    (&["enable.idempotence"], idempotence),
    (&["retries", "message.send.max.retries"], retries),
    (&["compression.type", "compression.codec"], compression),
    (&["compression.gzip.level", "compression.zstd.level", "compression.level"], compression_level),
    (&["batch.size"], |b, v| Ok(b.batch_size(v.number::<usize>()?.max(1)))),
    (&["linger.ms", "queue.buffering.max.ms"], |b, v| Ok(b.linger(v.millis()?))),
    (&["max.request.size", "message.max.bytes"], request_size),
    (&["buffer.memory"], |b, v| Ok(b.buffer_memory(v.number()?))),
    (&["queue.buffering.max.kbytes"], |b, v| Ok(b.buffer_memory(v.kibibytes()?.min(u32::MAX as usize)))),
    (&["max.block.ms"], |b, v| Ok(b.max_block(v.millis()?))),
    (&["delivery.timeout.ms", "message.timeout.ms"], delivery_timeout),
    (&["max.in.flight.requests.per.connection", "max.in.flight"], |b, v| Ok(b.in_flight_max(v.number::<usize>()?.min(5)))),
    (&["partitioner"], partitioner),
    (&["partitioner.ignore.keys"], |b, v| Ok(if v.flag()? { spreading(b) } else { b })),
    (&["partitioner.class"], |_, v| Err(v.unsupported("pass a Partitioner to the builder"))),
    (&["sticky.partitioning.linger.ms"], |b, v| Ok(b.sticky_time_max(v.millis()?))),
    (&["transaction.timeout.ms"], |b, v| Ok(b.transaction_timeout(v.millis()?))),
    (&["transactional.id"], |_, v| Err(v.unsupported("remove the property, and pass its value to build_transactional"))),
];

#[rustfmt::skip]
pub(super) const CONSUMER: &[Row<ConsumerBuilder>] = &[
    (&["group.id"], |b, v| Ok(b.group(v.text))),
    (&["group.instance.id"], |b, v| Ok(b.group_instance_id(v.text))),
    (&["group.protocol"], group_protocol),
    (&["group.remote.assignor"], |b, v| Ok(b.group_remote_assignor(v.text))),
    (&["partition.assignment.strategy"], assignors),
    (&["session.timeout.ms"], |b, v| Ok(b.session_timeout(v.millis()?))),
    (&["heartbeat.interval.ms"], |b, v| Ok(b.heartbeat_interval(v.millis()?))),
    (&["max.poll.interval.ms"], |b, v| Ok(b.max_poll_interval(v.millis()?))),
    (&["auto.commit.interval.ms"], |b, v| Ok(b.auto_commit_interval(Some(v.millis()?)))),
    (&["enable.auto.commit"], auto_commit),
    (&["enable.auto.offset.store"], |b, v| Ok(b.store_offsets_manually(!v.flag()?))),
    (&["allow.auto.create.topics"], |b, v| Ok(b.auto_create_topics(v.flag()?))),
    (&["auto.offset.reset"], offset_reset),
    (&["isolation.level"], isolation),
    (&["client.rack"], |b, v| Ok(b.rack(v.text))),
    (&["fetch.min.bytes"], |b, v| Ok(b.fetch_bytes_min(v.number()?))),
    (&["fetch.max.bytes"], |b, v| Ok(b.fetch_bytes_max(v.number()?))),
    (&["fetch.max.wait.ms", "fetch.wait.max.ms"], |b, v| Ok(b.fetch_wait_max(v.millis()?))),
    (&["max.partition.fetch.bytes", "fetch.message.max.bytes"], |b, v| Ok(b.partition_fetch_bytes_max(v.number()?))),
    (&["max.poll.records"], |b, v| Ok(b.poll_records_max(v.number()?))),
    (&["queued.max.messages.kbytes"], |b, v| Ok(b.buffer_memory(v.kibibytes()?))),
    (&["enable.partition.eof"], partition_eof),
];

#[rustfmt::skip]
pub(super) const QUEUE: &[Row<QueueConsumerBuilder>] = &[
    (&["group.id"], |b, v| Ok(b.group(v.text))),
    (&["max.poll.records"], |b, v| Ok(b.prefetch_records_max(v.number()?))),
    (&["share.acquire.mode"], acquire_mode),
    (&["share.acknowledgement.mode"], acknowledgement_mode),
    (&["fetch.max.bytes"], |b, v| Ok(b.fetch_bytes_max(v.number()?))),
    (&["fetch.max.wait.ms", "fetch.wait.max.ms"], |b, v| Ok(b.fetch_wait_max(v.millis()?))),
    (&["queued.max.messages.kbytes"], |b, v| Ok(b.buffer_memory(v.kibibytes()?))),
];

fn acquire_mode(builder: QueueConsumerBuilder, value: Value<'_>) -> Outcome<QueueConsumerBuilder> {
    let choices = [
        ("batch_optimized", AcquireMode::BatchOptimized),
        ("record_limit", AcquireMode::RecordLimit),
    ];
    Ok(builder.acquire_mode(value.choice("batch_optimized or record_limit", &choices)?))
}

/// A program that relies on implicit acknowledgements would release every record.
fn acknowledgement_mode(builder: QueueConsumerBuilder, value: Value<'_>) -> Outcome<QueueConsumerBuilder> {
    if value.choice("explicit or implicit", &[("explicit", true), ("implicit", false)])? {
        Ok(builder)
    } else {
        Err(value.unsupported("call accept on each delivery"))
    }
}

fn bootstrap(mut builder: ClientBuilder, value: Value<'_>) -> ClientBuilder {
    value.text.clone_into(&mut builder.config.bootstrap);
    builder
}

/// As in Java, fewer acknowledgements turn idempotence off, unless the properties ask for idempotence.
fn acks(builder: ProducerBuilder, value: Value<'_>) -> Outcome<ProducerBuilder> {
    let choices = [
        ("all", Acks::All),
        ("-1", Acks::All),
        ("1", Acks::Leader),
        ("0", Acks::NoneUnsafe),
    ];
    Ok(match value.choice("all, -1, 0 or 1", &choices)? {
        Acks::All => builder.acks(Acks::All),
        fewer => builder.acks(fewer).guarantee(Guarantee::AtLeastOnce),
    })
}

fn idempotence(builder: ProducerBuilder, value: Value<'_>) -> Outcome<ProducerBuilder> {
    Ok(builder.guarantee(if value.flag()? {
        Guarantee::Idempotent
    } else {
        Guarantee::AtLeastOnce
    }))
}

/// Only `delivery_timeout` limits retries. A program turns them off to avoid duplicates, and that wish is kept.
fn retries(builder: ProducerBuilder, value: Value<'_>) -> Outcome<ProducerBuilder> {
    let may_duplicate = builder.config.guarantee == Guarantee::AtLeastOnce;
    Ok(if value.number::<u32>()? == 0 && may_duplicate {
        builder.guarantee(Guarantee::AtMostOnce)
    } else {
        builder
    })
}

fn compression(builder: ProducerBuilder, value: Value<'_>) -> Outcome<ProducerBuilder> {
    let choices = Compression::ALL.map(|codec| (codec.name(), codec));
    Ok(builder.compression(value.choice("none, gzip, snappy, lz4 or zstd", &choices)?))
}

/// Java has a level for each codec. librdkafka has one level, and -1 is its default.
fn compression_level(builder: ProducerBuilder, value: Value<'_>) -> Outcome<ProducerBuilder> {
    let level = value.number()?;
    let applies = match value.setting {
        "compression.zstd.level" => builder.config.compression == Compression::Zstd,
        "compression.gzip.level" => builder.config.compression == Compression::Gzip && level != -1,
        _ => level != -1,
    };
    Ok(if applies {
        builder.compression_level(CompressionLevel::Level(level))
    } else {
        builder
    })
}

/// Both clients let the request size limit the batch size.
fn request_size(builder: ProducerBuilder, value: Value<'_>) -> Outcome<ProducerBuilder> {
    let size = value.number()?;
    let batch_size = builder.config.batch_size.min(size);
    Ok(builder.request_size_max(size).batch_size(batch_size))
}

/// In librdkafka, zero means no limit.
fn delivery_timeout(builder: ProducerBuilder, value: Value<'_>) -> Outcome<ProducerBuilder> {
    let timeout = Some(value.millis()?).filter(|timeout| !timeout.is_zero());
    Ok(builder.delivery_timeout(timeout.unwrap_or(Duration::from_millis(i32::MAX as u64))))
}

fn partitioner(builder: ProducerBuilder, value: Value<'_>) -> Outcome<ProducerBuilder> {
    let (name, spreads_keyless) = value
        .text
        .strip_suffix("_random")
        .map_or((value.text, false), |name| (name, true));
    let hash = match name {
        "random" if !spreads_keyless => return Ok(spreading(builder)),
        "consistent" => KeyHash::Crc32,
        "murmur2" => KeyHash::Murmur2,
        "fnv1a" => KeyHash::Fnv1a,
        _ => return Err(value.invalid("random, or consistent, murmur2 or fnv1a with an optional _random")),
    };
    let always_hashing = move |record: &ProducerRecord, topic: &Topic| {
        Some(hash.partition_of(record.key.as_deref().unwrap_or_default(), topic))
    };
    Ok(if spreads_keyless {
        builder.partitioner(hash)
    } else {
        builder.partitioner(always_hashing)
    })
}

fn spreading(builder: ProducerBuilder) -> ProducerBuilder {
    builder.partitioner(|_: &ProducerRecord, _: &Topic| None)
}

fn group_protocol(builder: ConsumerBuilder, value: Value<'_>) -> Outcome<ConsumerBuilder> {
    let choices = [
        ("classic", GroupProtocol::Classic),
        ("consumer", GroupProtocol::Consumer),
    ];
    Ok(builder.group_protocol(value.choice("classic or consumer", &choices)?))
}

fn assignors(builder: ConsumerBuilder, value: Value<'_>) -> Outcome<ConsumerBuilder> {
    let assignor = |name: &str| match name.trim().trim_start_matches("org.apache.kafka.clients.consumer.") {
        "RangeAssignor" => Some(Assignor::Range),
        "RoundRobinAssignor" => Some(Assignor::RoundRobin),
        "CooperativeStickyAssignor" => Some(Assignor::CooperativeSticky),
        name => Assignor::from_name(name),
    };
    let assignors: Option<Vec<_>> = value.text.split(',').map(assignor).collect();
    Ok(
        builder
            .assignors(assignors.ok_or_else(|| value.invalid("a list of range, roundrobin and cooperative-sticky"))?),
    )
}

fn auto_commit(builder: ConsumerBuilder, value: Value<'_>) -> Outcome<ConsumerBuilder> {
    let interval = builder.group.auto_commit_interval.unwrap_or(Duration::from_secs(5));
    Ok(builder.auto_commit_interval(value.flag()?.then_some(interval)))
}

fn offset_reset(builder: ConsumerBuilder, value: Value<'_>) -> Outcome<ConsumerBuilder> {
    let earliest = ["earliest", "smallest", "beginning"].map(|name| (name, OffsetReset::Earliest));
    let latest = ["latest", "largest", "end"].map(|name| (name, OffsetReset::Latest));
    let error = ["none", "error"].map(|name| (name, OffsetReset::Error));
    Ok(builder.offset_reset(value.choice(
        "earliest, latest, none or error",
        &[&earliest[..], &latest, &error].concat(),
    )?))
}

fn isolation(builder: ConsumerBuilder, value: Value<'_>) -> Outcome<ConsumerBuilder> {
    let choices = [
        ("read_committed", IsolationLevel::ReadCommitted),
        ("read_uncommitted", IsolationLevel::ReadUncommitted),
    ];
    Ok(builder.isolation(value.choice("read_committed or read_uncommitted", &choices)?))
}

/// A program that waits for the end of a partition would never finish.
fn partition_eof(builder: ConsumerBuilder, value: Value<'_>) -> Outcome<ConsumerBuilder> {
    if value.flag()? {
        Err(value.unsupported("use Consumer::end_offsets and Consumer::has_reached"))
    } else {
        Ok(builder)
    }
}
