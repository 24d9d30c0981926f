"""Moves four applications from Apache Kafka to Klamm, and checks that each processes every order exactly once."""

import argparse
import contextlib
import shlex
import textwrap
from dataclasses import dataclass, field
from pathlib import Path

from move import records
from move.clusters import NEWEST_KAFKA, TIMEOUT_SECONDS, Cluster, say, scratch, start_kafka, start_klamm, until
from move.java import Driver, start_driver

ORDERS_PER_STEP = 1000


@dataclass
class Shop:
    """The applications, and the state that they keep outside the cluster."""

    folder: Path
    java: Driver | None
    orders: int = 0
    shipped: list[records.Record] = field(default_factory=list)
    archived: list[records.Record] = field(default_factory=list)

    def take_orders(self, cluster: Cluster) -> None:
        """An aborted transaction comes first, so that a copy of only the visible records would have other offsets."""
        producer = records.transactional_producer(cluster, "checkout")
        for finish in (producer.abort_transaction, producer.commit_transaction):
            producer.begin_transaction()
            records.write(producer, "orders", range(self.orders, self.orders + ORDERS_PER_STEP))
            finish(TIMEOUT_SECONDS)
        self.orders += ORDERS_PER_STEP
        self.wait_for(cluster, "orders")
        say(f"  the producer has written {self.orders} orders in all")

    def process_orders(self, cluster: Cluster) -> None:
        self.shipped += records.read_in_group(cluster, "orders", "shipping")
        say(f"  the consumer group has shipped {len(self.shipped)}")
        checkpoint = {record.partition: record.offset + 1 for record in self.archived}
        self.archived += records.read(cluster, "orders", checkpoint)
        say(f"  the consumer with its own checkpoint {checkpoint or '(empty)'} has archived {len(self.archived)}")
        if self.java:
            # An empty state directory makes Streams restore its store from the changelog topic.
            self.java.do("start-streams", cluster, self.folder / f"streams-{self.orders}")
            self.wait_for(cluster, "order-count")
            self.java.do("stop-streams", cluster)
        else:
            invoice_in_a_transaction(cluster)
        self.wait_for(cluster, "invoices")
        say(f"  {'Kafka Streams (exactly_once_v2)' if self.java else 'the transactional consumer'} has invoiced them")

    def wait_for(self, cluster: Cluster, topic: str) -> None:
        until(f"{topic} has {self.orders} records", lambda: len(records.read(cluster, topic)) >= self.orders)

    def check(self, cluster: Cluster) -> None:
        results = {"shipped": self.shipped, "archived": self.archived, "invoiced": records.read(cluster, "invoices")}
        for verb, processed in results.items():
            assert records.numbers_of(processed) == list(range(self.orders)), f"not every order was {verb} exactly once"
        if self.java:
            counts = records.numbers_of(records.read(cluster, "order-count"))
            assert counts == list(range(1, self.orders + 1)), "not every order was counted exactly once"


def invoice_in_a_transaction(cluster: Cluster) -> None:
    producer = records.transactional_producer(cluster, "invoicing")
    with records.consumer(cluster, "invoicing") as consumer:
        consumer.subscribe(["orders"])
        producer.begin_transaction()
        records.write(producer, "invoices", records.numbers_of(records.drain(consumer)))
        positions = consumer.position(consumer.assignment())
        producer.send_offsets_to_transaction(positions, consumer.consumer_group_metadata(), TIMEOUT_SECONDS)
        producer.commit_transaction(TIMEOUT_SECONDS)


def show(cluster: Cluster, *arguments: str) -> None:
    say(f"$ klamm {shlex.join(arguments)}")
    print(textwrap.indent(cluster.run(*arguments), " " * 12), flush=True)


def move(shop: Shop, old: Cluster, new: Cluster) -> None:
    for topic in ("orders", "invoices", "order-count"):
        old.create_topic(topic, 3)
    say("The applications run on the old cluster.")
    shop.take_orders(old)
    show(new, "mirror", "create", "old", "--from", old.bootstrap, "--dry-run")
    show(new, "mirror", "create", "old", "--from", old.bootstrap)
    shop.take_orders(old)
    shop.process_orders(old)
    say("The consumers stop before the producer, so some orders are left for the new cluster.")
    shop.take_orders(old)
    show(new, "mirror", "status", "old")
    show(new, "mirror", "promote", "old")
    show(new, "mirror", "verify", "old")
    say("The applications start on the new cluster. Only bootstrap.servers has changed.")
    shop.take_orders(new)
    shop.process_orders(new)
    shop.check(new)
    print(f"verdict: each application processed each of the {shop.orders} orders exactly once")


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/demo-move-from-kafka", description=__doc__)
    parser.add_argument("klamm", help=argparse.SUPPRESS)
    parser.add_argument("--short", action="store_true", help="move from Klamm to Klamm, without Java")
    options = parser.parse_args()
    with scratch() as folder, contextlib.ExitStack() as running:
        say(f"Starting the old cluster ({'Klamm' if options.short else f'Kafka {NEWEST_KAFKA}'}) and the new one.")
        old: Cluster
        if options.short:
            old, java = running.enter_context(start_klamm(options.klamm, folder / "old")), None
        else:
            old = running.enter_context(start_kafka(options.klamm, NEWEST_KAFKA))
            java = running.enter_context(start_driver(folder))
        move(Shop(folder, java), old, running.enter_context(start_klamm(options.klamm, folder / "new")))


if __name__ == "__main__":
    main()
