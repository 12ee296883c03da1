"""Points a part of the requests of schemathesis at things that exist, and keeps them from waiting."""

import random

import schemathesis

# Operations that leave the cluster in place.
ON_CLUSTER = ("/exec", "/copy", "/service", "/volume", "/extend", "/start", "/vpn-peer-rm")
choose = random.Random(1)
operations: list[str] = []


@schemathesis.hook
def before_call(context, case, kwargs):
    query, parts, body = case.query or {}, case.path_parameters or {}, case.body
    for fields in [query, body if isinstance(body, dict) else {}]:
        if "wait_ms" in fields and str(fields["wait_ms"]).isdigit():
            fields["wait_ms"] = 1
    if "follow" in query:
        query["follow"] = "false"
    # schemathesis finds this name in responses, and later requests need the cluster.
    if case.path.endswith("/down") and isinstance(body, dict) and body.get("cluster") == "fuzz":
        body["cluster"] = "other"
    if choose.random() < 0.5:
        return
    known = {"name": "fuzz", "node": "web-1", "ids": "last", "id": "1"}
    if "/operations/" in case.path and operations:
        known["id"] = choose.choice(operations)
    parts.update({name: value for name, value in known.items() if name in parts})
    if case.path.endswith(ON_CLUSTER) and isinstance(body, dict) and "cluster" in body:
        body.update({"cluster": "fuzz"} | ({"nodes": "web-1"} if "nodes" in body else {}))


@schemathesis.hook
def after_call(context, case, response):
    with open("requests", "a") as requests:
        requests.write(f"{response.status_code}\n")
    if response.status_code == 202:
        operations.append(response.json()["id"])
