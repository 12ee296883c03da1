"""An Ansible callback that saves the result of each host for `muster play --json`."""

from __future__ import annotations

import json
import os
from typing import Any

from ansible.plugins.callback import CallbackBase


class CallbackModule(CallbackBase):  # type: ignore[misc]
    CALLBACK_VERSION = 2.0
    CALLBACK_TYPE = "stdout"
    CALLBACK_NAME = "muster.agent.results"

    def __init__(self) -> None:
        super().__init__()
        self.errors: dict[str, str] = {}

    def v2_runner_on_failed(self, result: Any, ignore_errors: bool = False) -> None:
        if not ignore_errors:
            self.errors[result._host.get_name()] = f"{result._task.get_name()}: {result._result.get('msg', 'failed')}"

    def v2_runner_on_unreachable(self, result: Any) -> None:
        self.v2_runner_on_failed(result)

    def v2_playbook_on_stats(self, stats: Any) -> None:
        results = []
        for host in stats.processed:
            counts = stats.summarize(host)
            error = self.errors.get(host) if counts["failures"] or counts["unreachable"] else None
            results.append({"node": host, **counts, "error": error})
        with open(os.path.join(os.environ["MUSTER_PLAY"], "results.json"), "w", encoding="utf-8") as file:
            json.dump(results, file)
