"""The bucket's settings, and what an outage of the store does to a cluster."""

import os
import subprocess

import pytest
import topics
from harness import TIMEOUT, free_ports, until
from s3_server import ACCESS_KEY_ID, SECRET_ACCESS_KEY


def assert_no_secret(cluster, *secrets):
    """Searches what a node describes, logs and stores."""
    texts = [cluster.run("config describe --broker 1 --all"), cluster.attempt("doctor").stdout]
    for node in cluster.nodes.values():
        texts += [node.log(), *(node.request("GET", path)[1] for path in ("/status", "/metrics"))]
        files = [path for path in (node.disks()[0] / "quorum").rglob("*") if path.is_file()]
        texts += [path.read_bytes().decode("latin-1") for path in files]
    assert not [secret for secret in secrets if any(secret in text for text in texts)]


@pytest.mark.parametrize(
    "outages",
    [
        pytest.param([{"status": 503}], id="overloaded", marks=pytest.mark.quick),
        pytest.param([{"hang": True}, {"status": 503}, {"status": 403}], id="hung-overloaded-denied"),
    ],
)
def test_an_outage_stops_only_uploads_and_old_reads(store, start, outages):
    cluster = start(**store.settings, bucket_request_timeout_ms=2000)
    topics.create(cluster, "events")
    topics.write(cluster, "events", range(3000))
    topics.wait_until_tiered(cluster, "events", 1000)
    end = 3000
    for outage in outages:
        with store.proxy.fault(**outage) as fault:
            topics.write(cluster, "events", range(end, end + 1200))
            end += 1200
            until("an upload meets the outage", lambda fault=fault: fault.hits)
            # Neither a failover nor a restart needs the store.
            leader = topics.leader(cluster, "events")
            cluster.kill(leader)
            assert topics.read(cluster, "events", end - 1200) == list(range(end - 1200, end))
            cluster.start(leader)
    topics.wait_until_tiered(cluster, "events", end - 1200)
    assert topics.read(cluster, "events") == list(range(end))
    assert_no_secret(cluster, ACCESS_KEY_ID, SECRET_ACCESS_KEY)


def test_broken_responses_lose_and_repeat_nothing(store, start):
    cluster = start(nodes=1, **store.settings)
    topics.create(cluster, "events")
    with store.proxy.fault(method="PUT", lose_response=True, times=8) as lost:
        topics.write(cluster, "events", range(3000))
        topics.wait_until_tiered(cluster, "events", 1000)
    with store.proxy.fault(method="GET", key=r"\.data$", cut_body=True, times=4) as cut:
        assert topics.read(cluster, "events") == list(range(3000))
    assert (lost.hits, cut.hits) == (8, 4)


def test_a_wrong_key_is_reported_and_can_be_replaced_without_a_restart(store, start, tmp_path):
    keys = tmp_path / "credentials"
    keys.write_text(f"[default]\naws_access_key_id = {ACCESS_KEY_ID}\naws_secret_access_key = wrong-secret\n")
    endpoint = store.settings["bucket_endpoint"]
    cluster = start(nodes=1, bucket_url=store.url, bucket_endpoint=endpoint, bucket_credentials_file=keys)
    topics.create(cluster, "events")
    topics.write(cluster, "events", range(3000))
    until("the log names the cause", lambda: "SignatureDoesNotMatch" in cluster.nodes[1].log())
    assert topics.local_start(cluster.nodes[1], "events") == 0
    assert_no_secret(cluster, ACCESS_KEY_ID, "wrong-secret")
    keys.write_text(keys.read_text().replace("wrong-secret", SECRET_ACCESS_KEY))
    topics.wait_until_tiered(cluster, "events", 1000)
    assert topics.read(cluster, "events") == list(range(3000))


def test_a_store_without_crc_checksums_gets_signed_uploads(store, start):
    with store.proxy.fault(method="PUT", status=400, times=1) as refused:
        cluster = start(nodes=1, **store.settings)
        topics.create(cluster, "events")
        topics.write(cluster, "events", range(3000))
        topics.wait_until_tiered(cluster, "events", 1000)
    assert refused.hits == 1
    assert topics.read(cluster, "events") == list(range(3000))


@pytest.mark.parametrize(
    ("settings", "advice"),
    [
        ("bucket_url=s3://id:hunter2@logs", "must not hold credentials"),
        ("bucket_url=http://127.0.0.1:9000/logs", "belongs in bucket_endpoint"),
        ("bucket_endpoint=http://id:hunter2@127.0.0.1:9000", "without credentials"),
        ("bucket_credentials=hunter2", "expected keys, environment"),
        ("bucket_secret_access_key=hunter2", "bucket_access_key_id is missing"),
        ("bucket_url=s3://logs bucket_endpoint=http://127.0.0.1:9000", "AWS_ACCESS_KEY_ID"),
    ],
)
def test_a_wrong_setting_stops_the_start_and_shows_no_secret(settings, advice, tmp_path):
    kafka, grpc, http = (f"127.0.0.1:{port}" for port in free_ports(3))
    node = [f"listeners=HOST://{kafka}", f"grpc_bind={grpc}", f"http_bind={http}", f"controllers=0@{grpc}"]
    command = [os.environ["KLAMM"], "server", *(f"--set={setting}" for setting in node + settings.split())]
    done = subprocess.run(command, cwd=tmp_path, env={}, capture_output=True, text=True, timeout=TIMEOUT)
    assert done.returncode != 0 and advice in done.stderr and "hunter2" not in done.stderr, done.stderr
