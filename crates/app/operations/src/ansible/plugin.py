"""The connection plugin of `muster play`. It uses Mitogen in the plays whose strategy does."""

from __future__ import annotations

import importlib
import os
import sys
from typing import Any

from ansible.errors import AnsibleConnectionFailure
from ansible.utils.display import Display

DOCUMENTATION = """
name: exec
short_description: Runs tasks through the agents of Muster
description: Runs tasks through the agents of Muster.
options:
  node:
    description: The node, as CLUSTER:NODE.
    vars: [{name: muster_node}]
  host:
    description: The address, by which a task may be delegated to a node.
    vars: [{name: inventory_hostname}, {name: ansible_host}, {name: ansible_ssh_host}]
  port:
    description: The port of sshd at that address.
    type: integer
    vars: [{name: ansible_port}, {name: ansible_ssh_port}]
  remote_user:
    description: The user of the node.
    default: root
    vars: [{name: ansible_user}, {name: ansible_ssh_user}]
    keyword: [{name: remote_user}]
  pipelining:
    description: Whether modules are sent as the input of Python, instead of as files.
    type: boolean
    default: true
    vars: [{name: ansible_pipelining}]
"""


def uses_mitogen() -> bool:
    try:
        sys.modules["ansible_mitogen.process"].get_worker_model()
    except (KeyError, AnsibleConnectionFailure):
        return False
    if os.environ.get("MUSTER_PLAY_REMOTE"):
        Display().warning("Mitogen is not used through a controller, which limits the commands that stay open")
        return False
    return True


def __getattr__(name: str) -> Any:
    """Ansible asks for the class at each task."""
    if name != "Connection":
        raise AttributeError(name)
    return importlib.import_module("muster_mitogen" if uses_mitogen() else "muster_connection").Connection
