"""Every alert must say what to do and use metrics that exist. In a healthy cluster none of the gauges behind them
is set."""
import re

from cluster import Cluster, say
from page import PAGE

ROOT = PAGE.parents[2]
# The sum over all nodes must be zero while nothing is wrong.
QUIET = ["klamm_cluster_leaderless_partitions", "klamm_broker_under_min_isr_partitions", "klamm_broker_under_replicated_partitions"]


def names_of(text):
    """The names of the metrics in an expression. A histogram has three series."""
    found = re.findall(r"klamm_[a-z_]+", text)
    return {re.sub(r"(_seconds)_(bucket|sum|count)$", r"\1", name) for name in found}


def run(klamm):
    rules = (ROOT / "deploy/prometheus/alerts.yml").read_text()
    tests = (ROOT / "deploy/prometheus/alerts_test.yml").read_text()
    alerts = set(re.findall(r"alert: (\w+)", rules))
    advised = {rule.split()[0] for rule in rules.split("- alert: ")[1:] if re.search(r"^ +action: \S", rule, re.MULTILINE)}
    assert alerts == advised, f"no action is given for {alerts - advised}"
    assert not (untested := {name for name in alerts if f"alertname: {name}" not in tests}), f"no test raises {untested}"
    documented = names_of((ROOT / "docs/reference/metrics.md").read_text())
    assert (used := names_of(rules)) <= documented, f"no metric is named {used - documented}"
    with Cluster(klamm, "Alerts") as cluster:
        cluster.start_all()
        pages = [cluster.nodes[number].ask("/metrics")[1] for number in cluster.nodes]
        for name in QUIET:
            values = [float(value) for page in pages for value in re.findall(rf"^{name}(?:{{.*}})? (\S+)$", page, re.MULTILINE)]
            assert values and not any(values), (name, values)
        leading = sum(float(value) for page in pages for value in re.findall(r"^klamm_quorum_active_controller (\S+)$", page, re.MULTILINE))
        assert leading == 1, leading
    say(f"{len(alerts)} alerts, {len(used)} metrics")
