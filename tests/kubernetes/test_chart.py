"""Lints and renders the Helm chart, and starts real nodes with the rendered settings.

`run chart` provides private network and mount namespaces. Each pod is a process with its own loopback address, and
/etc/hosts stands in for the cluster's DNS. Only bind addresses and mount paths differ from the rendered settings.
"""

import http.client
import json
import os
import ssl
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Any

import manifests
import pytest

CHART = manifests.ROOT / "deploy/helm/klamm"
PRODUCTION = f"--values={CHART.parent}/production.yaml"
SINGLE = "--set=brokers=1,controllers=1"
TARGET = [f"--namespace={manifests.NAMESPACE}", "--kube-version=1.35.0"]
OTHER_VALUES = (
    "--set=tls.secretName=tls,external.enabled=true,external.domain=example,external.allowAnonymous=true,"
    "external.sourceRanges={10.0.0.0/8},external.annotations.a=b,antiAffinity=false,disruptionBudget.enabled=false,"
    "image.pullSecrets={pull},storage.className=fast,nodeSelector.a=b,tolerations[0].key=a,podAnnotations.a=b"
)
TIMEOUT_SECONDS = 60

pytestmark = pytest.mark.skipif("CHART_NAMESPACES" not in os.environ, reason="start it with tests/kubernetes/run chart")


def run(*command: str | Path, stdin: str = "", cwd: Path | None = None) -> str:
    done = subprocess.run(command, input=stdin, cwd=cwd, text=True, capture_output=True, timeout=TIMEOUT_SECONDS)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def render(*options: str) -> list[Any]:
    return list(filter(None, manifests.load(run("helm", "template", "klamm", CHART, *TARGET, *options))))


def manual_block(language: str) -> str:
    return (manifests.ROOT / "docs/guide/kubernetes.md").read_text().split(f"```{language}\n")[1].split("```")[0]


def address(ordinal: int) -> str:
    return f"127.0.1.{ordinal + 1}"


def with_mounts(text: str, stateful_set: Any, directory: Path) -> str:
    mounts = {mount["name"]: mount["mountPath"] for mount in manifests.container(stateful_set)["volumeMounts"]}
    for volume in stateful_set["spec"]["template"]["spec"].get("volumes", []):
        text = text.replace(mounts[volume["name"]], str(directory / volume["secret"]["secretName"]))
    return text


def hosts(documents: list[Any]) -> Iterator[str]:
    yield f"{address(0)} localhost klamm klamm.{manifests.NAMESPACE}.svc\n"
    spec = manifests.one(documents, "StatefulSet")["spec"]
    for ordinal in range(spec["replicas"]):
        name = f"klamm-{ordinal}.{spec['serviceName']}"
        yield f"{address(ordinal)} {name} {name}.{manifests.NAMESPACE}.svc\n"
        for service in documents:
            if service["spec"]["selector"] == {"statefulset.kubernetes.io/pod-name": f"klamm-{ordinal}"}:
                name = service["metadata"]["annotations"]["external-dns.alpha.kubernetes.io/hostname"]
                yield f"{address(ordinal)} {name}\n"


def pod_environment(stateful_set: Any, ordinal: int, directory: Path) -> dict[str, str]:
    variables = {"PATH": os.environ["PATH"], "KLAMM_DATA_DIR": f"{directory}/data-{ordinal}"}
    variables |= {f"KLAMM_{key.upper()}": manifests.default_settings()[key] for key in ("grpc_bind", "http_bind")}
    variables |= manifests.environment(stateful_set, ordinal, secrets=directory)
    return {
        name: with_mounts(value, stateful_set, directory).replace("0.0.0.0", address(ordinal))
        for name, value in variables.items()
    }


@contextmanager
def pods(documents: list[Any], directory: Path) -> Iterator[None]:
    """Starts the pods and waits until their probes pass."""
    stateful_set = manifests.one(documents, "StatefulSet")
    container = manifests.container(stateful_set)
    (directory / "hosts").write_text("".join(hosts(documents)))
    run("mount", "--bind", directory / "hosts", "/etc/hosts")
    with ExitStack() as stack:
        nodes = []
        for ordinal in range(stateful_set["spec"]["replicas"]):
            environment = pod_environment(stateful_set, ordinal, directory)
            node = stack.enter_context(subprocess.Popen(["klamm", *container["args"]], env=environment))
            stack.callback(node.kill)
            nodes.append((node, environment))
        deadline = time.monotonic() + TIMEOUT_SECONDS
        for node, environment in nodes:
            for probe in ("livenessProbe", "readinessProbe"):
                command = container[probe]["exec"]["command"]
                while (done := subprocess.run(command, env=environment, capture_output=True)).returncode:
                    assert node.poll() is None, "the node has exited"
                    assert time.monotonic() < deadline, done.stderr
                    time.sleep(0.1)
        yield


