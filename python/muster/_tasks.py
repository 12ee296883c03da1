"""Submits tasks to the queue of a controller, and waits for their results."""

import time
import uuid
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from muster._cluster import words
from muster._connection import Connection
from muster._errors import Json
from muster._files import StrPath
from muster._operation import WAIT_SECONDS

PAGE = 1000


@dataclass(frozen=True)
class TaskResult:
    """The last run of a task, or of one item of an array."""

    item: int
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

    def results(self) -> list[TaskResult]:
        """Of all items that have started, with their complete output."""
        results: list[TaskResult] = []
        while True:
            first = results[-1].item + 1 if results else 0
            runs = self._connection.get(f"tasks/{self.id}/runs?from={first}&limit={PAGE}")
            for raw in runs:
                stdout, stderr = (self._text(raw, stream) for stream in ["stdout", "stderr"])
                results.append(TaskResult(raw["run"]["item"], raw.get("outcome", {}).get("code"), stdout, stderr, raw))
            if len(runs) < PAGE:
                return results

    def _text(self, run: Json, stream: str) -> str:
        if isinstance(run[stream], str) and not run[f"{stream}_truncated"]:
            return str(run[stream])
        return self.output(stream, run["run"]["item"]).decode(errors="replace")

    def output(self, stream: str = "stdout", item: int = 0) -> bytes:
        return self._connection.send("GET", f"tasks/{self.id}/output/{stream}?item={item}")

    def cancel(self) -> None:
        self._connection.post("tasks/cancel", {"ids": str(self.id)})


class Tasks:
    """The queue. It needs a running controller, and workers."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection

    def submit(
        self,
        command: str | Sequence[StrPath],
        *,
        items: range | Sequence[str] | None = None,
        env: Mapping[str, str] | None = None,
        key: str | None = None,
        **settings: object,
    ) -> Task:
        """With `items`, it runs once for each, which replaces `{{.}}`. `settings` are further fields of `TaskSpec`.

        A repeated call with the same `key` returns the first task.
        """
        task: Json = {"command": words(command), "env": dict(env or {}), **settings}
        if isinstance(items, range) and items and items.step > 0:
            task["items"] = {"first": items[0], "last": items[-1], "step": items.step}
        elif items is not None:
            task["items"] = [str(item) for item in items]
        return self.get(int(self._connection.post("tasks", task, key or uuid.uuid4().hex)["ids"]))

    def get(self, id: int) -> Task:
        return Task(self._connection, id)
