"""An Ansible callback that saves what hosts.yml has found out about the user's inventory."""

from __future__ import annotations

import json
import os
from typing import Any

from ansible import constants
from ansible.plugins.callback import CallbackBase


class CallbackModule(CallbackBase):  # type: ignore[misc]
    CALLBACK_VERSION = 2.0
    CALLBACK_TYPE = "stdout"
    CALLBACK_NAME = "muster.agent.hosts"

    def __init__(self) -> None:
        super().__init__()
        self.listing: dict[str, list[Any]] = {"sources": [], "groups": [], "hosts": []}
        self.listing["plugins"] = constants.INVENTORY_ENABLED

    def v2_runner_on_ok(self, result: Any) -> None:
        host = dict(result._result["msg"], name=result._host.get_name())
        self.listing.update(sources=host.pop("sources"), groups=host.pop("groups"))
        self.listing["hosts"].append(dict(host, address=str(host["address"]), port=str(host["port"])))

    def v2_runner_on_failed(self, result: Any, ignore_errors: bool = False) -> None:
        self._display.warning(f"cannot tell whether {result._host.get_name()} is a node: {result._result.get('msg')}")

    def v2_playbook_on_stats(self, stats: Any) -> None:
        self.listing["hosts"].sort(key=lambda host: int(host["position"]))
        with open(os.path.join(os.environ["MUSTER_PLAY"], "hosts.json"), "w", encoding="utf-8") as file:
            json.dump(self.listing, file)