def check_round_trip(client: list[str], topic: str) -> None:
    run(*client, "topic", "create", topic, "--partitions=4")
    run(*client, "produce", topic, stdin="hello\n")
    assert run(*client, "consume", topic, "--from=beginning", "--stop-at-end") == "hello\n"


def test_the_defaults_follow_the_rules_of_the_plain_manifest() -> None:
    assert manifests.problems(render()) == []


@pytest.mark.parametrize("option", [PRODUCTION, OTHER_VALUES], ids=["production", "other"])
def test_lint_and_schemas_pass(option: str) -> None:
    run("helm", "lint", "--strict", CHART, *TARGET, option)
    built_in = [each for each in render(option) if each["kind"] != "ServiceMonitor"]
    assert list(manifests.schema_problems(built_in)) == []


@pytest.mark.parametrize(
    ("values", "error"),
    [
        ("brokers=2", "at least controllers"),
        ("controllers=2", "controllers"),
        ("replicas=5", "replicas"),
        ("auth.secretName=users", "requires tls.secretName"),
        ("external.enabled=true", "requires external.domain"),
        ("external.enabled=true,external.domain=example", "requires auth.secretName"),
        ("racks.enabled=true", "before Kubernetes 1.35"),
    ],
)
def test_invalid_values_are_refused(values: str, error: str) -> None:
    with pytest.raises(AssertionError, match=f"(?s)^Error:.*{error}"):
        render(f"--set={values}", "--kube-version=1.34.0")


def test_scaling_restarts_no_pod() -> None:
    small, large = (manifests.one(render(PRODUCTION, f"--set=brokers={count}"), "StatefulSet") for count in (3, 9))
    assert large["spec"] == small["spec"] | {"replicas": 9}


def test_a_single_node_runs(tmp_path: Path) -> None:
    with pods(render(SINGLE), tmp_path):
        check_round_trip(["klamm", "--bootstrap=klamm:9092"], "orders")


def test_the_production_example_runs_as_the_manual_describes(tmp_path: Path) -> None:
    # With the example's threshold, moves would wait unless this machine had that much free space.
    documents = render(PRODUCTION, "--set=settings.disk_low_bytes=1073741824")
    run("bash", "-ec", manual_block("sh"), cwd=tmp_path)
    (tmp_path / "tls").rename(tmp_path / "klamm-tls")
    (tmp_path / "klamm-users").mkdir()
    (tmp_path / "klamm-users/users").write_text("admin=PASSWORD\n")
    properties = tmp_path / "admin.properties"
    properties.write_text(with_mounts(manual_block("properties"), manifests.one(documents, "StatefulSet"), tmp_path))
    inside = ["klamm", f"--command-config={properties}", f"--timeout={TIMEOUT_SECONDS}"]
    outside = [*inside, "--bootstrap=klamm-3.kafka.example:9094"]
    with pods(documents, tmp_path):
        check_round_trip(inside, "inside")
        check_round_trip(outside, "outside")
        brokers = json.loads(run(*outside, "--output=json", "cluster", "describe"))["brokers"]
        expected = [(f"klamm-{ordinal}.kafka.example:9094", f"zone-{ordinal % 3}") for ordinal in range(4)]
        assert sorted((broker["address"], broker["rack"]) for broker in brokers) == expected
        voters = json.loads(run(*inside, "--output=json", "quorum", "describe"))["voters"]
        assert sorted(voter["node"] for voter in voters) == [0, 1, 2]
        check_monitoring(documents, tmp_path)
        run(*inside, "cluster", "remove", "3", "--execute")
        brokers = json.loads(run(*inside, "--output=json", "cluster", "describe"))["brokers"]
        assert sorted(broker["id"] for broker in brokers) == [0, 1, 2]


def check_monitoring(documents: list[Any], directory: Path) -> None:
    """Scrapes a node as the ServiceMonitor prescribes. Other routes must require a login."""
    monitor = manifests.one(documents, "ServiceMonitor")["spec"]
    wanted = monitor["selector"]["matchLabels"].items()
    (service,) = (each for each in documents if wanted <= each["metadata"]["labels"].items())
    (endpoint,) = monitor["endpoints"]
    (port,) = (port["port"] for port in service["spec"]["ports"] if port["name"] == endpoint["port"])
    tls = endpoint["tlsConfig"]
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(directory / tls["ca"]["secret"]["name"] / tls["ca"]["secret"]["key"])
    for path, status in [(endpoint["path"], 200), ("/status", 401)]:
        connection = http.client.HTTPSConnection(tls["serverName"], port, context=context, timeout=TIMEOUT_SECONDS)
        with closing(connection):
            connection.request("GET", path)
            assert connection.getresponse().status == status
