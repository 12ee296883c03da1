"""Finds the program, the contexts and the controller of this machine, and starts a server for one client."""

import importlib.metadata
import json
import os
import shutil
import subprocess
import tempfile
import weakref
from contextlib import suppress
from pathlib import Path

from muster._connection import Connection, SocketConnection, TlsConnection
from muster._errors import Error

LOCAL = "local"


def find_program() -> str | None:
    """That in `MUSTER_PROGRAM`, else that of this package's wheel, else that on the search path."""
    if named := os.environ.get("MUSTER_PROGRAM"):
        return named
    with suppress(importlib.metadata.PackageNotFoundError):
        for file in importlib.metadata.files("muster-cluster") or []:
            if file.name == "muster" and os.path.isfile(str(file.locate())):
                return os.path.abspath(str(file.locate()))
    return shutil.which("muster")


def require_program() -> str:
    if program := find_program():
        return program
    hint = "install the wheel for Linux or the program, or use a controller on another machine"
    raise Error("no_program", "the program `muster` is not installed", hint)


def _folder(variable: str, in_home: str) -> Path:
    named = Path(os.environ.get(variable, ""))
    return named if named.is_absolute() else Path.home() / in_home


def controller_socket() -> str:
    runtime = Path(os.environ.get("XDG_RUNTIME_DIR", ""))
    is_root = hasattr(os, "geteuid") and os.geteuid() == 0
    if not runtime.is_absolute() or (is_root and runtime.is_relative_to("/run/user")):
        runtime = Path("/run") if is_root else _folder("XDG_STATE_HOME", ".local/state") / "run"
    return str(runtime / "muster/controller.sock")


def of_context(name: str | None) -> Connection | None:
    """The controller of a context, by default of the current one. None: this machine."""
    path = _folder("XDG_CONFIG_HOME", ".config") / "muster/contexts.json"
    try:
        stored = json.loads(path.read_bytes())
    except FileNotFoundError:
        stored = {"current": None, "contexts": {}}
    except (OSError, ValueError) as error:
        raise Error("settings", f"{path} cannot be read: {error}", "`muster context ls` says more") from error
    name = name or os.environ.get("MUSTER_CONTEXT") or stored["current"] or LOCAL
    if name == LOCAL:
        return None
    if name not in stored["contexts"]:
        known = ", ".join([LOCAL, *stored["contexts"]])
        raise Error("settings", f"unknown context `{name}`", f"known contexts: {known}")
    if socket := stored["contexts"][name].get("socket"):
        return SocketConnection(socket)
    found = stored["contexts"][name]["https"]
    credentials = found.get("token"), found.get("certificate")
    addresses = [(found["host"], found["port"]), *((host, port) for host, port in found.get("others", []))]
    return TlsConnection(addresses, found["fingerprint"], *credentials)


class PrivateServer(SocketConnection):
    """A process that serves only this client, and ends with it. The operations that it has started continue."""

    is_local = True

    def __init__(self, program: str) -> None:
        # The path of a socket is limited to 107 bytes.
        folder = tempfile.mkdtemp(prefix="muster-", dir="/tmp" if len(tempfile.gettempdir()) > 70 else None)
        super().__init__(f"{folder}/api.sock")
        with tempfile.TemporaryFile() as errors:
            try:
                process = subprocess.Popen(
                    [program, "serve-operations", self.address],
                    stdin=subprocess.PIPE,
                    stdout=subprocess.PIPE,
                    stderr=errors,
                    env={name: value for name, value in os.environ.items() if name != "NOTIFY_SOCKET"},
                    # After Ctrl-C, it is still needed to remove temporary clusters.
                    start_new_session=True,
                )
            except OSError as error:
                os.rmdir(folder)
                raise Error("no_program", f"cannot start {program}: {error}", "check MUSTER_PROGRAM") from error
            self._stop = weakref.finalize(self, _stop, process, folder, os.getpid())
            if not (process.stdout and process.stdout.readline()):
                self._stop()
                errors.seek(0)
                reason = errors.read().decode(errors="replace").strip()
                raise Error("no_program", f"{program} has ended: {reason}", "it needs the version of this package")

    def close(self) -> None:
        super().close()
        self._stop()


def _stop(process: "subprocess.Popen[bytes]", folder: str, owner: int) -> None:
    # After a fork, the server still belongs to the parent, and the child has a copy of its input.
    if os.getpid() == owner:
        with process:
            process.terminate()
        shutil.rmtree(folder, ignore_errors=True)
