"""The exceptions of the package."""

from dataclasses import dataclass
from typing import Any

Json = dict[str, Any]


class Error(Exception):
    """`code` and the more specific `cause` are meant for programs; `hint` says what to do, and may be empty."""

    def __init__(self, code: str, message: str, hint: str = "") -> None:
        super().__init__(code, message, hint)
        self.code = code
        self.cause = code
        self.message = message
        self.hint = hint

    def __str__(self) -> str:
        return f"{self.message}\nhint: {self.hint}" if self.hint else self.message


class Unreachable(Error):
    """The controller does not answer, or is not the expected one."""


class PermissionDenied(Error):
    """The credentials are unknown, or their role lacks a permission."""


class NotFound(Error):
    """There is no such cluster, operation or task."""


@dataclass(frozen=True)
class Mistake:
    code: str
    message: str
    hint: str
    file: str | None
    line: int | None
    column: int | None


class OperationFailed(Error):
    """An operation has ended without success. `result` has what it has done."""

    operation: str = ""
    result: Json


class ConfirmationRequired(OperationFailed):
    """The operation would lose data or interrupt work, and has changed nothing."""


class BadFile(OperationFailed):
    """The cluster file has mistakes, or does not allow what was requested."""

    mistakes: tuple[Mistake, ...] = ()


class CommandFailed(OperationFailed):
    """A command has not succeeded on all nodes."""


class _NoCluster(OperationFailed, NotFound):
    pass


def of_response(status: int, body: Json) -> Error:
    kind = {401: PermissionDenied, 403: PermissionDenied, 404: NotFound, 503: Unreachable}.get(status, Error)
    message = body.get("message", f"the controller has answered with the status {status}")
    return kind(body.get("code", "http"), message, body.get("hint", ""))


def of_operation(operation: Json, result: Json) -> OperationFailed:
    found = operation["error"]
    code, message, hint = found["code"], found["message"], found["hint"]
    error: OperationFailed
    if code == "bad_file":
        error = BadFile(code, message, hint)
        error.mistakes = tuple(
            Mistake(one["code"], one["message"], one["hint"], one["file"], one["line"], one["column"])
            for one in found["mistakes"]
        )
        if found["excerpt"]:
            error.add_note(found["excerpt"])
    elif code == "confirmation_required":
        error = ConfirmationRequired(code, message, "pass `yes=True` to confirm")
    else:
        kinds: dict[str, type[OperationFailed]] = {"command_failed": CommandFailed, "no_cluster": _NoCluster}
        error = kinds.get(code, OperationFailed)(code, message, hint)
    error.cause = found.get("cause") or code
    error.operation, error.result = operation["id"], result
    return error
