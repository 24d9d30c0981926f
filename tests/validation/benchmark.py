"""Measures what schema validation and producing over HTTP cost, as ratios to a plain topic in the same round."""

import argparse
import http.client
import json
import statistics
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from functools import partial

from harness import Cluster, steal_ticks
from support import IDS, PAYLOADS, avro, b64, framed, new_topic, records, register

TEXTS = {"customer": "customer-0001234", "product": "a product with a name of average length", "city": "Innsbruck"}
NUMBERS = {"id": 123456789, "time": 1800000000000, "quantity": 3, "cents": 129900, "store": 42}
TYPES = dict.fromkeys(TEXTS, "string") | dict.fromkeys(NUMBERS, "long")
AVRO = {"type": "record", "name": "Sale", "fields": [{"name": name, "type": kind} for name, kind in TYPES.items()]}
SALE = avro(AVRO, TEXTS | NUMBERS)
HTTP_RECORDS, HTTP_CONNECTIONS = 100, 32


@contextmanager
def prepared(cluster: Cluster, settings: Mapping[str, str], payload: bytes = SALE) -> Iterator[str]:
    """A topic, and a file of the same name with a value for it."""
    topic = new_topic(cluster, settings, partitions=6)
    (cluster.folder / topic).write_bytes(framed(register(cluster.nodes[1], f"{topic}-value", AVRO), payload))
    yield topic
    cluster.delete_topic(topic)


def native(cluster: Cluster, count: int, settings: Mapping[str, str]) -> float:
    with prepared(cluster, settings) as topic:
        report = cluster.json(f"bench produce --topic {topic} --value-file {topic} --records {count}")
    assert report["failed"] == 0, report
    return float(report["records_per_second"])


def over_http(cluster: Cluster, count: int) -> float:
    body = json.dumps(records([b64(framed(1, SALE))] * HTTP_RECORDS)).encode()
    requests = count // HTTP_RECORDS // HTTP_CONNECTIONS

    def send(topic: str) -> None:
        with closing(http.client.HTTPConnection(*cluster.nodes[1].http)) as connection:
            for _ in range(requests):
                connection.request("POST", f"/topics/{topic}", body, {"Content-Type": "application/vnd.kafka.v2+json"})
                assert connection.getresponse().read().count(b'"error":null') == HTTP_RECORDS

    with prepared(cluster, {}) as topic, ThreadPoolExecutor(HTTP_CONNECTIONS) as threads:
        begun = time.monotonic()
        list(threads.map(send, [topic] * HTTP_CONNECTIONS))
        return requests * HTTP_RECORDS * HTTP_CONNECTIONS / (time.monotonic() - begun)


def native_flood(cluster: Cluster, count: int, payload: bytes) -> None:
    with prepared(cluster, PAYLOADS, payload) as topic:
        cluster.attempt(f"bench produce --topic {topic} --value-file {topic} --records {count}")


def latencies(cluster: Cluster, flood: Callable[[], object]) -> tuple[float, float]:
    """The 99th percentiles of a steady producer and of health checks, in milliseconds."""
    stop, checks = threading.Event(), []

    def repeat(action: Callable[[], object]) -> None:
        while not stop.wait(0.01):
            action()

    def check() -> None:
        begun = time.monotonic()
        assert cluster.nodes[1].request("GET", "/healthz")[0] == 200
        checks.append((time.monotonic() - begun) * 1000)

    with prepared(cluster, {}) as topic, ThreadPoolExecutor() as threads:
        running = [threads.submit(repeat, action) for action in (flood, check)]
        try:
            report = cluster.json(f"bench produce --topic {topic} --rate 1000 --records 6000 --producers 1")
        finally:
            stop.set()
        for one in running:
            one.result()
    return report["latency_ms"]["p99"], statistics.quantiles(checks, n=100)[98]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("klamm")
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--records", type=int, default=2_000_000)
    arguments, before = parser.parse_args(), steal_ticks()
    count, ratios = arguments.records, defaultdict(list)
    with Cluster(arguments.klamm) as cluster:
        for _ in range(arguments.rounds):
            ids, plain, payloads = (native(cluster, count, settings) for settings in (IDS, {}, PAYLOADS))
            for name, rate in [("ids", ids), ("Avro payloads", payloads), ("HTTP", over_http(cluster, count // 2))]:
                ratios[name].append(rate / plain)
            print(f"plain topic: {plain:.0f} records/s of {5 + len(SALE)} bytes", flush=True)
        for name, all_rounds in ratios.items():
            print(f"{name}: {statistics.median(all_rounds):.2f} ({min(all_rounds):.2f} to {max(all_rounds):.2f})")
        floods: dict[str, Callable[[], object]] = {
            "nothing": lambda: None,
            "valid records": partial(native_flood, cluster, count, SALE),
            "refused records": partial(native_flood, cluster, count, SALE[:-1]),
            "HTTP": partial(over_http, cluster, count // 2),
        }
        for name, flood in floods.items():
            print("beside {}: produce p99 {:.1f} ms, health p99 {:.1f} ms".format(name, *latencies(cluster, flood)))
    stolen, total = (now - then for now, then in zip(steal_ticks(), before, strict=True))
    print(f"steal time: {stolen / total:.1%}")


if __name__ == "__main__":
    main()
