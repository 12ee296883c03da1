"""An Ansible connection that keeps Mitogen's interpreter running on a node, as one `muster exec`."""

from __future__ import annotations

import os
import typing
from typing import Any

import ansible_mitogen.connection
from ansible import constants
from ansible.errors import AnsibleConnectionFailure
from ansible_mitogen.utils.unsafe import cast
from muster_connection import node_of

CONNECT_TIMEOUT_S = 120


class Connection(ansible_mitogen.connection.Connection):  # type: ignore[misc]
    # See the other connection.
    transport = "paramiko"

    def on_action_run(self, *args: Any, **kwargs: Any) -> None:
        """`synchronize` switches to a local connection, which Mitogen provides only after one that it knows."""
        super().on_action_run(*args, **kwargs)
        # Mitogen then looks up the action that is running.
        self._action = typing.cast(Any, None)
        self._get_task_vars()
        self._action._play_context.connection = "ssh"

    def _stack_from_spec(self, spec: Any, stack: Any = (), seen_names: Any = ()) -> Any:
        """Agents need no jump host, so `mitogen_via` does not apply."""
        user = spec.remote_user() or "root"
        options = {
            "ssh_path": os.path.join(os.environ["MUSTER_PLAY"], "mitogen-ssh"),
            "ssh_args": ["--", user],
            "hostname": node_of(self),
            "python_path": spec.python_path(),
            "remote_name": "muster",
            "connect_timeout": CONNECT_TIMEOUT_S,
        }
        steps = [{"method": "ssh", "kwargs": options}]
        if spec.become() and (spec.become_user() != user or constants.BECOME_ALLOW_SAME_USER):
            steps.append(ansible_mitogen.connection.CONNECTION_METHOD[spec.become_method()](spec))
        return cast(steps)

    def _connect_stack(self, stack: Any) -> None:
        try:
            super()._connect_stack(stack)
        except AnsibleConnectionFailure as error:
            if "python" not in str(error) or "not found" not in str(error):
                raise
            hint = "add `python3` to `packages` under `cloud_init` of its group, and run `muster up`"
            raise AnsibleConnectionFailure(f"{node_of(self)} lacks this Python: {hint}; {error}") from None
