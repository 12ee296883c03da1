"""The operations on one cluster."""

import os
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Literal, TypedDict, Unpack

from muster import _files
from muster._connection import Connection, segment
from muster._errors import CommandFailed, Error, Json, PermissionDenied
from muster._files import StrPath
from muster._operation import OnEvent, confirm, run
from muster._results import Action, Difference, ExecResult, Node, Run, Service, Version, Volume

NodeAction = Literal[
    "drain", "resume", "stop", "start", "reboot", "update", "replace", "rm", "reboot_when_idle", "update_when_idle"
]
ServiceAction = Literal["move", "stop", "start", "restart", "begin_maintenance", "end_maintenance", "rm"]
VolumeAction = Literal["create", "attach", "mount", "grow", "shrink", "rm"]


class ApplyOptions(TypedDict, total=False):
    """The options of `muster up` with these names. Times are written as `30s` or `8h`."""

    allow_destroy: list[str]
    expires: str
    parallel: int
    drain_timeout: str
    no_drain: bool
    no_backup: bool


class CopyOptions(TypedDict, total=False):
    """The options of `muster copy` with these names."""

    exclude: list[str]
    dry_run: bool
    ignore_times: bool
    perms: bool
    bwlimit: str
    parallel: int


class ServiceOptions(TypedDict, total=False):
    """The options of `muster service add`."""

    nodes: str
    user: str
    cwd: str
    env: dict[str, str]
    secret_env: dict[str, str]
    pid_file: str
    address: str
    check_port: int
    after: list[str]
    with_service: str
    apart: list[str]


class VolumeOptions(TypedDict, total=False):
    """The options of `muster volume`."""

    node: str
    size: str
    disks: list[str]
    mount: str
    allow_destroy: str
    no_snapshot: bool
    dry_run: bool


def words(command: str | Sequence[StrPath]) -> list[str]:
    """A text is a command of the shell."""
    return ["sh", "-c", command] if isinstance(command, str) else [os.fspath(word) for word in command]


