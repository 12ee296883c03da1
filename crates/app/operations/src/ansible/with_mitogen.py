"""An Ansible connection that keeps Mitogen's interpreter running on a node, as one `muster exec`."""

from __future__ import annotations

import os
from typing import Any

import ansible_mitogen.connection
from ansible import constants
from ansible_mitogen.utils.unsafe import cast
from muster_connection import node_of

CONNECT_TIMEOUT_S = 120


class Connection(ansible_mitogen.connection.Connection):  # type: ignore[misc]
    # See the other connection.
    transport = "paramiko"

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
