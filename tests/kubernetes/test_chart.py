"""Lints and renders the Helm chart. test_cluster.py runs it."""

from typing import Any

import manifests
import pytest
from control_plane import run

CHART = manifests.ROOT / "deploy/helm/klamm"
PRODUCTION = f"--values={CHART.parent}/production.yaml"
CERT_MANAGER = "--set=tls.secretPrefix=tls,tls.issuerRef.name=ca,serviceMonitor.enabled=true"
TARGET = [f"--namespace={manifests.NAMESPACE}", "--kube-version=1.35.0"]
OTHER_VALUES = (
    "--set=tls.secretName=tls,external.enabled=true,external.domain=example,external.allowAnonymous=true,"
    "external.sourceRanges={10.0.0.0/8},external.annotations.a=b,antiAffinity=false,disruptionBudget.enabled=false,"
    "image.pullSecrets={pull},storage.className=fast,nodeSelector.a=b,tolerations[0].key=a,podAnnotations.a=b"
)
VOLUMES = "--set=extraVolumes[0].name=a,extraVolumes[0].secret.secretName=a"
STORAGE = "--set=storage.disks=3,bucket.url=s3://logs/a,bucket.region=eu-west-1,bucket.secretName=keys"
STORAGE += ",storage.journal.size=3Gi"
ROLE = "--set=bucket.url=s3://logs,bucket.credentials=web-identity,serviceAccountName=klamm"


def render(*options: str) -> list[Any]:
    return list(filter(None, manifests.load(run("helm", "template", "klamm", CHART, *TARGET, *options))))


def test_the_defaults_follow_the_rules_of_the_plain_manifest() -> None:
    assert manifests.problems(render("--kube-version=1.28.0")) == []


def test_the_chart_and_the_plain_manifest_have_the_same_image_and_rollout_guard() -> None:
    chart, plain = (manifests.container(manifests.one(each, "StatefulSet")) for each in (render(), manifests.load()))
    assert chart["image"] == plain["image"]
    policy, _ = manifests.load(manifests.MANIFEST.with_name("rollout-guard.yaml").read_text())
    assert manifests.one(render(), policy["kind"], "klamm.streams.rollout-guard")["spec"] == policy["spec"]


@pytest.mark.parametrize("option", [PRODUCTION, OTHER_VALUES, CERT_MANAGER, VOLUMES, STORAGE, ROLE])
def test_lint_and_schemas_pass(option: str) -> None:
    run("helm", "lint", "--strict", CHART, *TARGET, option)
    built_in = [each for each in render(option) if each["kind"] not in ("ServiceMonitor", "Certificate")]
    assert list(manifests.schema_problems(built_in, ["1.30", manifests.VERSIONS[-1]])) == []


@pytest.mark.parametrize(
    ("values", "error"),
    [
        ("brokers=2", "at least controllers"),
        ("controllers=2", "controllers"),
        ("replicas=5", "replicas"),
        ("auth.secretName=users", "requires tls.secretName"),
        ("external.enabled=true", "requires external.domain"),
        ("external.enabled=true,external.domain=example", "requires auth.secretName"),
        ("tls.secretName=a,tls.secretPrefix=b", "only one of"),
        ("tls.issuerRef.name=ca", "tls.secretPrefix"),
        ("extraVolumes[0].name=data", "is taken"),
        ("extraVolumeMounts[0].name=a,extraVolumeMounts[0].mountPath=/a", "no volume a"),
        ("storage.disks=2,extraVolumes[0].name=data-2", "is taken"),
        ("bucket.url=s3://logs", "exactly one of"),
        ("bucket.url=logs", "url"),
        ("rolloutGuard=yes", "rolloutGuard"),
        ("racks.enabled=true", "before Kubernetes 1.35"),
    ],
)
def test_invalid_values_are_refused(values: str, error: str) -> None:
    with pytest.raises(AssertionError, match=f"(?s)^Error:.*{error}"):
        render(f"--set={values}", "--kube-version=1.34.0")


@pytest.mark.parametrize("option", [PRODUCTION, CERT_MANAGER])
def test_scaling_restarts_no_pod(option: str) -> None:
    small, large = (manifests.one(render(option, f"--set=brokers={count}"), "StatefulSet") for count in (3, 9))
    assert large["spec"] == small["spec"] | {"replicas": 9}


def test_each_disk_is_claimed_mounted_and_used_and_the_keys_stay_in_their_secret() -> None:
    nodes = manifests.one(render(STORAGE), "StatefulSet")
    container = manifests.container(nodes)
    mounts = {mount["name"]: mount["mountPath"] for mount in container["volumeMounts"]}
    variables = {each["name"]: each.get("value") or each["valueFrom"] for each in container["env"]}
    assert [claim["metadata"]["name"] for claim in nodes["spec"]["volumeClaimTemplates"]] == list(mounts)
    assert mounts.pop("journal") == variables["KLAMM_JOURNAL_DIR"]
    assert mounts == {"data": "/var/lib/klamm", "data-2": "/var/lib/klamm-2", "data-3": "/var/lib/klamm-3"}
    assert variables["KLAMM_MORE_DATA_DIRS"] == "/var/lib/klamm-2,/var/lib/klamm-3"
    assert {name.removeprefix("KLAMM_BUCKET_"): value for name, value in variables.items() if "BUCKET" in name} == {
        "URL": "s3://logs/a",
        "REGION": "eu-west-1",
        "ACCESS_KEY_ID": {"secretKeyRef": {"name": "keys", "key": "AWS_ACCESS_KEY_ID"}},
        "SECRET_ACCESS_KEY": {"secretKeyRef": {"name": "keys", "key": "AWS_SECRET_ACCESS_KEY"}},
    }
