"""Connects to a controller or to this machine, and creates clusters."""

import os
import time
import uuid
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace as replaced
from pathlib import Path
from typing import Self, TypedDict, Unpack
from urllib.parse import urlsplit

from muster import _local, _operation, _signals
from muster._cluster import ApplyOptions, Cluster, Plan, Source
from muster._connection import Connection, SocketConnection, TlsConnection, segment
from muster._errors import Error, Json, NotFound
from muster._files import StrPath
from muster._operation import Event, OnEvent, Operation
from muster._tasks import Tasks

CONTROLLER_PORT = 7377
# How long the removal of a temporary cluster waits for other changes of it.
LOCKED_SECONDS = 600


class SourceOptions(TypedDict, total=False):
    """`name`, `provider` and `image` replace those of the file. `files` and `secrets` are for a remote controller."""

    name: str
    provider: str
    image: str
    profiles: Sequence[str]
    # Changes only these nodes, such as `web-1`, `@web` or `!web-3`.
    limit: str
    # Restores the data of these nodes from its backups; each is `NODES` or `NODES@TIME`.
    restore: str | Sequence[str]
    # Restores only this data, such as `slurm/accounting`.
    restore_data: str | Sequence[str]
    # Creates the repositories for backups anew if the recorded ones are lost.
    new_repository: bool
    # Files and folders that the cluster file refers to. An installed program finds them by itself.
    files: Sequence[StrPath]
    # The values of its secrets. An installed program reads them by itself.
    secrets: Mapping[str, str]
    on_event: OnEvent


class TemporaryOptions(SourceOptions, total=False):
    # Removes the cluster after this time, even if this process is killed.
    expires: str


def _listed(values: str | Sequence[str]) -> list[str]:
    return [values] if isinstance(values, str) else list(values)


