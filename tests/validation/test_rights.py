"""Who may change a subject, and what `klamm doctor` says about unprotected subjects."""

import json
import os

from harness import Cluster, until
from support import IDS, ORDER, b64, post, records

PASSWORD = "a-long-password"
STRICT = "klamm.schemas.strict.acls.enable"


def test_with_strict_acls_a_producer_can_only_register_compatible_versions():
    settings = {"authorization": "on", "super_users": "User:ANONYMOUS", "http_login": "true"}
    with Cluster(os.environ["KLAMM"], nodes=1, **settings) as cluster:
        (cluster.folder / "password").write_text(PASSWORD)
        cluster.create_topic("orders", settings=IDS)
        cluster.create_topic("idle", settings={"klamm.schema.validation.payload": "true"})
        for user, right, topic in [("shop", "Write", "*"), ("owner", "AlterConfigs", "orders")]:
            cluster.run(f"acl create --allow-principal User:{user} --operation {right} --topic {topic}")
        for user in ("shop", "owner"):
            cluster.run(f"user create {user} --password-file password")

        def ask(user, line, body=b"", kind=""):
            method, path = line.split()
            return post(
                cluster.nodes[1], path, body, kind, method, Authorization=f"Basic {b64(f'{user}:{PASSWORD}'.encode())}"
            )

        def register(subject, schema):
            return ask("shop", f"POST /subjects/{subject}/versions", {"schema": json.dumps(schema)})[0]

        until("doctor misses the subject", lambda: "deleted: orders-value" in cluster.attempt("doctor").stdout)
        assert ask("shop", "POST /topics/absent", records([1]), "json")[0] == 403
        assert register("orders-value", ORDER) == register("orders-shop.Order", ORDER) == 200
        assert ask("shop", "PUT /config/orders-value", {"compatibility": "FULL"})[0] == 200
        warnings = cluster.attempt("doctor").stdout
        assert STRICT in warnings
        assert "settings of idle have no effect" in warnings

        cluster.run(f"config alter --cluster {STRICT}=true")
        until("the warning is gone", lambda: STRICT not in cluster.attempt("doctor").stdout)
        assert [register("orders-value", schema) for schema in (ORDER | {"doc": "a"}, "int")] == [200, 409]
        assert ask("shop", "POST /topics/_schemas", records([1]), "json")[0] == 403
        for line, body in [
            ("PUT /config/orders-value", {"compatibility": "NONE"}),
            ("PUT /config/:.:orders-value", {"compatibilityGroup": "major"}),
            ("DELETE /config/orders-value", b""),
            ("PUT /mode/orders-value", {"mode": "READONLY"}),
            ("DELETE /mode/orders-value", b""),
            ("DELETE /subjects/orders-value/versions/1", b""),
            ("DELETE /subjects/orders-shop.Order", b""),
            ("DELETE /subjects/orders-value", b""),
            ("DELETE /subjects/orders-value?permanent=true", b""),
        ]:
            status, answer = ask("shop", line, body)
            assert (status, "AlterConfigs on the topic 'orders'" in answer["message"]) == (403, True), line
            assert ask("owner", line, body)[0] == 200, line
        until("doctor notices", lambda: "missing or deleted: orders-value" in cluster.attempt("doctor").stdout)
