"""A log shipper reads only the status of a response, and must lose nothing."""

import json
import os
import re
import shutil
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from harness import Cluster, package, until
from support import QUICK, new_topic, post, records, values

GUIDE = Path(__file__).parent / "../../docs/guide/http.md"
KILLS = 6
LINES_PER_KILL = 20_000


def test_a_full_chunk_of_fluent_bit_fits_and_gets_a_short_response(shared):
    topic, count = new_topic(shared, partitions=3), 11_000 if QUICK else 80_000
    lines = [{"@timestamp": 1.5, "log": str(number).ljust(2_000_000 // count)} for number in range(count)]
    answer = post(shared.nodes[1], f"/topics/{topic}", records(lines), "json", **{"User-Agent": "Fluent-Bit"})
    assert answer == (200, {"stored": count, "failed": 0, "first_error": None})
    assert stored_count(shared.nodes[1], topic) == count


def stored_count(node, topic):
    answers = (node.request("GET", f"/topics/{topic}/partitions/{partition}/offsets") for partition in range(3))
    return sum(json.loads(text).get("end_offset", 0) for _, text in answers)


@pytest.mark.slow
def test_a_quota_delays_a_request_beyond_its_timeout_and_fails_no_record(impatient):
    topic, node = new_topic(impatient), impatient.nodes[1]
    impatient.run("quota set --client klamm-rest producer_byte_rate=150KiB")
    sent, started = [str(number).ljust(1000) for number in range(3000)], time.monotonic()
    assert post(node, f"/topics/{topic}", records(sent), "json")[0] == 200
    assert time.monotonic() - started > 5
    assert list(map(json.loads, values(impatient, topic))) == sent


@pytest.mark.slow
@pytest.mark.parametrize("partial", [200, 503])
def test_only_records_that_need_an_offline_partition_fail(partial):
    with Cluster(os.environ["KLAMM"], http_produce_timeout_ms=3000, http_produce_partial_status=partial) as cluster:
        cluster.run("topic create logs --partitions 3 --replication-factor 1")
        node = cluster.nodes[cluster.kill(package.leader("logs")).node % 3 + 1]
        until("partition 0 is offline", lambda: '"leader":-1' in node.request("GET", "/topics/logs/partitions/0")[1])
        status, answer = post(node, "/topics/logs", records(["x" * 300] * 5000), "json")
        assert (status, {outcome["partition"] for outcome in answer["offsets"]}) == (200, {1, 2})
        status, answer = post(node, "/topics/logs", {"records": [{"partition": 0}, {"partition": 1}]}, "json")
        assert (status, [outcome["error_code"] for outcome in answer["offsets"]]) == (partial, [50003, None])


@pytest.mark.slow
def test_chunks_that_wait_for_an_offline_partition_do_not_block_small_requests():
    with Cluster(os.environ["KLAMM"], memory_bytes_max=512 << 20) as cluster, ThreadPoolExecutor() as threads:
        cluster.run("topic create logs --partitions 1 --replication-factor 1")
        healthy, dead = new_topic(cluster), cluster.kill(package.leader("logs")).node
        node = cluster.nodes[dead % 3 + 1]
        chunks = [threads.submit(post, node, "/topics/logs", records(["x" * 1000] * 2000), "json") for _ in range(3)]
        for _ in range(30):
            assert post(node, f"/topics/{healthy}", records([1]), "json")[0] == 200
        cluster.start(dead)
        assert [chunk.result()[0] for chunk in chunks] == [200] * 3


def from_guide(language):
    return re.search(f"```{language}\n(.*?)```", GUIDE.read_text(), re.S)[1]


def syslog_ng(cluster):
    output = re.sub(
        r"localhost:708(\d)", lambda url: "{}:{}".format(*cluster.nodes[int(url[1]) + 1].http), from_guide("conf")
    )
    source = f'file("{cluster.folder}/lines" flags(no-parse) follow-freq(0.1) log-iw-size(20000))'
    path = f"log {{ source {{ {source}; }}; destination(klamm); flags(flow-control); }};"
    (cluster.folder / "conf").write_text(f"@version: 3.38\n{output}{path}")
    files = (f"--{option}={cluster.folder / option}" for option in ("persist-file", "pidfile", "control"))
    return ["--foreground", "--stderr", "--no-caps", f"--cfgfile={cluster.folder}/conf", *files]


def fluent_bit(cluster):
    output = from_guide("ini").replace("localhost", "127.0.0.1").replace("7080", str(cluster.nodes[1].http[1]))
    source = "[INPUT]\n    Name tail\n    Path lines\n    Read_from_Head on\n"
    (cluster.folder / "conf").write_text(f"[SERVICE]\n    scheduler.base 1\n    scheduler.cap 3\n{source}{output}")
    return ["--config", "conf"]


# No supported package source has Fluent Bit, so it runs only where somebody has installed it.
SHIPPERS = {"syslog-ng": syslog_ng} | ({"fluent-bit": fluent_bit} if shutil.which("fluent-bit") else {})


@pytest.mark.slow
@pytest.mark.parametrize("shipper", SHIPPERS)
def test_a_real_shipper_loses_no_line_under_a_quota_while_leaders_are_killed(shipper):
    if not shutil.which(shipper):
        pytest.skip(f"needs {shipper}")
    settings = {"memory_bytes_max": 512 << 20, "http_produce_partial_status": 503}
    with Cluster(os.environ["KLAMM"], **settings) as cluster, open(cluster.folder / "lines", "w") as lines:
        cluster.create_topic("logs", partitions=3)
        cluster.run("quota set --client klamm-rest producer_byte_rate=200KiB")
        cluster.spawn(shipper, *SHIPPERS[shipper](cluster))
        sent = [f"{number:0100}" for number in range(KILLS * LINES_PER_KILL)]
        for kill in range(KILLS):
            victim, start = cluster.find(package.leader("logs", kill % 3)).node, kill * LINES_PER_KILL

            def count(survivor=cluster.nodes[victim % 3 + 1]):
                return stored_count(survivor, "logs")

            before = count()
            print(*sent[start : start + LINES_PER_KILL], sep="\n", file=lines, flush=True)
            until("the shipper is writing", lambda before=before: count() > before)
            cluster.kill(victim)
            cluster.start(victim)
        # If one broker now leads every partition, its quota needs over a minute for the backlog.
        while (stored := count()) < len(sent):
            until("more records are stored", lambda: count() > stored)
        until("every line is stored", lambda: {json.loads(one)["log"] for one in values(cluster, "logs")} == set(sent))
        print(f"{shipper}: {len(sent)} lines, {count() - len(sent)} repeated")
        assert count() < 2 * len(sent)
