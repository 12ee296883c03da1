"""Refuses the jobs of the editor, which has no workers."""

from typing import Any

from galaxy.jobs.runners import BaseJobRunner


class RefusingJobRunner(BaseJobRunner):  # type: ignore[misc]
    runner_name = "RefusingRunner"

    def queue_job(self, job_wrapper: Any) -> None:
        job_wrapper.fail("This Galaxy only edits workflows. Export the workflow, and run it on the server.")

    def stop_job(self, job_wrapper: Any) -> None:
        pass

    def recover(self, job: Any, job_wrapper: Any) -> None:
        self.queue_job(job_wrapper)