class Cluster:
    """Methods return when their operation has ended. `nodes` is a node set: `web-1`, `web-[1-3]`, `@web`, `*`.

    What the command line would ask about raises ConfirmationRequired, unless `yes` or `always_yes` is set.
    """

    def __init__(self, connection: Connection, name: str, on_event: OnEvent | None) -> None:
        self.name = name
        self.on_event = on_event
        self.always_yes = False
        self._connection = connection

    def __repr__(self) -> str:
        return f"<Cluster {self.name}>"

    def _run(self, kind: str, request: Mapping[str, object], yes: bool = False) -> Json:
        request = {"cluster": self.name, **request, **confirm(yes or self.always_yes)}
        return run(self._connection, kind, request, self.on_event)

    def status(self) -> Json:
        """What `muster status --json` prints."""
        return dict(self._connection.get(f"clusters/{segment(self.name)}"))

    def nodes(self) -> list[Node]:
        return [Node.of(raw) for raw in self.status()["nodes"]]

    def scale(
        self,
        groups: Mapping[str, int] | None = None,
        /,
        *,
        yes: bool = False,
        options: ApplyOptions | None = None,
        **counts: int,
    ) -> Run:
        """`scale(web=5)`, or `scale({"web-front": 5})`."""
        return Run.of(self._run("scale", {"groups": {**(groups or {}), **counts}, "apply": options or {}}, yes)["run"])

    def history(self) -> list[Version]:
        """Lists the versions that were applied, newest first."""
        history = self._run("history", {})["history"]
        return [Version.of(raw, history["current"]) for raw in history["versions"]]

    def differences(self, version: int | None = None, *, since: int | None = None) -> list[Difference]:
        """What a version has changed, by default the latest; or how it differs from the version `since`."""
        history = self._run("history", {"diff": True, "version": version, "from": since})["history"]
        return [Difference(raw["path"], raw["summary"], raw["diff"]) for raw in history["differences"]["files"]]

    def rollback_plan(self, version: int | None = None, *, limit: str | None = None) -> "Plan":
        """What `rollback` would do. Changes nothing."""
        return Plan(EarlierVersion(self, {"version": version, "limit": limit}))

    def rollback(
        self,
        version: int | None = None,
        *,
        limit: str | None = None,
        yes: bool = False,
        **options: Unpack[ApplyOptions],
    ) -> Run:
        """Applies an earlier version; by default the previous one that has succeeded."""
        request = {"version": version, "limit": limit, "apply": options}
        return Run.of(self._run("rollback", request, yes)["run"])

    def start(self, *, yes: bool = False) -> Run:
        return Run.of(self._run("start", {}, yes)["run"])

    def stop(self, *, drain_timeout: str | None = None, no_drain: bool = False) -> Run:
        return Run.of(self._run("stop", {"drain_timeout": drain_timeout, "no_drain": no_drain})["run"])

    def down_plan(self, *, keep_files: bool = False) -> list[Action]:
        """Lists what `down` would remove. Changes nothing."""
        return Action.of_plan(self._run("down-plan", {"keep_files": keep_files})["removal"])

    def down(self, *, keep_files: bool = False, give_up: bool = False, delete_backups: bool = False) -> Run:
        """Removes the cluster with all its data, without a question."""
        request = {"keep_files": keep_files, "give_up": give_up, "delete_backups": delete_backups}
        return Run.of(self._run("down", request, yes=True).get("run", {}))

    def extend(self, by: str) -> None:
        """Postpones the expiry by a time such as `4h`, or `forever`."""
        self._run("extend", {"by": by})

    def change_nodes(
        self,
        action: NodeAction,
        nodes: str,
        *,
        batch: int | str | None = None,
        yes: bool = False,
        **options: Unpack[ApplyOptions],
    ) -> Run:
        request = {"action": action, "nodes": nodes, "batch": None if batch is None else str(batch), "apply": options}
        return Run.of(self._run("node", request, yes)["run"])

    def exec(
        self,
        nodes: str,
        command: str | Sequence[StrPath],
        *,
        input: str | None = None,
        timeout: float | None = None,
        user: str | None = None,
        cwd: str | None = None,
        parallel: int | None = None,
        check: bool = False,
        truncate: bool = False,
    ) -> list[ExecResult]:
        """Returns the result of each node. With `check`, raises CommandFailed unless all have succeeded.

        Raises Error if a node has printed more than 1 MiB, unless `truncate` accepts the first MiB.
        """
        limit = None if timeout is None else f"{round(timeout * 1000)}ms"
        request = {"nodes": nodes, "command": words(command), "input": input, "timeout": limit}
        try:
            result = self._run("exec", {**request, "user": user, "cwd": cwd, "parallel": parallel})
        except CommandFailed as error:
            if check:
                raise
            result = error.result
        results = [ExecResult.of(raw) for raw in result["exec"]["nodes"]]
        truncated = ", ".join(one.node for one in results if one.truncated)
        if truncated and not truncate:
            message = f"the command has run, but its output on {truncated} is longer than 1 MiB"
            raise Error("failed", message, "write it to a file and use `download`, or pass `truncate=True`")
        return results

    def upload(self, source: StrPath, nodes: str, target: str, **options: Unpack[CopyOptions]) -> Json:
        """Copies a file or folder to nodes. A target that ends with `/` is a folder to copy into."""
        path = Path(os.path.abspath(source))
        request: Json = {"sources": [str(path)], "target": f"{nodes}:{target}", **options}
        if not self._connection.is_local:
            request |= {"sources": [f"./{path.name}"], "files": _files.attach([(path, path.name)], keeps_links=True)}
            if not request["files"]:
                raise Error("usage", f"{source} contains nothing that can be copied")
        return dict(self._run("copy", request)["copy"])

    def download(self, nodes: str, source: str, folder: StrPath, **options: Unpack[CopyOptions]) -> Json:
        """Copies a file or folder of nodes into a folder; from a node set, into a folder for each node."""
        target = os.path.abspath(folder) if self._connection.is_local else "."
        result = self._run("copy", {"sources": [f"{nodes}:{source}"], "target": f"{target}/", **options})
        _files.write(result.get("files", []), Path(folder))
        return dict(result["copy"])

    def services(self) -> list[Service]:
        try:
            return self._services("service", {"action": "ls"})
        except PermissionDenied:
            # The role `read` may start no operation.
            return [Service.of(raw) for raw in self.status().get("services", [])]

    def add_service(
        self, name: str, command: str | Sequence[StrPath], **options: Unpack[ServiceOptions]
    ) -> list[Service]:
        """Waits until it is ready, and returns all services."""
        return self._services("service-add", {"name": name, "command": words(command), **options})

    def change_service(self, action: ServiceAction, name: str, *, to: str | None = None) -> list[Service]:
        """`to` is the new node for `move`. Returns all services."""
        return self._services("service", {"action": action, "name": name, "nodes": to})

    def _services(self, kind: str, request: Mapping[str, object]) -> list[Service]:
        return [Service.of(raw) for raw in self._run(kind, request)["services"]["services"]]

    def volumes(self) -> list[Volume]:
        return [Volume.of(raw) for raw in self._run("volume", {"action": "ls"})["volumes"]["volumes"]]

    def change_volume(
        self, action: VolumeAction, name: str, *, yes: bool = False, **options: Unpack[VolumeOptions]
    ) -> Volume | None:
        """Returns the volume, if it exists afterwards."""
        volumes = self._run("volume", {"action": action, "name": name, **options}, yes)["volumes"]["volumes"]
        return Volume.of(volumes[0]) if volumes else None


