"""Runs Galaxy's jobs as tasks of the Muster queue on this node."""

import json
import logging

import httpx
from galaxy.jobs.runners import AsynchronousJobRunner, AsynchronousJobState
from galaxy.model import Job

log = logging.getLogger(__name__)
# It would log each of the requests for the state of a task.
logging.getLogger("httpx").setLevel(logging.WARNING)

SOCKET = "/run/galaxy-queue/muster/controller.sock"


class MusterJobRunner(AsynchronousJobRunner):
    runner_name = "MusterRunner"

    def __init__(self, app, nworkers, **settings):
        super().__init__(app, nworkers, **settings)
        # The retries last about a minute, which covers a restart of the queue.
        transport = httpx.HTTPTransport(uds=SOCKET, retries=8)
        self.queue = httpx.Client(transport=transport, base_url="http://muster/api/v1", timeout=60)

    def queue_job(self, job_wrapper):
        if not self.prepare_job(job_wrapper, include_metadata=False):
            return
        state = self._state(job_wrapper, None)
        script = self.get_job_file(job_wrapper, exit_code_path=state.exit_code_file, shell=job_wrapper.shell)
        self.write_executable_script(state.job_file, script, job_io=job_wrapper.job_io)
        job = job_wrapper.get_job()
        task = {
            "name": f"galaxy-{job.id}",
            "command": ["sh", "-c", 'exec "$0" > "$1" 2> "$2"', state.job_file, state.output_file, state.error_file],
        }
        # A job that is submitted again after a crash of Galaxy gets the same task.
        headers = {"Content-Type": "application/x-ndjson", "Idempotency-Key": f"{job.id}-{job.create_time.isoformat()}"}
        state.job_id = self.queue.post("/tasks", content=json.dumps(task), headers=headers).raise_for_status().json()["ids"]
        job_wrapper.set_external_id(state.job_id)
        self.monitor_queue.put(state)

    def check_watched_item(self, state):
        """Returns the job if it is to be checked again."""
        try:
            response = self.queue.get(f"/tasks/{state.job_id}")
            task = {"state": "unknown"} if response.status_code == 404 else response.raise_for_status().json()
        except httpx.HTTPError as error:
            log.warning("cannot read task %s: %s", state.job_id, error)
            return state
        if task["state"] in ("waiting", "running"):
            if task["state"] == "running" and not state.running:
                state.running = True
                state.job_wrapper.change_state(Job.states.RUNNING)
            return state
        if task["state"] == "succeeded":
            self.mark_as_finished(state)
        elif state.job_wrapper.get_state() != Job.states.DELETED:
            state.fail_message = f"Task {state.job_id} of the queue has the state `{task['state']}`."
            state.stop_job = False
            self.mark_as_failed(state)
        return None

    def finish_job(self, state):
        # Only this node has the code that reads the metadata of outputs.
        self._handle_metadata_externally(state.job_wrapper, resolve_requirements=True)
        super().finish_job(state)

    def stop_job(self, job_wrapper):
        if task := job_wrapper.get_job().job_runner_external_id:
            self.queue.post("/tasks/cancel", json={"ids": task}).raise_for_status()

    def recover(self, job, job_wrapper):
        if job.job_runner_external_id is None:
            self.put(job_wrapper)
        else:
            self.monitor_queue.put(self._state(job_wrapper, job.job_runner_external_id))

    def _state(self, job_wrapper, task):
        return AsynchronousJobState(job_wrapper, job_wrapper.job_destination, files_dir=job_wrapper.working_directory, job_id=task)
