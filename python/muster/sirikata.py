"""The library of sirikata-cluster: `import muster.sirikata as cluster` replaces `import cluster`.

As in the original, operations print their messages, and return whether they have succeeded.
"""

import json
import os
import subprocess
from collections.abc import Sequence
from typing import Any

from muster._errors import Error, Json
from muster._local import require_program

NodeReference = int | str | Json | None


class _NodeGroup:
    """A node is given by its index, its id, or an item of `nodes()`; the default is the first."""

    _type = ""

    def __init__(self, name: str) -> None:
        self.name = name

    def _command(self, words: Sequence[str], capture: bool = False) -> "subprocess.CompletedProcess[bytes]":
        line = ["sirikata-cluster", self._type, *words]
        output = subprocess.PIPE if capture else None
        return subprocess.run(line, executable=require_program(), stdout=output, stderr=output)

    def _run(self, *words: str) -> bool:
        return self._command(words).returncode == 0

    def _node(self, node: NodeReference) -> Json:
        if isinstance(node, dict):
            return node
        for index, found in enumerate(self.nodes()):
            if str(node or 0) in [
                str(index),
                *(found.get(key) for key in ["id", "node", "dns_name", "ip", "instance"]),
            ]:
                return found
        raise Error("no_node", f"cluster {self.name} has no node `{node}`", "`nodes()` lists them")

    def _setting(self, node: NodeReference, key: str, default: str) -> str:
        return str(self._node(node).get(key, default))

    def nodes(self, **ignored: Any) -> list[Json]:
        listed = self._command(["members", "info", self.name], capture=True)
        if listed.returncode != 0:
            raise Error("failed", listed.stderr.decode(errors="replace").strip())
        return list(json.loads(listed.stdout))

    def user(self, node: NodeReference = None) -> str:
        return self._setting(node, "username", "root")

    def hostname(self, node: NodeReference = None) -> str:
        return str(self._node(node)["dns_name"])

    def sirikata_path(self, node: NodeReference = None) -> str:
        return self._setting(node, "sirikata_path", "/home/ubuntu/sirikata")

    def default_working_path(self, node: NodeReference = None) -> str:
        return self._setting(node, "default_working_path", "/home/ubuntu")

    def workspace_path(self, node: NodeReference = None) -> str:
        return self._setting(node, "workspace_path", "/home/ubuntu")

    def capabilities(self, node: NodeReference = None) -> list[str]:
        return [name for name in self._setting(node, "capabilities", "").split(",") if name]

    def sync_sirikata(self, path: str, **ignored: Any) -> bool:
        return self._run("sync", "sirikata", self.name, path)

    def sync_files(self, target: NodeReference, src: str, dest: str, **ignored: Any) -> bool:
        return self._run("sync", "files", self.name, _word(target), src, dest)

    def add_service(
        self,
        name: str,
        target: NodeReference,
        command: Sequence[str],
        user: str | None = None,
        cwd: str | None = None,
        **options: Any,
    ) -> bool:
        given = {"user": user, "cwd": cwd, **{key.replace("_", "-"): value for key, value in options.items()}}
        flags = [f"--{key}={value}" for key, value in given.items() if value is not None]
        return self._run("add", "service", self.name, name, _word(target), *flags, "--", *command)

    def service_status(self, name: str, **ignored: Any) -> bool:
        return self._run("service", "status", self.name, name)

    def remove_service(self, name: str, **ignored: Any) -> bool:
        return self._run("remove", "service", self.name, name)


def _word(node: NodeReference) -> str:
    return str(node["id"] if isinstance(node, dict) else node or 0)


class ec2:
    class NodeGroup(_NodeGroup):
        _type = "ec2"

        def _setting(self, node: NodeReference, key: str, default: str) -> str:
            """The description answers also before the nodes are booted."""
            try:
                with open(f".cluster-config-{self.name}.yaml", "rb") as file:
                    return str(json.load(file)["groups"]["node"]["tags"][key])
            except (OSError, ValueError, KeyError):
                return super()._setting(node, key, default)

        def boot(self, **ignored: Any) -> bool:
            return self._run("nodes", "boot", self.name)

        def terminate(self, **ignored: Any) -> bool:
            return self._run("nodes", "terminate", self.name)


class adhoc:
    class NodeGroup(_NodeGroup):
        """Its hosts are neither booted nor terminated."""

        _type = "adhoc"

        def boot(self, **ignored: Any) -> bool:
            return True

        def terminate(self, **ignored: Any) -> bool:
            return True


class util:
    class config:
        @staticmethod
        def env() -> None:
            """Not needed: each operation reads the environment."""

        @staticmethod
        def get(name: str, default: str | None = None) -> str:
            value = os.environ.get(name) or default
            if value is None:
                raise Error("settings", f"the variable {name} is not set")
            return value
