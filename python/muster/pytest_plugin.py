"""Fixtures for tests that need clusters. pytest loads them when the package is installed."""

import logging
from collections.abc import Iterator
from contextlib import ExitStack
from typing import Protocol, Unpack

import pytest

from muster import Cluster, Event, connect
from muster._client import TemporaryOptions
from muster._files import StrPath


class ClusterFactory(Protocol):
    """The type of the fixtures. It takes the arguments of `muster.temporary`."""

    def __call__(self, file: StrPath = "cluster.yaml", **options: Unpack[TemporaryOptions]) -> Cluster: ...


def _log(event: Event) -> None:
    if event.text:
        logging.getLogger("muster").log(logging.WARNING if event.kind == "warning" else logging.INFO, event.text)


def _factory() -> Iterator[ClusterFactory]:
    """A function that creates a temporary cluster from a file. All are removed when the fixture ends."""
    with connect(on_event=_log) as client, ExitStack() as clusters:

        def create(file: StrPath = "cluster.yaml", **options: Unpack[TemporaryOptions]) -> Cluster:
            return clusters.enter_context(client.temporary(file, **options))

        yield create


muster_cluster = pytest.fixture(name="muster_cluster")(_factory)
muster_session_cluster = pytest.fixture(name="muster_session_cluster", scope="session")(_factory)
