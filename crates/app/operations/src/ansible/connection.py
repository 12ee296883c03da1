"""An Ansible connection that runs commands with `muster exec`. `muster play` provides it."""

from __future__ import annotations

import contextlib
import json
import os
import shlex
import shutil
import subprocess
from typing import IO, Any

from ansible.errors import AnsibleConnectionFailure, AnsibleError, AnsibleFileNotFound
from ansible.plugins.connection import ConnectionBase
from ansible.utils.display import Display

DOCUMENTATION = """
name: exec
short_description: Runs tasks through the agents of Muster
description: Runs tasks through the agents of Muster.
options:
  node:
    description: The node, as CLUSTER:NODE.
    vars: [{name: muster_node}]
  remote_user:
    description: The user of the node.
    vars: [{name: ansible_user}]
    keyword: [{name: remote_user}]
  pipelining:
    description: Whether modules are sent as the input of Python, instead of as files.
    type: boolean
    default: true
    vars: [{name: ansible_pipelining}]
"""

UNREACHABLE = 255
NOT_FOUND = 127
# The command is the first line of the input, since it may contain secrets, and arguments are written to the audit log.
READ_COMMAND = 'IFS= read -r line && eval "$(printf %b "$line")"'


class Connection(ConnectionBase):  # type: ignore[misc]
    transport = "muster.agent.exec"
    has_pipelining = True

    def _connect(self) -> Connection:
        if not self.get_option("node"):
            raise AnsibleConnectionFailure("this host is not a node; set `ansible_connection: ssh` for it")
        self._connected = True
        return self

    def _run(
        self, command: str, data: bytes | IO[bytes], output: int | IO[bytes] = subprocess.PIPE
    ) -> tuple[int, bytes, bytes]:
        self._connect()
        settings = json.loads(os.environ["MUSTER_PLAY"])
        user = self.get_option("remote_user") or "root"
        words = [*settings["program"], "exec", self.get_option("node"), *([] if user == "root" else ["--user", user])]
        line = command.replace("\\", "\\\\").replace("\n", "\\n").encode(errors="surrogateescape")
        words += ["--", "sh", "-c", READ_COMMAND, settings["playbook"]]
        with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=output, stderr=subprocess.PIPE, bufsize=0) as child:
            if isinstance(data, bytes):
                printed, errors = child.communicate(line + b"\n" + data)
            else:
                assert child.stdin
                # A command that stops reading says why.
                with contextlib.suppress(BrokenPipeError), open(child.stdin.fileno(), "wb", closefd=False) as pipe:
                    pipe.write(line + b"\n")
                    shutil.copyfileobj(data, pipe)
                printed, errors = child.communicate()
        if child.returncode == UNREACHABLE:
            raise AnsibleConnectionFailure(errors.decode(errors="replace").strip())
        return child.returncode, printed or b"", errors

    def exec_command(self, cmd: str, in_data: bytes | None = None, sudoable: bool = True) -> tuple[int, bytes, bytes]:
        super().exec_command(cmd, in_data=in_data, sudoable=sudoable)
        code, output, errors = self._run(cmd, in_data or b"")
        if code == NOT_FOUND and (in_data or "AnsiballZ" in cmd):
            for name, package in ((b"python", "python3"), (b"sudo", "sudo")):
                if name in errors:
                    Display().warning(
                        f"{self.get_option('node')} lacks {package}: add it to `packages` under `cloud_init` of its "
                        "group, and run `muster up`"
                    )
        return code, output, errors

    def put_file(self, in_path: str, out_path: str) -> None:
        if not os.path.exists(in_path):
            raise AnsibleFileNotFound(f"{in_path} does not exist")
        with open(in_path, "rb") as source:
            self._check(self._run(f"cat >{shlex.quote(out_path)}", source), out_path)

    def fetch_file(self, in_path: str, out_path: str) -> None:
        # A failed transfer must not replace the copy of an earlier run.
        partial = f"{out_path}.partial"
        try:
            with open(partial, "wb") as target:
                self._check(self._run(f"cat <{shlex.quote(in_path)}", b"", target), in_path)
            os.replace(partial, out_path)
        finally:
            if os.path.exists(partial):
                os.remove(partial)

    @staticmethod
    def _check(result: tuple[int, Any, bytes], path: str) -> None:
        if result[0] != 0:
            raise AnsibleError(f"cannot transfer {path}: {result[2].decode(errors='replace').strip()}")

    def reset(self) -> None:
        self.close()

    def close(self) -> None:
        self._connected = False
