"""An Ansible connection that runs commands with `muster exec`. `muster play` provides it."""

from __future__ import annotations

import contextlib
import io
import os
import select
import shlex
import shutil
import subprocess
from typing import IO, Any

from ansible.errors import AnsibleConnectionFailure, AnsibleError, AnsibleFileNotFound
from ansible.module_utils.common.text.converters import to_bytes
from ansible.plugins.connection import ConnectionBase
from ansible.utils.display import Display

UNREACHABLE = 255
NOT_FOUND = 127
SSH_PORT = 22
PROMPT_TIMEOUT_S = 120
# The command is the first line of the input, since it may contain secrets, and arguments are written to the audit log.
READ_COMMAND = 'cd 2>/dev/null; IFS= read -r line && eval "$(printf %b "$line")"'


def node_of(connection: ConnectionBase) -> str:
    if connection.get_option("node"):
        return str(connection.get_option("node"))
    with open(os.path.join(os.environ["MUSTER_PLAY"], "addresses"), encoding="utf-8") as file:
        for address, port, node in map(str.split, file):
            if (address, int(port)) == (connection.get_option("host"), connection.get_option("port") or SSH_PORT):
                return node
    raise AnsibleConnectionFailure("this host is not a node; set `ansible_connection: ssh` for it")


class Connection(ConnectionBase):  # type: ignore[misc]
    # `synchronize` refuses names that it does not know, and asks `ssh` for further options.
    transport = "paramiko"
    has_pipelining = True

    def _connect(self) -> Connection:
        node_of(self)
        self._connected = True
        return self

    def _run(
        self,
        command: str,
        data: bytes | IO[bytes],
        output: int | IO[bytes] = subprocess.PIPE,
        has_prompt: bool = False,
    ) -> tuple[int, bytes, bytes]:
        user = self.get_option("remote_user") or "root"
        words = ["sh", os.path.join(os.environ["MUSTER_PLAY"], "muster"), "exec", node_of(self)]
        words += [] if user == "root" else ["--user", user]
        words += ["--", "sh", "-c", READ_COMMAND, os.environ["MUSTER_PLAYBOOK"]]
        line = command.replace("\\", "\\\\").replace("\n", "\\n").encode(errors="surrogateescape")

        early_output = early_errors = b""
        with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=output, stderr=subprocess.PIPE, bufsize=0) as child:
            assert child.stdin
            # A command that stops reading says why.
            with contextlib.suppress(BrokenPipeError), open(child.stdin.fileno(), "wb", closefd=False) as pipe:
                pipe.write(line + b"\n")
                pipe.flush()
                if has_prompt:
                    early_output, early_errors = self._answer_prompt(child)
                if not isinstance(data, bytes):
                    shutil.copyfileobj(data, pipe)
            printed, errors = child.communicate(data if isinstance(data, bytes) else None)

        errors = early_errors + errors
        if child.returncode == UNREACHABLE:
            raise AnsibleConnectionFailure(errors.decode(errors="replace").strip())
        return child.returncode, early_output + (printed or b""), errors

    def _answer_prompt(self, child: subprocess.Popen[bytes]) -> tuple[bytes, bytes]:
        """Sends the password at most once, and only if `become` asks for it. Returns the output and errors so far."""
        assert child.stdin and child.stdout and child.stderr
        seen = {child.stdout: b"", child.stderr: b""}
        open_streams = list(seen)
        has_answered = False
        while open_streams and not self.become.check_success(seen[child.stdout]):
            ready = select.select(open_streams, [], [], PROMPT_TIMEOUT_S)[0]
            if not ready:
                child.terminate()
                raise AnsibleError(f"{self.become.name} has neither asked for a password nor started the task")

            stream = ready[0]
            chunk = stream.read(io.DEFAULT_BUFFER_SIZE)
            seen[stream] += chunk
            if not chunk:
                open_streams.remove(stream)
            elif self.become.check_password_prompt(seen[stream]):
                password = self.become.get_option("become_pass", playcontext=self._play_context)
                if has_answered or not password:
                    child.terminate()
                    raise AnsibleError(f"the password for {self.become.name} is incorrect or missing")
                child.stdin.write(to_bytes(password) + b"\n")
                seen[stream] = b""
                has_answered = True
        return seen[child.stdout], seen[child.stderr]

    def exec_command(self, cmd: str, in_data: bytes | None = None, sudoable: bool = True) -> tuple[int, bytes, bytes]:
        super().exec_command(cmd, in_data=in_data, sudoable=sudoable)
        has_prompt = bool(sudoable and self.become and self.become.expect_prompt() and self.become.success in cmd)
        code, output, errors = self._run(cmd, in_data or b"", has_prompt=has_prompt)
        if code == NOT_FOUND and (in_data or "AnsiballZ" in cmd):
            for name, package in ((b"python", "python3"), (b"sudo", "sudo")):
                if name in errors:
                    Display().warning(
                        f"{node_of(self)} lacks {package}: add it to `packages` under `cloud_init` of its "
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
