"""Creates and removes a cluster with the client that openapi-python-client has generated."""

import base64
import os
import ssl
import sys

from generated import AuthenticatedClient
from generated.api.default import list_clusters, operation_events, operation_result, start_down, start_up
from generated.models import AttachedFileInput, ClusterSource, Confirm, DownRequest, OperationState, UpRequest

FILE = b"cluster: made\ngroups:\n  made: { count: 2 }\n"

tls = ssl.create_default_context(cafile=sys.argv[2])
client = AuthenticatedClient(sys.argv[1], token=os.environ["TOKEN"], verify_ssl=tls, httpx_args={"trust_env": False})


def result(operation):
    after = 0
    while operation.state == OperationState.RUNNING:
        page = operation_events.sync(operation.id, client=client, after=after, wait_ms=10_000)
        operation, after = page.operation, after + len(page.events)
    assert operation.state == OperationState.SUCCEEDED, operation
    return operation_result.sync(operation.id, client=client).run


file = AttachedFileInput(path="cluster.yaml", content=base64.b64encode(FILE).decode())
up = UpRequest(source=ClusterSource(file="cluster.yaml"), files=[file])
for node in result(start_up.sync(client=client, body=up, idempotency_key="up")).nodes:
    print(node.name, node.phase)
down = DownRequest(cluster="made", confirm=Confirm.YES)
print("removed", len(result(start_down.sync(client=client, body=down)).removed))
print("clusters", len(list_clusters.sync(client=client).clusters))
