"""Follows an operation, answers its questions, and cancels it."""

import json
import os
import re
import time
import uuid
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field

from muster import _signals
from muster._connection import Connection, segment
from muster._errors import Error, Json, Unreachable, of_operation
from muster._results import Action

WAIT_SECONDS = 20
SURROGATE = re.compile("[\udc80-\udcff]")


@dataclass(frozen=True)
class Event:
    """`kind` is `notice`, `warning`, `hint`, `progress`, `plan`, `run` or `output`."""

    number: int
    kind: str
    # For people; empty for some events of runs.
    text: str
    node: str | None
    # For `run`: the event as `--jsonl` prints it.
    run: Json | None = field(repr=False)
    raw: Json = field(repr=False, compare=False)

    @property
    def actions(self) -> list[Action]:
        """For `plan`: what the run is going to do."""
        return Action.of_plan(self.raw["plan"]) if "plan" in self.raw else []


OnEvent = Callable[[Event], object]


class Operation:
    """Work of a controller. It continues if this process ends; `Client.operation` finds it again by its id."""

    def __init__(self, connection: Connection, raw: Json) -> None:
        self.id: str = raw["id"]
        # As last seen.
        self.raw = raw
        self._connection = connection
        self._path = f"operations/{segment(self.id)}"
        self._seen = 0

    def __repr__(self) -> str:
        return f"<Operation {self.id} {self.raw['summary']}: {self.state}>"

    @property
    def state(self) -> str:
        """As last seen: `running`, `asking`, `succeeded`, `failed`, `cancelled` or `interrupted`."""
        return str(self.raw["state"])

    @property
    def question(self) -> str | None:
        return str(self.raw["question"]["text"]) if self.raw["question"] else None

    @property
    def question_kind(self) -> str | None:
        """What a yes agrees to, such as `apply_plan` or `delete_volume`."""
        kind: str | None = (self.raw["question"] or {}).get("kind")
        return kind

    def events(self, timeout: float | None = None) -> Iterator[Event]:
        """Yields new events until the operation has ended or asks a question. After a TimeoutError, it continues."""
        deadline = time.monotonic() + (float("inf") if timeout is None else timeout)
        while True:
            wait_ms = int(max(0, min(WAIT_SECONDS, deadline - time.monotonic())) * 1000)
            page = self._connection.get(f"{self._path}/events?after={self._seen}&wait_ms={wait_ms}")
            self.raw = page["operation"]
            for raw in page["events"]:
                self._seen, run = raw["number"], raw.get("run")
                yield Event(self._seen, raw["kind"], raw["text"], raw.get("node") or (run or {}).get("node"), run, raw)
            if not page["events"] and self.state != "running":
                return
            if self.state == "running" and time.monotonic() >= deadline:
                raise TimeoutError(f"operation {self.id} has not ended yet")

    def wait(self, on_event: OnEvent | None = None, timeout: float | None = None) -> Json:
        """Returns the result, or raises OperationFailed."""
        for event in self.events(timeout):
            if on_event is not None:
                on_event(event)
        if self.question is not None:
            raise Error("asking", self.question, "call `answer`, and wait again")
        result: Json = {}
        try:
            result = self._connection.get(f"{self._path}/result")
        except Error:
            if self.raw["error"] is None:
                raise
        if self.raw["error"] is not None:
            raise of_operation(self.raw, result)
        return result

    def answer(self, yes: bool) -> None:
        if self.question is None:
            raise Error("not_asked", f"operation {self.id} has asked no question")
        answer = {"question": self.raw["question"]["number"], "yes": yes}
        self.raw = self._connection.post(f"{self._path}/answer", answer)

    def cancel(self) -> None:
        """Asks it to stop after its current steps; the second time, at once."""
        self.raw = json.loads(self._connection.send("POST", f"{self._path}/cancel", b""))


def start(connection: Connection, kind: str, request: Json, key: str | None = None) -> Operation:
    if connection.is_local and not request.get("files"):
        request = {"environment": _environment(), **request}
        # The current folder may have been deleted.
        with suppress(FileNotFoundError):
            request = {"folder": os.getcwd(), **request}
    return Operation(connection, connection.post(f"operations/{segment(kind)}", request, key or uuid.uuid4().hex))


def _environment() -> dict[str, str]:
    """Without variables that are not UTF-8."""
    return {name: value for name, value in os.environ.items() if not SURROGATE.search(name + value)}


def run(
    connection: Connection, kind: str, request: Json, on_event: OnEvent | None, observer: OnEvent | None = None
) -> Json:
    """Like a command, the operation is stopped by Ctrl-C, or by an exception of `on_event`.

    `observer` also gets the events after that.
    """

    def report(event: Event) -> None:
        for receiver in [observer, on_event]:
            if receiver is not None:
                receiver(event)

    operation = None
    try:
        # Without the response, an operation that has started could not be stopped.
        with _signals.postponed():
            operation = start(connection, kind, request)
        return operation.wait(report)
    except BaseException as error:
        if operation is not None and not isinstance(error, Unreachable):
            with suppress(Error):
                if operation.state == "running":
                    operation.cancel()
                for event in operation.events():
                    if observer is not None:
                        observer(event)
        raise


def confirm(yes: bool) -> Json:
    return {"confirm": "yes" if yes else "refuse"}