class Client:
    """`connect` creates it. Threads may share it."""

    def __init__(self, connection: Connection, queue: Connection, on_event: OnEvent | None) -> None:
        self.on_event = on_event
        self.tasks = Tasks(queue)
        self._connection = connection

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *exception: object) -> None:
        self.close()

    def close(self) -> None:
        """Clusters and operations continue."""
        self._connection.close()

    def clusters(self) -> list[Cluster]:
        listed = self._connection.get("clusters")["clusters"]
        return [Cluster(self._connection, found["name"], self.on_event) for found in listed]

    def cluster(self, name: str) -> Cluster:
        clusters = {cluster.name: cluster for cluster in self.clusters()}
        if name not in clusters:
            hint = f"existing clusters: {', '.join(clusters) or 'none'}"
            raise NotFound("no_cluster", f"there is no cluster `{name}`", hint)
        return clusters[name]

    def _source(self, file: StrPath, options: SourceOptions, replace: str | None = None) -> Source:
        if unknown := sorted(set(options) - set(SourceOptions.__annotations__)):
            raise TypeError(f"unexpected keyword argument '{unknown[0]}'")
        fields = {name: options.get(name) for name in ["name", "provider", "image", "limit"]}
        fields |= {"profiles": list(options.get("profiles", [])), "replace": replace}
        fields |= {
            "restore": _listed(options.get("restore", [])),
            "restore_data": _listed(options.get("restore_data", [])),
            "new_repository": options.get("new_repository", False),
        }
        files = [os.path.abspath(path) for path in options.get("files", [])]
        on_event = options.get("on_event", self.on_event)
        return Source(self._connection, os.path.abspath(file), fields, files, options.get("secrets", {}), on_event)

    def plan(
        self, file: StrPath = "cluster.yaml", *, replace: str | None = None, **source: Unpack[SourceOptions]
    ) -> Plan:
        """Changes nothing."""
        return Plan(self._source(file, source, replace))

    def up(
        self,
        file: StrPath = "cluster.yaml",
        *,
        yes: bool = False,
        replace: str | None = None,
        options: ApplyOptions | None = None,
        **source: Unpack[SourceOptions],
    ) -> Cluster:
        """Creates the cluster or updates it, and returns when all its nodes are ready."""
        return self._source(file, source, replace).up(options or {}, yes)

    @contextmanager
    def temporary(self, file: StrPath = "cluster.yaml", **options: Unpack[TemporaryOptions]) -> Iterator[Cluster]:
        """Creates a cluster, and removes it at the end, also after an error. Its methods ask no questions.

        It gets a name of its own, so that the cluster which the file names is never touched.
        """
        is_ours = "name" not in options
        name = options.setdefault("name", f"tmp-{uuid.uuid4().hex[:10]}")
        apply = {"expires": options.pop("expires", None)}
        source, process = self._source(file, options), os.getpid()
        if not is_ours:
            # Others may choose this name too. If they create the cluster after these checks, the plan changes.
            self._require_absent(name)
            apply["expect_plan"] = Plan(replaced(source, on_event=None)).hash
        self._require_absent(name)
        cluster = Cluster(self._connection, name, source.on_event)
        cluster.always_yes = True

        def notice(event: Event) -> None:
            nonlocal is_ours
            is_ours = is_ours or event.kind == "run"

        with _signals.as_exceptions():
            try:
                replaced(source, observer=notice).up(apply, yes=False)
                is_ours = True
                yield cluster
            finally:
                # After a fork, the cluster still belongs to the parent.
                if is_ours and os.getpid() == process:
                    with _signals.postponed():
                        self._remove(name)

    def _require_absent(self, name: str) -> None:
        if any(cluster.name.lower() == name.lower() for cluster in self.clusters()):
            raise Error("exists", f"cluster {name} exists already", "choose another `name`, or none")

    def _remove(self, name: str) -> None:
        """Without the caller's `on_event`, whose exception would stop the removal."""
        deadline = time.monotonic() + LOCKED_SECONDS
        cancelled: set[str] = set()
        while True:
            try:
                Cluster(self._connection, name, None).down()
                return
            except BaseException as error:
                code = error.code if isinstance(error, Error) else None
                # It was never created, or has been removed already.
                if code == "no_cluster":
                    return
                if code not in ["locked", "busy"] or time.monotonic() > deadline:
                    error.add_note(f"the temporary cluster may be left; remove it with `muster down {name}`")
                    raise
            with suppress(Error):
                for operation in self.operations():
                    is_in_the_way = operation.raw["cluster"] == name and operation.raw["kind"] != "down"
                    if is_in_the_way and operation.state in ["running", "asking"] and operation.id not in cancelled:
                        operation.cancel()
                        cancelled.add(operation.id)
            time.sleep(1)

    def start(self, kind: str, request: Json, *, key: str | None = None) -> Operation:
        """Starts any operation of the HTTP API, and returns at once. A repeated `key` returns the first operation."""
        return _operation.start(self._connection, kind, request, key)

    def operation(self, id: str) -> Operation:
        return Operation(self._connection, self._connection.get(f"operations/{segment(id)}"))

    def operations(self) -> list[Operation]:
        """The newest hundred."""
        return [Operation(self._connection, raw) for raw in self._connection.get("operations")["operations"]]


def connect(
    context: str | None = None,
    *,
    server: str | None = None,
    fingerprint: str | None = None,
    token: str | None = None,
    certificate: StrPath | None = None,
    on_event: OnEvent | None = None,
) -> Client:
    """Works where the command `muster` would: in this context or the current one, by default on this machine.

    A `server`, such as `https://lab.example.org:7377`, needs the `fingerprint` that `muster serve` prints, and a
    `token` or the file of an operator's `certificate`. Commas separate the controllers of one state. `on_event` gets
    the events of all operations.
    """
    if server is None:
        if fingerprint or token or certificate:
            raise Error("settings", "credentials are given, but no `server`", "a context has its own")
        remote = _local.of_context(context)
    elif context is None and fingerprint and (token or certificate):
        urls = [urlsplit(part if "://" in part else f"https://{part}") for part in map(str.strip, server.split(","))]
        addresses = [(url.hostname or "", url.port or CONTROLLER_PORT) for url in urls]
        pem = None if certificate is None else Path(certificate).read_text()
        remote = TlsConnection(addresses, fingerprint, token, pem)
    else:
        message = "`server` needs a `fingerprint`, a `token` or `certificate`, and no `context`"
        raise Error("settings", message, "`muster operator add NAME --role ROLE` prints them")
    if remote is not None:
        remote.get("health")
        return Client(remote, remote, on_event)
    controller = SocketConnection(_local.controller_socket())
    if _local.find_program() is None and os.path.exists(controller.address):
        controller.is_local = True
        return Client(controller, controller, on_event)
    return Client(_local.PrivateServer(_local.require_program()), controller, on_event)