@dataclass(frozen=True)
class Source:
    """A cluster file, and how it is read."""

    connection: Connection
    file: StrPath
    fields: Json
    files: Iterable[StrPath]
    secrets: Mapping[str, str] = field(repr=False)
    on_event: OnEvent | None
    observer: OnEvent | None = None

    def run(self, kind: str, request: Json) -> Json:
        if self.connection.is_local:
            if self.secrets:
                raise Error("usage", "`secrets` are for a remote controller", "the cluster file says where they are")
            where: Json = {"source": {"file": os.path.abspath(self.file), **self.fields}}
        else:
            files = _files.of_cluster_file(self.file, self.files, self.fields, with_secrets=kind == "up")
            source = {"file": _files.remote_path(self.file), **self.fields}
            where = {"source": source, "files": files, "secrets": dict(self.secrets)}
        return run(self.connection, kind, {**where, **request}, self.on_event, self.observer)

    def plan(self) -> Json:
        return self.run("plan", {})

    def up(self, apply: Mapping[str, object], yes: bool) -> Cluster:
        name = self.run("up", {"apply": apply, **confirm(yes)})["run"]["cluster"]
        return Cluster(self.connection, name, self.on_event)


@dataclass(frozen=True)
class EarlierVersion:
    """The source of a rollback."""

    cluster: Cluster
    fields: Json

    def plan(self) -> Json:
        return self.cluster._run("rollback-plan", self.fields)

    def up(self, apply: Mapping[str, object], yes: bool) -> Cluster:
        self.cluster._run("rollback", {**self.fields, "apply": apply}, yes)
        return self.cluster


class Plan:
    """What `up` or `rollback` would do. `question` is what it asks; `raw` is what `muster plan --json` prints."""

    def __init__(self, source: Source | EarlierVersion) -> None:
        self._source = source
        self.raw: Json = source.plan()["plan"]
        self.cluster: str = self.raw["cluster"]
        self.hash: str = self.raw["hash"]
        self.question: str | None = self.raw["consent"]["question"]
        self.actions = Action.of_plan(self.raw)

    def __str__(self) -> str:
        lines = [f"{action.verb} {action.kind} {action.name}: {action.reason}" for action in self.actions]
        return "\n".join(lines) or "nothing to do"

    def apply(self, **options: Unpack[ApplyOptions]) -> Cluster:
        """Confirms this plan and carries it out. Changes nothing if the plan would now be another one."""
        return self._source.up({**options, "expect_plan": self.hash}, yes=True)
