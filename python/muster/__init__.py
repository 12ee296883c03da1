"""Builds and operates clusters, on this machine or through a controller."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Unpack

from muster import _signals
from muster._client import Client, TemporaryOptions, connect
from muster._cluster import Cluster, Plan
from muster._errors import (
    BadFile,
    CommandFailed,
    ConfirmationRequired,
    Error,
    Mistake,
    NotFound,
    OperationFailed,
    PermissionDenied,
    Unreachable,
)
from muster._files import StrPath
from muster._operation import Event, Operation
from muster._results import Action, Difference, ExecResult, Node, Run, Service, Version, Volume
from muster._tasks import Task, TaskItem, TaskResult, Tasks

__version__ = "0.6.0"
__all__ = [
    "Action",
    "BadFile",
    "Client",
    "Cluster",
    "CommandFailed",
    "ConfirmationRequired",
    "Difference",
    "Error",
    "Event",
    "ExecResult",
    "Mistake",
    "Node",
    "NotFound",
    "Operation",
    "OperationFailed",
    "PermissionDenied",
    "Plan",
    "Run",
    "Service",
    "Task",
    "TaskItem",
    "TaskResult",
    "Tasks",
    "Unreachable",
    "Version",
    "Volume",
    "connect",
    "temporary",
]


@contextmanager
def temporary(file: StrPath = "cluster.yaml", **options: Unpack[TemporaryOptions]) -> Iterator[Cluster]:
    """`Client.temporary` in the current context."""
    with _signals.as_exceptions(), connect() as client, client.temporary(file, **options) as cluster:
        yield cluster
