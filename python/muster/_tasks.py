"""Submits tasks to the queue of a controller, waits for their results, and runs them again."""

import base64
import json
import os
import re
import time
import uuid
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import timedelta
from pathlib import Path

from muster._cluster import words
from muster._connection import Connection
from muster._errors import Error, Json, NotFound
from muster._files import StrPath
from muster._operation import WAIT_SECONDS

PAGE = 1000
SENT_BYTES_MAX = 1 << 20

# A number of seconds, or a text such as "90s" or "2h".
Duration = float | str | timedelta


@dataclass(frozen=True)
class TaskItem:
    """An item of an array, with its last attempt."""

    # As it was submitted: a number of a range, or a text of a list. 0 for a task that is no array.
    item: int | str
    # Its name in commands, as in `muster task logs 5.17`.
    number: int
    # "waiting", "running", "succeeded", "failed", "cancelled" or "expired".
    state: str
    # Such as "exited", "out_of_memory", "timed_out" or "not_started"; None while it has no result.
    outcome: str | None
    exit_code: int | None
    attempts: int
    seconds: float | None
    worker: str | None
    # The last line of its errors, or why it could not start.
    error: str | None
    raw: Json = field(repr=False, compare=False)


@dataclass(frozen=True)
class TaskResult:
    """The last run of a task, or of one item of an array."""

    # The same as in `TaskItem`.
    item: int | str
    # None if it did not exit by itself; `raw["outcome"]` then says why.
    exit_code: int | None
    stdout: str
    stderr: str
    raw: Json = field(repr=False, compare=False)


class Task:
    def __init__(self, connection: Connection, id: int) -> None:
        self.id = id
        self._connection = connection

    def __repr__(self) -> str:
        return f"<Task {self.id}>"

    def status(self) -> Json:
        """The task with its `state`, and with the `reason` for which it waits."""
        return dict(self._connection.get(f"tasks/{self.id}"))

    def wait(self, timeout: float | None = None) -> bool:
        """Returns whether it has succeeded. After a TimeoutError, it continues."""
        deadline = time.monotonic() + (float("inf") if timeout is None else timeout)
        while True:
            wait_ms = int(max(0, min(WAIT_SECONDS, deadline - time.monotonic())) * 1000)
            progress = self._connection.get(f"tasks/{self.id}/progress?wait_ms={wait_ms}")
            if progress["over"] >= progress["tasks"]:
                return bool(progress["unsuccessful"] == 0)
            if time.monotonic() >= deadline:
                raise TimeoutError(f"task {self.id} has not ended yet")

    def items(self, *, failed: bool = False) -> list[TaskItem]:
        """All items, or those that have failed. `pandas.DataFrame` takes this list."""
        return list(self._items(failed))

    def _items(self, failed: bool = False) -> Iterator[TaskItem]:
        is_range = "items" in self.status()["spec"]
        first = 0
        while first is not None:
            page = self._connection.get(f"tasks/{self.id}/items?from={first}&limit={PAGE}&failed={json.dumps(failed)}")
            for raw in page["items"]:
                outcome = raw["outcome"] or {}
                value = 0 if raw["value"] is None else raw["value"]
                yield TaskItem(
                    item=raw["number"] if is_range else value,
                    number=raw["number"],
                    state=raw["state"],
                    outcome=outcome.get("how"),
                    exit_code=outcome.get("code"),
                    attempts=raw["attempts"],
                    seconds=None if raw["duration_us"] is None else raw["duration_us"] / 1e6,
                    worker=raw["worker"],
                    error=raw["error"] or outcome.get("message"),
                    raw=raw,
                )
            first = page.get("next")

    def _find(self, wanted: Iterable[object]) -> list[TaskItem]:
        """The items with these values."""
        wanted = list(wanted)
        found = [item for item in wanted if isinstance(item, TaskItem)]
        if values := {_item_text(item) for item in wanted if not isinstance(item, TaskItem)}:
            matching = [item for item in self._items() if str(item.item) in values]
            if missing := values - {str(item.item) for item in matching}:
                raise NotFound("no_item", f"task {self.id} has no item {min(missing)}", "`items()` lists them")
            found += matching
        return found

    def results(self) -> list[TaskResult]:
        """Of all items that have started, with their complete output."""
        results: list[TaskResult] = []
        items = self._items()
        while True:
            first = results[-1].raw["run"]["item"] + 1 if results else 0
            runs = self._connection.get(f"tasks/{self.id}/runs?from={first}&limit={PAGE}")
            for raw in runs:
                item = next(item for item in items if item.raw["index"] == raw["run"]["item"])
                stdout, stderr = (self._text(raw, stream) for stream in ["stdout", "stderr"])
                results.append(TaskResult(item.item, raw.get("outcome", {}).get("code"), stdout, stderr, raw))
            if len(runs) < PAGE:
                return results

    def _text(self, run: Json, stream: str) -> str:
        if isinstance(run[stream], str) and not run[f"{stream}_truncated"]:
            return str(run[stream])
        return self._output(stream, run["run"]["item"]).decode(errors="replace")

    def output(self, stream: str = "stdout", item: object = None) -> bytes:
        """`item` is the value of an item, or one of `items()`; by default, the first."""
        return self._output(stream, 0 if item is None else self._find([item])[0].raw["index"])

    def _output(self, stream: str, index: int) -> bytes:
        return self._connection.send("GET", f"tasks/{self.id}/output/{stream}?item={index}")

    def cancel(self) -> None:
        self._connection.post("tasks/cancel", {"ids": str(self.id)})

    def rerun(
        self,
        *,
        items: Iterable[object] | None = None,
        all: bool = False,
        copy: bool = False,
        cpus: float | None = None,
        memory: int | str | None = None,
        timeout: Duration | None = None,
        max_failures: int | None = None,
    ) -> "Task":
        """Runs again what has not succeeded, with the later steps. Returns this task, or its copy.

        `items` are values, or elements of `items()`; they run whatever their results. `all` also repeats the successes.
        """
        changes = {"cpus": cpus, "memory": memory, "timeout": timeout, "max_failures": max_failures}
        request: Json = {"ids": str(self.id), "all": all, "copy": copy, **_options(changes)}
        if items is not None:
            request["items"] = [item.number for item in self._find(_checked(items))]
            if not request["items"] and not copy:
                return self
        queued = self._connection.post("tasks/rerun", request, uuid.uuid4().hex if copy else None)["ids"]
        if not queued and self.status()["state"] in ["waiting", "running"]:
            raise Error("task_refused", f"task {self.id} has not ended yet", "wait for it, or cancel it")
        return Task(self._connection, int(queued)) if copy else self


