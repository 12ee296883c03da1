"""The results of operations. `raw` is the whole document, as `muster file schema` describes it."""

import base64
from dataclasses import dataclass, field
from datetime import datetime

from muster._errors import Json


@dataclass(frozen=True)
class Node:
    name: str
    group: str
    phase: str
    addresses: tuple[str, ...]
    # Why it is not ready.
    reason: str
    raw: Json = field(repr=False, compare=False)

    @classmethod
    def of(cls, raw: Json) -> "Node":
        return cls(raw["name"], raw["group"], raw["phase"], tuple(raw["addresses"]), raw["reason"], raw)


@dataclass(frozen=True)
class Run:
    """What an operation has done to nodes."""

    nodes: tuple[Node, ...]
    removed: tuple[str, ...]
    # What could not be removed.
    leftovers: tuple[str, ...]
    warnings: tuple[str, ...]
    raw: Json = field(repr=False, compare=False)

    @classmethod
    def of(cls, raw: Json) -> "Run":
        removed, leftovers, warnings = (tuple(raw.get(name, [])) for name in ["removed", "leftovers", "warnings"])
        return cls(tuple(map(Node.of, raw.get("nodes", []))), removed, leftovers, warnings, raw)


@dataclass(frozen=True)
class Action:
    """What a plan does to a node or to another resource."""

    verb: str
    kind: str
    name: str
    reason: str

    @classmethod
    def of_plan(cls, raw: Json) -> "list[Action]":
        nodes = [cls(one["verb"], "node", one["node"], one["reason"]) for one in raw["actions"]]
        others = [cls(one["verb"], one["kind"], one["name"], one["reason"]) for one in raw["changes"]]
        return [action for action in nodes + others if action.verb != "keep"]


@dataclass(frozen=True)
class Version:
    """A configuration that was applied to a cluster."""

    number: int
    # Author and time are None if they were not recorded.
    author: str | None
    at: datetime | None
    commit: str | None
    result: str
    # Repairs and `scale` use the current version.
    is_current: bool
    nodes: tuple[str, ...]
    raw: Json = field(repr=False, compare=False)

    @classmethod
    def of(cls, raw: Json, current: int) -> "Version":
        at = datetime.fromisoformat(raw["at"]) if raw["at"] else None
        number = raw["number"]
        return cls(number, raw["author"], at, raw["commit"], raw["result"], number == current, tuple(raw["nodes"]), raw)


@dataclass(frozen=True)
class Difference:
    """How a file differs between two versions. `diff` is empty if the content may be secret."""

    path: str
    summary: str
    diff: str


@dataclass(frozen=True)
class ExecResult:
    node: str
    # 255 if the node could not be reached, 124 after the time limit.
    exit_code: int
    # Bytes that are not UTF-8 are replaced by U+FFFD.
    stdout: str
    stderr: str
    # Why the command has no exit code of its own.
    error: str | None
    # Output beyond 1 MiB was dropped.
    truncated: bool
    # The output without replacements.
    stdout_bytes: bytes = field(default=b"", repr=False)
    stderr_bytes: bytes = field(default=b"", repr=False)

    @classmethod
    def of(cls, raw: Json) -> "ExecResult":
        def exact(stream: str) -> bytes:
            encoded = raw.get(f"{stream}_base64")
            return base64.b64decode(encoded) if encoded else str(raw[stream]).encode()

        fields = raw["node"], raw["code"], raw["stdout"], raw["stderr"], raw["error"], raw["truncated"]
        return cls(*fields, exact("stdout"), exact("stderr"))


@dataclass(frozen=True)
class Service:
    name: str
    state: str
    node: str | None
    reason: str
    raw: Json = field(repr=False, compare=False)

    @classmethod
    def of(cls, raw: Json) -> "Service":
        return cls(raw["name"], raw["state"], raw["node"], raw["reason"], raw)


@dataclass(frozen=True)
class Volume:
    name: str
    node: str
    size_bytes: int
    mount: str | None
    raw: Json = field(repr=False, compare=False)

    @classmethod
    def of(cls, raw: Json) -> "Volume":
        return cls(raw["name"], raw["node"], raw["size_bytes"], raw.get("mount"), raw)
