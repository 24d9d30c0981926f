"""Share groups on tiered topics, and readers that return after an unclean election has been tiered."""

import time

import topics
from confluent_kafka import AcknowledgeType, ShareConsumer, TopicPartition
from harness import TIMEOUT, until

REMOTE_ONLY = {"remote.storage.enable": "true", "local.retention.ms": 100, "retention.ms": -1}


def member(cluster, group, names):
    settings = {"bootstrap.servers": cluster.bootstrap, "group.id": group, "share.acknowledgement.mode": "explicit"}
    client = ShareConsumer(settings)
    client.subscribe(names)
    return client


def receive(client, decide=lambda number, count: AcknowledgeType.ACCEPT):
    """Polls once, and returns the topic, the number and the delivery count of each record."""
    deliveries = []
    for record in client.poll(0.1):
        assert not record.error(), record.error()
        number, count = int(record.value().split()[0]), record.delivery_count()
        client.acknowledge(record, decide(number, count))
        deliveries.append((record.topic(), number, count))
    if deliveries:
        assert not any(client.commit_sync().values())
    return deliveries


def test_a_queue_works_through_a_slow_store(store, start):
    cluster = start(nodes=1, **store.settings)
    topics.create(cluster, "old", settings=REMOTE_ONLY)
    topics.create(cluster, "live", settings={})
    topics.create(cluster, "dlq.old", settings={"errors.deadletterqueue.group.enable": "true"})
    producer, now = topics.producer(cluster), int(time.time() * 1000)
    for number in range(900):
        producer.produce("old", topics.value(number), timestamp=now - (7_200_000 if number < 400 else 1000))
    assert producer.flush(TIMEOUT) == 0
    topics.wait_until_tiered(cluster, "old", 900)
    cluster.run(
        "config alter --group workers share.auto.offset.reset=by_duration:PT1H"
        " errors.deadletterqueue.topic.name=dlq.old errors.deadletterqueue.copy.record.enable=true"
    )

    def decide(number, count):
        if number == 450:
            return AcknowledgeType.REJECT
        return AcknowledgeType.RELEASE if (number, count) == (460, 1) else AcknowledgeType.ACCEPT

    client, old, delays = member(cluster, "workers", ["old", "live"]), [], []
    with store.proxy.fault(method="GET", delay=2):
        deadline, sent_at = time.monotonic() + TIMEOUT, None
        while len(old) < 501:
            assert time.monotonic() < deadline, len(old)
            if sent_at is None:
                topics.write(cluster, "live", [0], using=producer)
                sent_at = time.monotonic()
            for topic, number, count in receive(client, decide):
                if topic == "old":
                    old.append((number, count))
                    continue
                # Until the group has its start offset, each fetch waits for that.
                delays += [time.monotonic() - sent_at] if old else []
                sent_at = None
        until("the dead letter is written", lambda: topics.watermarks(cluster, "dlq.old")[1] == 1)
    client.close()
    assert sorted(old) == sorted([(460, 2), *((number, 1) for number in range(400, 900))])
    assert len(delays) > 10 and max(delays) < 2, "no local record has waited for a GET"
    assert topics.read(cluster, "dlq.old") == [450]
    assert cluster.nodes[1].metric("klamm_coordinator_dead_letter_failures_total") == 0


def test_readers_notice_an_unclean_election_that_only_the_bucket_remembers(store, start):
    cluster, copy = start(**store.settings), start(nodes=1)
    settings = {"unclean.leader.election.enable": "true", "min.insync.replicas": 1, "retention.ms": -1}
    topics.create(cluster, "events", replicas=2, settings=settings)
    cluster.run("topic move events-0 --to 1,2")
    cluster.run("config alter --group workers share.auto.offset.reset=earliest")
    topics.write(cluster, "events", range(100))

    def replicas():
        partition = topics.producer(cluster).list_topics("events", TIMEOUT).topics["events"].partitions[0]
        return sorted(partition.replicas), sorted(partition.isrs)

    until("the move ends", lambda: replicas() == ([1, 2], [1, 2]))
    cluster.stop(2)
    topics.write(cluster, "events", range(100, 200))

    # Three kinds of reader get the records that only broker 1 has.
    client, deliveries = member(cluster, "workers", ["events"]), []
    until("the queue is empty", lambda: deliveries.extend(receive(client)) or len(deliveries) == 200)
    client.close()
    consumer = topics.consumer(cluster)
    consumer.assign([TopicPartition("events", 0, 199)])
    lost_epoch = consumer.poll(TIMEOUT).leader_epoch()
    consumer.close()
    copy.run(f"mirror create old --from {cluster.bootstrap} --topics events")
    copy.run("mirror status old --until-caught-up")
    copy.run("mirror pause old")

    cluster.kill(1)
    cluster.run("dev start 2")
    topics.write(cluster, "events", range(1000, 1300))
    cluster.start(1)
    cluster.run("topic alter events remote.storage.enable=true local.retention.ms=100")
    topics.wait_until_tiered(cluster, "events", 400, nodes=[1, 2])
    cluster.run("topic move events-0 --to 3")
    until("every replica is replaced", lambda: replicas() == ([3], [3]))

    consumer = topics.consumer(cluster)
    consumer.assign([TopicPartition("events", 0, 200, leader_epoch=lost_epoch)])
    error = consumer.poll(TIMEOUT).error()
    assert "log truncation detected" in error.str() and "broker end offset is 100" in error.str(), error
    consumer.close()

    client, deliveries = member(cluster, "workers", ["events"]), []
    until("the queue has the last record", lambda: deliveries.extend(receive(client)) or len(deliveries) >= 300)
    client.close()
    assert [number for _, number, _ in deliveries] == list(range(1000, 1300))

    copy.run("mirror resume old")
    until("the mirror stops", lambda: "100" in copy.attempt("mirror status old").stdout and has_failed(copy))
    assert topics.watermarks(copy, "events") == (0, 200)


def has_failed(copy):
    return "failed" in copy.attempt("mirror status old").stdout.lower()
