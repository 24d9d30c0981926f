"""Takes restore points, restores them, and finds their objects in a folder bucket."""

import json

from confluent_kafka import Producer, TopicPartition
from harness import TIMEOUT, until
from topics import consumer, producer, value, watermarks

REFUSED = 4
CHECK_FAILED = 5


def url(folder):
    return f"file://{folder}"


def back_up(cluster):
    """Takes a restore point, and returns its time."""
    turn_on(cluster)
    return cluster.json("backup now")["time_ms"]


def destroy(cluster):
    for node in cluster.nodes:
        cluster.kill(node)


def commit(cluster, group, topic, offset):
    client = consumer(cluster, **{"group.id": group})
    client.commit(offsets=[TopicPartition(topic, 0, offset)], asynchronous=False)
    client.close()


def committed(cluster, group, topic):
    client = consumer(cluster, **{"group.id": group})
    offset = client.committed([TopicPartition(topic, 0)], TIMEOUT)[0].offset
    client.close()
    return offset


def transactional(cluster, name):
    client = producer(cluster, **{"transactional.id": name, "transaction.timeout.ms": 120_000})
    client.init_transactions(TIMEOUT)
    client.begin_transaction()
    return client


def refusal(cluster, line):
    done = cluster.attempt(line)
    assert done.returncode == REFUSED, done
    return done.stdout + done.stderr


def is_read_only(cluster, topic):
    client, errors = Producer({"bootstrap.servers": cluster.bootstrap, "retries": 0}), []
    client.produce(topic, value(-1), on_delivery=lambda error, _: errors.append(error))
    client.flush(TIMEOUT)
    return errors[0] is not None and errors[0].name() == "POLICY_VIOLATION"


def tiered_objects(bucket):
    return sorted(bucket.glob("*/*/0/*.data"))


def is_current(standby, source, topic):
    status = standby.json("mirror status old")
    ends = [one["partitions"][0]["end_offset"] for one in status["topics"] if one["topic"] == topic]
    return ends == [watermarks(source, topic)[1]]


def turn_on(cluster, max_loss="1h", retention="1d"):
    """With the default, only the first point and those of `backup now` are taken."""
    cluster.run(f"config alter --cluster klamm.backup.retention.ms={retention} klamm.backup.max.loss.ms={max_loss}")


def status(cluster):
    return json.loads(cluster.attempt("--output=json backup status").stdout)


def points(bucket):
    return sorted(bucket.glob("*/cluster/points/*.point"))


def restored(start, bucket, tmp_path, nodes=1):
    target = start(nodes=nodes, bucket_url=f"file://{tmp_path}/target")
    target.run(f"cluster restore --from file://{bucket} --yes")
    return target


def backed_up(bucket):
    """The backup's objects that hold records."""
    return sorted([*bucket.glob("*/cluster/partitions/*/*/*.data"), *bucket.glob("*/cluster/packs/*.pack")])


def damage(paths, number):
    """Flips a bit of the record with this number. Returns the object that has the record."""
    record = value(number)
    # The byte before a value is the end of its length, so no longer number matches.
    path = next(path for path in paths if b"\x0f" + record in path.read_bytes())
    path.write_bytes(path.read_bytes().replace(b"\x0f" + record, b"\x0f" + record[:-1] + b"y"))
    return path


def wait_until_uploaded(cluster, topic, partition=0):
    command = f"topic tiers {topic}"
    until("the records are tiered", lambda: cluster.json(command)["partitions"][partition]["waiting"] == 0)


def wait_until_independent(cluster):
    until("the inherited objects are copied", lambda: not status(cluster)["inherited"])


def restart(cluster):
    """Empties the brokers' caches."""
    for node in cluster.nodes:
        cluster.stop(node)
        cluster.start(node)


def save_metadata(cluster, file):
    host, port = cluster.nodes[1].http
    cluster.run(f"quorum backup --to {file} --http {host}:{port}")


def recover_quorum(cluster, file):
    cluster.stop(1)
    start_with_recovered_quorum(cluster, file)


def start_with_recovered_quorum(cluster, file):
    node = cluster.nodes[1]
    [layout] = json.loads((node.folder.parent / "cluster.json").read_text())["nodes"]
    data = node.disks()[0]
    (data / "quorum").rename(file.with_name("lost-quorum"))
    cluster.run(f"quorum recover --data-dir {data} --node 1 --address {layout['grpc']} --from {file}")
    cluster.start(1)
