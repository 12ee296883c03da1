"""An Ansible inventory plugin that adds no hosts. It lets a node's name stand for its host in the user's inventory.

Ansible has no second names of hosts, so this extends the methods that look a host up by its name.
"""

from __future__ import annotations

import functools
import json
import os
from collections.abc import Callable
from typing import Any

from ansible.inventory.data import InventoryData
from ansible.inventory.host import Host
from ansible.inventory.manager import InventoryManager
from ansible.plugins.inventory import BaseInventoryPlugin
from ansible.plugins.vars.host_group_vars import VarsModule
from ansible.utils.display import Display
from ansible.vars.manager import VariableManager

DOCUMENTATION = """
name: node_names
short_description: Accepts the names of Muster's nodes for hosts
description: Accepts the names of Muster's nodes for hosts.
"""

Method = Callable[..., Any]
# The name in the user's inventory, by the name of the node.
Hosts = dict[str, str]


def finding_hosts(original: Method, hosts: Hosts) -> Method:
    """For `delegate_to` and `hostvars`."""

    def get_host(self: Any, hostname: str) -> Any:
        return original(self, hostname) or original(self, hosts.get(hostname, hostname))

    return get_host


def storing_facts(original: Method, hosts: Hosts) -> Method:
    """For `delegate_facts`."""

    def store(self: Any, host: str, *values: Any, **named: Any) -> Any:
        name = self._inventory.get_host(host).name if host in hosts else host
        return original(self, name, *values, **named)

    return store


def adding_hosts(original: Method, hosts: Hosts) -> Method:
    """For `add_host`, which changes a host that exists."""

    def add_dynamic_host(self: Any, host_info: Any, *rest: Any, **named: Any) -> Any:
        if host_info and host_info.get("host_name") in hosts:
            host_info["host_name"] = self.get_host(host_info["host_name"]).name
        return original(self, host_info, *rest, **named)

    return add_dynamic_host


def reading_host_vars(original: Method, hosts: Hosts) -> Method:
    """The files of a node give only the variables that its host does not have under its own name."""
    nodes = {host: node for node, host in hosts.items()}
    # Ansible asks for one folder after the other, and later ones win.
    own_names: dict[str, set[str]] = {}

    def get_vars(self: Any, loader: Any, path: str, entities: Any, *rest: Any, **named: Any) -> Any:
        own = original(self, loader, path, entities, *rest, **named)
        added = {}
        for host in entities if isinstance(entities, list) else [entities]:
            if isinstance(host, Host) and host.name in nodes:
                taken = own_names.setdefault(host.name, set())
                taken.update(own, host.vars)
                of_node = original(self, loader, path, [Host(nodes[host.name])], *rest, **named)
                added.update({name: value for name, value in of_node.items() if name not in taken})
        return {**added, **own}

    return get_vars


@functools.cache
def extend_ansible(path: str) -> None:
    """It runs once, although `refresh_inventory` reads all sources again."""
    with open(path, encoding="utf-8") as file:
        hosts: Hosts = json.load(file)

    for place, owner, name, extend in [
        ("`delegate_to` and `hostvars`", InventoryData, "get_host", finding_hosts),
        ("`delegate_facts`", VariableManager, "set_host_facts", storing_facts),
        ("`delegate_facts`", VariableManager, "set_nonpersistent_facts", storing_facts),
        ("`delegate_facts`", VariableManager, "set_host_variable", storing_facts),
        ("`add_host`", InventoryManager, "add_dynamic_host", adding_hosts),
        ("`host_vars`", VarsModule, "get_vars", reading_host_vars),
    ]:
        if hasattr(owner, name):
            setattr(owner, name, extend(getattr(owner, name), hosts))
        else:
            Display().warning(f"with this Ansible, {place} must have the names of your inventory, not those of nodes")


class InventoryModule(BaseInventoryPlugin):  # type: ignore[misc]
    NAME = "muster.agent.node_names"

    def verify_file(self, path: str) -> bool:
        own = os.path.join(os.environ["MUSTER_PLAY"], "node-names")
        return os.path.realpath(path) == os.path.realpath(own)

    def parse(self, inventory: Any, loader: Any, path: str, cache: bool = True) -> None:
        extend_ansible(path)
