"""Runs each notebook as a Slurm job of its user, and says why if it does not start."""

import asyncio
import pwd
import socket
import time
from collections.abc import AsyncIterator
from html import escape
from pathlib import Path
from typing import Any

import choices
import jobs
from commands import CommandError
from jupyterhub.apihandlers import APIHandler
from jupyterhub.spawner import Spawner, SpawnException
from routes import certificate_name
from settings import SETTINGS
from tornado import web

# The time from the start of a job until its notebook listens.
LAUNCH_TIMEOUT_S = 300


class StartError(SpawnException):  # type: ignore[misc]
    """The cause of a failed start, and what a program has said, for the user's browser."""

    def __init__(self, cause: str, output: str = "") -> None:
        html = escape(cause) + (f'<pre class="text-start">{escape(output)}</pre>' if output else "")
        text = f"{cause} {output}".strip()
        super().__init__(text, reason="slurm", message_html=html)
        # The hub's pages look for these.
        self.jupyterhub_message = text
        self.jupyterhub_html_message = html


def read_files(paths: dict[str, str]) -> dict[str, str]:
    return {kind: Path(path).read_text() for kind, path in paths.items()}


class SlurmSpawner(Spawner):  # type: ignore[misc]
    job_id = ""
    # The address and port of the notebook, once the job has announced them.
    place: tuple[str, int] | None = None
    has_started = False
    status = "Submitting the job"

    def get_state(self) -> dict[str, Any]:
        return {"job_id": self.job_id, "has_started": self.has_started}

    def load_state(self, state: dict[str, Any]) -> None:
        self.job_id = state.get("job_id", "")
        self.has_started = state.get("has_started", False)

    def clear_state(self) -> None:
        super().clear_state()
        self.job_id = ""
        self.place = None
        self.has_started = False

    async def start(self) -> tuple[str, int]:
        try:
            options = choices.sbatch_options(self.user_options)
        except choices.ChoiceError as error:
            raise StartError(str(error)) from None

        # With this certificate, the job can reach the hub. It gets another one when its node is known.
        env = {f"NOTEBOOK_{kind.upper()}": text for kind, text in read_files(self.cert_paths).items()}
        try:
            self.job_id = await jobs.submit(self.user.name, options, self.get_env() | env)
        except CommandError as error:
            raise StartError("The job could not be submitted.", str(error)) from None
        # The hub itself saves the state only after the start, and may be restarted before.
        self.orm_spawner.state = self.get_state()
        self.user.db.commit()

        await self.wait_for_node()
        place = await self.wait_for_notebook()
        self.has_started = True
        return place

    async def wait_for_node(self) -> None:
        deadline = time.monotonic() + SETTINGS.wait_minutes * 60
        while (job := await self.active_job()).state != "RUNNING":
            if job.is_hopeless:
                raise StartError(f"Slurm cannot start job {self.job_id} as it was requested: {job.reason}.")
            if time.monotonic() > deadline:
                raise StartError(f"Job {self.job_id} got no node within {SETTINGS.wait_minutes} min: {job.reason}.")
            self.status = f"Job {self.job_id} is waiting (reason: {job.reason})"
            await asyncio.sleep(2)
        self.status = f"Job {self.job_id} is starting JupyterLab on {job.node}"

    async def wait_for_notebook(self) -> tuple[str, int]:
        deadline = time.monotonic() + LAUNCH_TIMEOUT_S
        while not (self.place and await is_listening(*self.place)):
            await self.active_job()
            if time.monotonic() > deadline:
                cause = f"The hub cannot reach the notebook of job {self.job_id}. A firewall may be between them."
                raise StartError(cause, await jobs.last_output(self.user.name))
            await asyncio.sleep(1)
        return self.place

    async def active_job(self) -> jobs.Job:
        """Ends the start if the job has ended."""
        try:
            job = await jobs.find(self.user.name, self.job_id)
        except CommandError as error:
            return jobs.Job("PENDING", "", f"Slurm does not answer ({error})")
        if not job.is_active:
            cause = f"Job {self.job_id} has ended before its notebook was ready ({job.state}, {job.reason})."
            raise StartError(cause, await jobs.last_output(self.user.name))
        return job

    async def announce(self, port: int) -> dict[str, str]:
        """Returns the notebook's key and certificates. Its address comes from Slurm, since users control their jobs."""
        job = await jobs.find(self.user.name, self.job_id)
        if job.state != "RUNNING":
            raise CommandError(f"job {self.job_id} is not running")
        node = await jobs.address_of(job.node)
        found = await asyncio.get_running_loop().getaddrinfo(node, port, type=socket.SOCK_STREAM)
        address = str(found[0][4][0])

        self.ssl_alt_names = [f"IP:{address}", f"DNS:{certificate_name(pwd.getpwnam(self.user.name).pw_uid)}"]
        files = read_files(await self.create_certs())
        self.place = (address, port)
        return files

    async def progress(self) -> AsyncIterator[dict[str, Any]]:
        shown = None
        while True:
            if self.status != shown:
                shown = self.status
                yield {"progress": 50, "message": shown}
            await asyncio.sleep(0.5)

    async def poll(self) -> int | None:
        """Returns None while the job runs, and while that is unknown."""
        if not self.job_id:
            return 0
        if not self.has_started:
            # The start has failed, or the user or a restart of the hub has interrupted it.
            await self.stop()
            return 0
        try:
            job = await jobs.find(self.user.name, self.job_id)
        except CommandError as error:
            self.log.warning("Cannot ask Slurm about job %s: %s", self.job_id, error)
            return None
        return None if job.is_active else 0

    async def stop(self, now: bool = False) -> None:
        try:
            await jobs.cancel(self.user.name, self.job_id)
        except CommandError as error:
            self.log.warning("Cannot cancel job %s yet: %s", self.job_id, error)
            jobs.cancel_later(self.user.name, self.job_id)


async def is_listening(address: str, port: int) -> bool:
    try:
        _, writer = await asyncio.wait_for(asyncio.open_connection(address, port), 2)
    except OSError:
        return False
    writer.close()
    return True


class AnnouncementHandler(APIHandler):  # type: ignore[misc]
    """A job says here on which port its notebook will listen."""

    async def post(self) -> None:
        token = self.get_auth_token()
        spawner = self.current_user.spawner if self.current_user else None
        if not (spawner and token and token == spawner.api_token and not spawner.has_started):
            raise web.HTTPError(403, "The hub does not wait for this notebook")
        port = (self.get_json_body() or {}).get("port")
        if not isinstance(port, int) or not 1024 <= port <= 65535:
            raise web.HTTPError(400, "The port must be a number from 1024 to 65535")
        try:
            self.finish(await spawner.announce(port))
        except CommandError as error:
            raise web.HTTPError(503, "%s", error) from None
