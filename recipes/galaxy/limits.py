"""Runs Galaxy's jobs as tasks with limits and retries."""

import json
import math
from typing import Any

from muster_runner import MusterJobRunner

TEMPORARY_FAILURE = 75
KILLED = "137"
# The script of a job stores the tool's exit code in a file, and succeeds. After the last attempt the task succeeds,
# too, so that Galaxy shows the tool's own error. The trap lets the script stop its container before the task ends.
ATTEMPT = f"""trap : TERM
"$0" > "$1" 2> "$2" || exit
[ "$MUSTER_ATTEMPT" -le "$4" ] || exit 0
case " $5 " in *" $(cat "$3") "*) exit {TEMPORARY_FAILURE} ;; esac"""


def limit(job_wrapper: Any, resource: str, setting: str) -> int:
    """What the tool requires, or else the setting of the recipe."""
    for required in job_wrapper.tool.resource_requirements:
        if required.resource_type == resource and not required.runtime_required:
            return math.ceil(float(required.get_value()))
    return math.ceil(float(job_wrapper.job_destination.params[setting]))


class LimitedJobRunner(MusterJobRunner):  # type: ignore[misc]
    def queue_job(self, job_wrapper: Any) -> None:
        if not self.prepare_job(job_wrapper, include_metadata=False):
            return
        state = self._state(job_wrapper, None)
        script = self.get_job_file(job_wrapper, exit_code_path=state.exit_code_file, shell=job_wrapper.shell)
        self.write_executable_script(state.job_file, script, job_io=job_wrapper.job_io)
        job, settings = job_wrapper.get_job(), job_wrapper.job_destination.params
        cpus, memory_mb = (
            limit(job_wrapper, "cores_min", "muster_cpus"),
            limit(job_wrapper, "ram_min", "muster_memory_mb"),
        )
        files = [state.job_file, state.output_file, state.error_file, state.exit_code_file]
        retries = int(settings["muster_retries"])
        failures = [f"exit:{TEMPORARY_FAILURE}", "start"]
        # A kill for lack of memory fails the task, even though the script goes on.
        if KILLED in str(settings["muster_retry_codes"]).split():
            failures.append("memory")
        task: dict[str, Any] = {
            "name": f"galaxy-{job.id}",
            "command": ["sh", "-c", ATTEMPT, *files, str(retries), str(settings["muster_retry_codes"])],
            "env": {"GALAXY_SLOTS": str(cpus), "GALAXY_MEMORY_MB": str(memory_mb)},
            "needs": {"cpu_milli": cpus * 1000, "memory_bytes": memory_mb << 20},
            "retry": [{"on": failure, "times": retries} for failure in failures],
        }
        if timeout_s := limit(job_wrapper, "timelimit", "muster_timeout_s"):
            task["timeout_ms"] = timeout_s * 1000
        # A job that is submitted again after a crash of Galaxy gets the same task.
        headers = {"Content-Type": "application/x-ndjson", "Idempotency-Key": f"{job.id}-{job.create_time.isoformat()}"}
        response = self.queue.post("/tasks", content=json.dumps(task), headers=headers)
        state.job_id = response.raise_for_status().json()["ids"]
        job_wrapper.set_external_id(state.job_id)
        self.monitor_queue.put(state)