class Tasks:
    """The queue. It needs a running controller, and workers."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection

    def submit(
        self,
        command: str | Sequence[StrPath],
        *,
        items: Iterable[object] | None = None,
        each_line: StrPath | None = None,
        each_json: StrPath | None = None,
        env: Mapping[str, object] | Sequence[str] | None = None,
        key: str | None = None,
        **options: object,
    ) -> Task:
        """With `items`, it runs once for each, which replaces `{{.}}`; `{{.name}}` is a field of a dictionary.

        `options` are those of `muster task submit`, such as `memory="2G"`, `retry=3`, `after=[task]` or
        `input=["analyse.py", "s3://lab/{{.}}"]`, or fields of `TaskSpec`. A repeated call with the same `key` returns
        the first task.
        """
        task: Json = {"command": words(command), **_options({"env": _variables(env or {}), **options})}
        if sum(source is not None for source in (items, each_line, each_json)) > 1:
            raise TypeError("give only one of `items`, `each_line` and `each_json`")
        if each_line is not None:
            items = [line for line in _read(each_line).split("\n") if line.strip()]
        if each_json is not None:
            items = _json_items(each_json)
        if isinstance(items, range) and items and items.step > 0:
            task["items"] = {"first": items[0], "last": items[-1], "step": items.step}
        elif items is not None:
            task["items"] = [_item_text(item) for item in _checked(items)]
        if "after" in task:
            task["after"] = [self._dependency(dependency) for dependency in _listed(task["after"])]
        for name in {"input", "inputs"} & set(task):
            inputs = _listed(task[name])
            paths = [path for path in inputs if isinstance(path, str) and "://" not in path]
            task[name] = [fetched for fetched in inputs if fetched not in paths]
            task["files"] = [*task.get("files", []), *_sent_files(paths)]
        if not {"cwd", "directory", "submitted_from"} & set(task):
            task["submitted_from"] = os.getcwd()
        return self.get(int(self._connection.post("tasks", task, key or uuid.uuid4().hex)["ids"]))

    def _dependency(self, dependency: object) -> object:
        if dependency in ["last", "last:ended"]:
            return str(dependency).replace("last", str(self._connection.get("tasks/last")["id"]))
        return dependency

    def get(self, id: int) -> Task:
        return Task(self._connection, id)


def _listed(value: object) -> list[object]:
    return value if isinstance(value, list) else [value]


def _variables(env: Mapping[str, object] | Sequence[str]) -> object:
    """A name without a value passes a variable of this process on."""
    if isinstance(env, Mapping):
        return dict(env)
    texts = [env] if isinstance(env, str) else list(env)
    if any("=" not in text and text not in os.environ for text in texts):
        raise Error("task_refused", "`env` names a variable that is not set", "export it, or write NAME=VALUE")
    return [text if "=" in text else f"{text}={os.environ[text]}" for text in texts]


def _read(path: StrPath) -> str:
    """Reads UTF-8, or UTF-16 with a byte order mark. All lines end with a line feed."""
    is_wide = Path(path).read_bytes().startswith((b"\xff\xfe", b"\xfe\xff"))
    return Path(path).read_text(encoding="utf-16" if is_wide else "utf-8-sig")


def _json_items(path: StrPath) -> list[str]:
    """The values of a JSON list. They are cut out of its text, so that numbers keep their spelling."""
    text = _read(path)
    if not isinstance(json.loads(text), list):
        raise Error("task_refused", f"{path} is not a JSON list", "write its items between `[` and `]`")
    compact = re.sub(r'("(?:\\.|[^"\\])*")|\s+', lambda match: match[1] or "", text)
    items: list[str] = []
    decoder, start = json.JSONDecoder(), 1
    while start < len(compact) - 1:
        value, end = decoder.raw_decode(compact, start)
        items.append(value if isinstance(value, str) else compact[start:end])
        start = end + 1
    return items


def _checked(items: Iterable[object]) -> Iterable[object]:
    if isinstance(items, str | bytes | Mapping):
        raise TypeError(f"`items` must be a list or a range, not a {type(items).__name__}")
    return items


def _item_text(item: object) -> str:
    """Texts and paths stay as they are, and other values become JSON, as with `--each-json`."""
    if isinstance(item, str | bytes | os.PathLike):
        return os.fsdecode(item)
    if item is None or isinstance(item, bool | dict | list | tuple):
        return json.dumps(item, ensure_ascii=False, separators=(",", ":"), default=_plain)
    return str(item)


def _plain(value: object) -> object:
    """Converts what JSON lacks."""
    if isinstance(value, Task):
        return value.id
    if isinstance(value, timedelta):
        return value.total_seconds()
    if isinstance(value, os.PathLike):
        return os.fspath(value)
    if convert := getattr(value, "tolist", None):
        # Numbers and arrays of NumPy.
        return convert()
    raise TypeError(f"a task cannot contain a {type(value).__name__}")


def _options(options: Mapping[str, object]) -> Json:
    given = {name: value for name, value in options.items() if value is not None}
    return dict(json.loads(json.dumps(given, default=_plain)))


def _sent_files(paths: Iterable[str]) -> Iterator[Json]:
    """A path below the current folder keeps its place. Of other paths, only the last part is used."""
    room = SENT_BYTES_MAX
    for top in map(Path, paths):
        if "{{" in str(top):
            raise Error("task_refused", f"`{top}` differs for each item, so it cannot be sent", "give it by a URL")
        pending = [(top, Path(top.name) if top.is_absolute() or ".." in top.parts else top)]
        while pending:
            path, place = pending.pop()
            room -= len(str(place)) + (0 if path.is_dir() else path.stat().st_size)
            if room < 0:
                message = f"the files that are sent with a task may have 1 MiB in all, which is reached at {path}"
                raise Error("too_large", message, "give larger ones by a URL such as s3://BUCKET/KEY")
            if path.is_dir():
                pending += [(entry, place / entry.name) for entry in sorted(path.iterdir())]
                continue
            content = path.read_bytes()
            yield {
                "path": place.as_posix(),
                "content": {"base64": base64.b64encode(content).decode()},
                "is_executable": content.startswith((b"#!", b"\x7fELF")) or bool(path.stat().st_mode & 0o100),
            }
